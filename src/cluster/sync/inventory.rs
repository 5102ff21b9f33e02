//! Compares the connections of a VIP's former owner with the table of this director, which has just taken the VIP over.
//!
//! The VIP is served meanwhile, so only connections that the kernel lacks are added. For the others, the former owner's state is outdated.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;

use failover::VipId;
use ipvs::sync::{append, records};

use super::Context;
use super::connections::Services;
use super::scan::{Scanned, Selection};
use crate::cluster::peers::message::Message;

pub(super) struct Comparison {
    /// The sync records of the connections that this director lacks.
    pub(super) missing: Vec<u8>,
    /// A [`Message::Moved`] for each VIP.
    pub(super) answers: Vec<Message>,
}

/// Blocks until the connection table is read. `inventory` has the sync records of the former owner of `vips`.
pub(super) fn compare(context: &Context, vips: &[VipId], inventory: &[u8]) -> Comparison {
    let (hasher, mut present) = (RandomState::new(), HashSet::new());
    let mut scan = context.scan(&vips.iter().copied().collect(), Selection::All);
    // One pass is enough: a connection that it skips is only delivered again.
    while let Some(Scanned::Records(batch)) = scan.blocking_recv() {
        present.extend(records(&batch).flatten().map(|record| hasher.hash_one(record.key())));
    }
    drop(scan);

    let services = Services::new(&context.listings.latest());
    let latest: HashMap<_, _> =
        records(inventory).flatten().map(|record| (hasher.hash_one(record.key()), record)).collect();
    let (mut missing, mut counts) = (Vec::new(), HashMap::<IpAddr, (u64, u64)>::new());
    for (key, record) in latest {
        if !present.contains(&key) {
            append(&mut missing, record);
        }
        if record.is_open() {
            let (synced, total) = counts.entry(record.virtual_address()).or_default();
            *synced += u64::from(services.has_realserver(record) != Some(false));
            *total += 1;
        }
    }
    let answer = |&vip: &VipId| {
        let addresses = context.settings.addresses(&[vip].into());
        let counts = addresses.iter().filter_map(|address| counts.get(address));
        let (synced, total) = counts.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        Message::Moved { vip, to: context.settings.me, synced, total }
    };
    Comparison { missing, answers: vips.iter().map(answer).collect() }
}
