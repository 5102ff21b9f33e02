//! UDP flows that the owner of a VIP has taken for clients, although they are this director's checks through that VIP.
//!
//! A check of a realserver on another director passes that director's IPVS if the VIP has just moved there, or if its lvsd is starting.
//! A copy of that flow must not reach this kernel, where it would steer later checks from its port to another realserver. The mirror keeps
//! the flow, so that both directors count the same.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Mutex;

use failover::BootTime;
use ipvs::Protocol;
use ipvs::sync::Fields;
use support::threads;

use super::Inputs;
use super::mirror::{self, Mirror, Target};

/// The source and the service of each flow.
#[derive(Default)]
pub(super) struct OwnChecks(Mutex<BTreeSet<(SocketAddr, SocketAddr)>>);

pub(super) fn is_own_check(inputs: &Inputs, fields: &Fields<'_>) -> bool {
    fields.is_udp() && inputs.check_sources.contains(&fields.client)
}

impl OwnChecks {
    pub(super) fn insert(&self, fields: &Fields<'_>) {
        threads::lock(&self.0).insert((fields.client, fields.virtual_));
    }

    /// The mirror's counts without these flows. Forgets the flows that have expired.
    pub(super) fn other_targets(&self, mirror: &Mirror) -> BTreeMap<Target, u32> {
        let now = BootTime::now();
        let mut targets = mirror.targets();
        threads::lock(&self.0).retain(|&(source, service)| {
            let key = mirror::key(Some(Protocol::Udp), source, service);
            let Some(entry) = mirror.get(&key, now) else { return false };
            if let Some(count) = targets.get_mut(entry.target())
                && entry.is_counted()
            {
                *count = count.saturating_sub(1);
            }
            true
        });
        targets
    }
}
