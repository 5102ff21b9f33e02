//! Compares the connections of a VIP's former owner with the table of this director, which has just taken the VIP over.
//!
//! The VIP is served meanwhile, so only connections that the kernel lacks are added. For the others, the former owner's state is outdated.
//! Until then this director sends no resets, so that TCP clients without a copy retransmit.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use failover::{BootTime, VipId};
use ipvs::sync::{Record, append, records};
use tokio::task::JoinSet;

use super::Context;
use super::connections::Services;
use super::report::Moved;
use super::scan::{Scan, Scanned, Selection};

/// How long resets wait for a comparison at most. Clients of closed ports and of dead realservers need them.
const MAX_DELAY: Duration = Duration::from_secs(30);
/// How often the time without resets is extended, each time to three intervals.
const RENEWAL: Duration = Duration::from_secs(1);
/// The passes over the table before a connection counts as missing. One pass can skip a connection, whose state would be overwritten.
/// A scan that has used up its time makes no second pass.
const PASSES: usize = 2;

/// The connections of a former owner, as far as they have arrived.
#[derive(Default)]
pub(super) struct Inventory {
    pub(super) records: Vec<u8>,
    /// The VIPs that were handed over, each with the time until which its resets are dropped at most.
    deadlines: BTreeMap<VipId, Instant>,
    /// The tasks that extend the time without resets. They end with the inventory.
    renewals: JoinSet<()>,
}

pub(super) struct Comparison {
    /// The sync records of the connections that this director lacks.
    pub(super) missing: Vec<u8>,
    pub(super) moved: Vec<Moved>,
}

/// What this director's table has of a former owner's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Missing,
    Present,
    /// A connection had no copy, and has got another realserver: a UDP flow, or TCP with `sloppy_tcp`.
    Rescheduled,
}

impl Inventory {
    /// Drops the resets of a VIP that was just handed over, until its connections are compared.
    pub(super) fn begin(&mut self, context: &Context, vip: VipId) {
        let (owned, deadline) = (context.owned.clone(), Instant::now() + MAX_DELAY);
        self.deadlines.insert(vip, deadline);
        self.renewals.spawn(async move {
            while Instant::now() + RENEWAL * 2 < deadline {
                tokio::time::sleep(RENEWAL).await;
                if let Some(lease) = owned.borrow().get(&vip) {
                    lease.drop_resets(BootTime::now() + RENEWAL * 3);
                }
            }
        });
    }

    pub(super) fn vips(&self) -> impl Iterator<Item = VipId> {
        self.deadlines.keys().copied()
    }

    /// Returns the complete inventory of these VIPs, and leaves an empty one.
    pub(super) fn take(&mut self, vips: &[VipId]) -> Self {
        for vip in vips {
            self.deadlines.entry(*vip).or_insert_with(Instant::now);
        }
        std::mem::take(self)
    }

    /// Blocks until the connection table is read.
    pub(super) fn compare(&self, context: &Context) -> Comparison {
        let found = look_up(&self.records, context.scan(&self.vips().collect(), Selection::All));
        let marks = Arc::clone(&context.inputs.borrow().marks);
        let (services, at) = (Services::new(&context.listings.latest(), &marks), Instant::now());
        let late = self.deadlines.iter().filter(|(_, deadline)| **deadline < at);
        let late = context.settings.addresses(&late.map(|(vip, _)| *vip).collect());
        let (mut missing, mut counts) = (Vec::new(), HashMap::<IpAddr, (u64, u64)>::new());
        for (record, presence) in found {
            let survives = if presence == Presence::Missing {
                append(&mut missing, record);
                !late.contains(&record.virtual_address())
            } else {
                presence == Presence::Present
            };
            if record.is_open() {
                let (synced, total) = counts.entry(record.virtual_address()).or_default();
                *synced += u64::from(survives && services.has_realserver(record) != Some(false));
                *total += 1;
            }
        }
        let moved = |vip| {
            let addresses = context.settings.addresses(&[vip].into());
            let counts = addresses.iter().filter_map(|address| counts.get(address));
            let (synced, total) = counts.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
            Moved { vip, to: context.settings.me, at, synced, total }
        };
        Comparison { missing, moved: self.vips().map(moved).collect() }
    }
}

/// Returns the latest record of each connection in `inventory`, and what a scan of this director's table has found of it.
fn look_up(inventory: &[u8], mut scan: Scan) -> impl Iterator<Item = (Record<'_>, Presence)> {
    let hasher = RandomState::new();
    let mut all: HashMap<_, _> =
        records(inventory).flatten().map(|it| (hasher.hash_one(it.key()), (it, Presence::Missing))).collect();
    for _ in 0..PASSES {
        if all.values().all(|(_, presence)| *presence != Presence::Missing) {
            break;
        }
        while let Some(Scanned::Records(batch)) = scan.blocking_recv() {
            for own in records(&batch).flatten() {
                if let Some((former, presence)) = all.get_mut(&hasher.hash_one(own.key())) {
                    let is_same = own.destination().map(|it| it.1) == former.destination().map(|it| it.1);
                    *presence = if is_same { Presence::Present } else { Presence::Rescheduled };
                }
            }
        }
    }
    all.into_values()
}

#[cfg(test)]
mod tests {
    use ipvs::{ConnectionEntry, Forward};

    use super::super::connections::Tally;
    use super::*;

    #[test]
    fn a_skipped_flow_is_not_missing_and_one_with_another_realserver_is_not_present() {
        let flow = |port: u16, realserver: u8| {
            let line = format!("UDP C6336401 03E8 C0000201 {port:04X} C00002{realserver} 0035 UDP 60");
            let mut bytes = Vec::new();
            ConnectionEntry::parse(&line).unwrap().append_record(Forward::Route, 0, &mut bytes);
            bytes
        };
        let (sender, scan) = tokio::sync::mpsc::channel(4);
        for pass in [flow(1, 11), flow(2, 10)] {
            sender.try_send(Scanned::Records(pass)).unwrap();
            sender.try_send(Scanned::Pass(Tally::default())).unwrap();
        }
        let inventory = [1, 2, 3].map(|port| flow(port, 10)).concat();
        let found: BTreeMap<_, _> =
            look_up(&inventory, scan).map(|(it, presence)| (it.virtual_port(), presence)).collect();
        assert_eq!(
            found,
            [(1, Presence::Rescheduled), (2, Presence::Present), (3, Presence::Missing)].into()
        );
    }
}
