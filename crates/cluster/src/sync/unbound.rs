//! Binds copies of connections that have arrived while the IPVS table lacked their realserver.
//!
//! The kernel binds a copy to its realserver only when a record of that copy arrives. lvsd can neither count nor end an unbound connection,
//! and an unbound template gives its client another realserver. For example, a check fails only on this director, or a director boots with
//! a stored `disable` that the cluster has since ended.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use failover::BootTime;
use kernel::KernelState;

use super::mirror::Target;
use super::{Context, delivery};

/// Delivers the copies again when their realserver has returned.
pub(super) async fn run(context: Arc<Context>) -> anyhow::Result<()> {
    let mut inputs = context.inputs.clone();
    let mut examined = Weak::new();
    loop {
        let kernel = Arc::clone(&inputs.borrow_and_update().kernel);
        let is_new = examined.as_ptr() != Arc::as_ptr(&kernel);
        let returned = if is_new { take_returned(&context, &kernel) } else { BTreeSet::new() };
        examined = Arc::downgrade(&kernel);
        drop(kernel);
        if !returned.is_empty() {
            // The mirror must know which of the connections have closed here.
            if !context.owned().is_empty() {
                context.flush().await?;
            }
            // `BootTime::MAX` selects all copies, however recent their last record is.
            delivery::restore(&context, &returned, BootTime::MAX).await?;
        }
        inputs.changed().await?;
    }
}

fn take_returned(context: &Context, kernel: &KernelState) -> BTreeSet<Target> {
    let unbound = std::mem::take(&mut *context.unbound());
    if unbound.is_empty() {
        return unbound;
    }
    let mirrored = context.feed.mirror().targets();
    let used = unbound.into_iter().filter(|target| mirrored.contains_key(target));
    let (returned, waiting) = used.partition(|target| target.destination(kernel).is_some());
    *context.unbound() = waiting;
    returned
}
