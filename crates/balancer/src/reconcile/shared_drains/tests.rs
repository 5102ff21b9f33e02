use std::num::NonZeroU16;
use std::time::Duration;

use ipvs::{Destination, Encapsulation, GueChecksum, Weight};
use kernel::KernelState;
use serde_json::json;

use super::*;
use crate::reconcile::plan::tests::{
    MAIL, ONE, TIMEOUT, TWO, WEB, apply_changes, endpoint, id, kernel_state, state_for, wanted,
};
use crate::reconcile::plan::{changes, disown};

const OWN: &str = "10.0.0.3:80";
const GUE: Forward = Forward::Tunnel(Encapsulation::Gue {
    port: NonZeroU16::new(6080).unwrap(),
    checksum: GueChecksum::Remote,
});

fn drain(deadline: BootTime) -> SharedDrain {
    SharedDrain { service: id(WEB), realserver: endpoint(TWO), forward: GUE, deadline }
}

/// A director that has only the first realserver.
struct Standby {
    desired: Desired,
    state: State,
    kernel: KernelState,
}

impl Standby {
    fn new(now: BootTime) -> Self {
        let desired = wanted(&[(WEB, &[(ONE, 1)])]);
        Self { state: state_for(&desired, now), desired, kernel: kernel_state(&[(WEB, &[(ONE, 1)])]) }
    }

    /// Takes a report, changes the kernel, and returns the destination of the second realserver.
    fn follow(&mut self, report: &[SharedDrain], now: BootTime) -> Option<Destination> {
        adopt(&mut self.state, report.iter(), now);
        self.kernel = apply_changes(&self.kernel, &changes(&self.desired, &self.state, &self.kernel, now));
        disown(&mut self.state, &self.desired, &self.kernel);
        self.kernel.table[&id(WEB)].destinations.get(&endpoint(TWO)).copied()
    }
}

#[test]
fn a_reported_drain_lasts_without_copies_until_the_report_ends() {
    let now = BootTime::now();
    let mut standby = Standby::new(now);
    let report = [drain(now + TIMEOUT)];
    let quiesced = Some(Destination { weight: Weight::QUIESCED, ..Destination::new(GUE) });
    assert_eq!(standby.follow(&report, now), quiesced);
    assert_eq!(standby.follow(&report, now), quiesced, "the copies can arrive later");
    assert_eq!(standby.follow(&[], now), None);
    assert_eq!(standby.state, Standby::new(now).state);
}

#[test]
fn copies_keep_the_drain_after_the_failure_of_the_owner_until_its_deadline() {
    let now = BootTime::now();
    let mut standby = Standby::new(now);
    let deadline = now + TIMEOUT / 2;
    standby.follow(&[drain(deadline)], now);
    standby.kernel.connections.insert((id(WEB), endpoint(TWO)), 1);
    assert!(standby.follow(&[], now).is_some());
    assert_eq!(standby.follow(&[], deadline), None);
}

#[test]
fn a_reported_drain_ends_after_the_own_timeout_and_does_not_start_again() {
    let now = BootTime::now();
    let mut standby = Standby::new(now);
    let report = [drain(now + 10 * TIMEOUT)];
    assert!(standby.follow(&report, now).is_some());
    assert_eq!(standby.follow(&report, now + TIMEOUT), None);
    assert_eq!(standby.follow(&report, now + TIMEOUT), None);
}

#[test]
fn only_a_deleted_remote_realserver_of_a_configured_service_applies() {
    let now = BootTime::now();
    let Standby { desired, .. } = Standby::new(now);
    let own_addresses = [endpoint(OWN).address()].into();
    let drain = drain(now + TIMEOUT);
    assert!(applies(&drain, &desired, &own_addresses));
    assert!(!applies(&SharedDrain { service: id(MAIL), ..drain }, &desired, &own_addresses));
    for realserver in [ONE, OWN, "127.0.0.1:80", "[fd00::2]:80"] {
        let other = SharedDrain { realserver: endpoint(realserver), ..drain };
        assert!(!applies(&other, &desired, &own_addresses), "{realserver}");
    }
}

#[test]
fn a_drain_by_nat_applies_only_if_this_director_forwards() {
    let now = BootTime::now();
    let Standby { mut desired, .. } = Standby::new(now);
    let drain = SharedDrain { forward: Forward::Masquerade, ..drain(now + TIMEOUT) };
    assert!(!applies(&drain, &desired, &BTreeSet::new()));
    desired.sysctls.insert(Sysctl::Ipv4Forward, true.into());
    assert!(applies(&drain, &desired, &BTreeSet::new()));
}

#[test]
fn a_drain_is_sent_with_its_remaining_time() {
    let mut sent = json!({
        "service": WEB,
        "realserver": TWO,
        "forward": { "tunnel": { "gue": { "port": 6080, "checksum": "remote" } } },
        "remaining_ms": 60_000,
    });
    let remaining = Duration::from_secs(60);
    let before = BootTime::now();
    let received: SharedDrain = serde_json::from_value(sent.clone()).unwrap();
    assert_eq!(received, drain(received.deadline));
    assert!((before + remaining..=BootTime::now() + remaining).contains(&received.deadline));

    sent["remaining_ms"] = 0.into();
    assert_eq!(serde_json::to_value(drain(before)).unwrap(), sent);
}
