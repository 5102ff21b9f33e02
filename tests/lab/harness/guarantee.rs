//! Guarantees of lvsd. If one is broken, the test run fails, even if the test passes when it is repeated.

use super::arp_watcher::ArpWatcher;

/// Panics with a message that `scripts/guest/tests` recognises.
#[track_caller]
pub(crate) fn guarantee(holds: bool, details: impl FnOnce() -> String) {
    assert!(holds, "guarantee broken: {}", details());
}

/// Panics if a watcher has seen two owners of its address at the same time.
#[track_caller]
pub(crate) fn guarantee_one_owner(watcher: ArpWatcher) {
    let replies = watcher.stop();
    guarantee(replies.two_owners().is_zero(), || format!("{replies:?}"));
}
