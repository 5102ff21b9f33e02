//! Compares the mirror with the kernel's counters, so that only connections which the kernel confirms are counted.
//!
//! The mirror can have more than the kernel: with NAT, no record tells that a realserver has reset a connection. The kernel can also have
//! dropped a copy, or lack its realserver. The kernel's counters alone would not do either, since they include half-open connections.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use failover::BootTime;
use ipvs::{Connection, Listing, Protocol};
use kernel::is_path_check;
use support::threads;

use super::connections::OwnConnections;
use super::feed::Feed;
use super::mirror::{Tally, Target};
use super::{Context, schedule};

/// The counters are read every second, but less often if that would take more than 1/100 of the time.
const INTERVAL_DIVISOR: u32 = 100;

#[derive(Default)]
pub(super) struct Counters {
    /// The kernel's services with their counters.
    pub(super) listing: Listing,
    /// When the reading has begun.
    pub(super) read_at: BootTime,
    /// The entries in the kernel's connection table, except those of checks and of removed realservers.
    pub(super) entries: u64,
    /// How many of the mirror's open connections or templates the kernel does not count.
    pub(super) lacking: BTreeMap<Target, u32>,
}

/// The counters of a destination that no entry of the mirror explains yet.
struct Unclaimed {
    active: u32,
    inactive: u32,
    templates: u32,
}

impl Counters {
    fn new(listing: Listing, read_at: BootTime, mut mirrored: BTreeMap<Target, u32>) -> Self {
        let mut unclaimed = HashMap::new();
        let mut entries = 0;
        for service in listing.services.iter().filter(|service| !is_path_check(service.id)) {
            for counters in &service.destinations {
                let sum = u64::from(counters.active)
                    + u64::from(counters.inactive)
                    + u64::from(counters.persistent);
                if sum > 0 {
                    let all = Unclaimed {
                        active: counters.active,
                        inactive: counters.inactive,
                        templates: counters.persistent,
                    };
                    unclaimed.insert((service.id, counters.endpoint), all);
                }
                entries += sum;
            }
        }

        // Subtract what the kernel counts from the counts of the mirror. The kernel lacks the rest.
        mirrored.retain(|target, count| {
            let destination = target.destinations().find(|destination| unclaimed.contains_key(destination));
            if let Some(counters) = destination.and_then(|destination| unclaimed.get_mut(&destination)) {
                let counter = if !target.group.is_connection {
                    &mut counters.templates
                } else if target.group.protocol == Some(Protocol::Udp) {
                    &mut counters.inactive
                } else {
                    &mut counters.active
                };
                let confirmed = (*count).min(*counter);
                *counter -= confirmed;
                *count -= confirmed;
            }
            *count > 0
        });
        Self { listing, read_at, entries, lacking: mirrored }
    }

    /// How many connections of clients the present services have ever scheduled.
    pub(super) fn scheduled(&self) -> u64 {
        let services = self.listing.services.iter().filter(|service| !is_path_check(service.id));
        services.map(|service| service.statistics.connections).sum()
    }

    pub(super) fn lacks(&self, vip_filter: &OwnConnections) -> Tally {
        let lacking = self.lacking.iter().filter(|(target, _)| vip_filter.contains(&target.group));
        lacking.map(|(target, count)| target.group.tally((*count).into())).sum()
    }
}

pub(super) struct CounterReader {
    /// `None` without the sync daemons. All counters are then 0.
    connection: Option<Arc<Mutex<Connection>>>,
    feed: Arc<Feed>,
    latest: Mutex<Arc<Counters>>,
}

impl CounterReader {
    pub(super) async fn open(feed: Arc<Feed>) -> anyhow::Result<Self> {
        let connection = feed.has_daemons().then(Connection::open).transpose()?;
        let connection = connection.map(|connection| Arc::new(Mutex::new(connection)));
        let reader = Self { connection, feed, latest: Mutex::default() };
        reader.read().await?;
        Ok(reader)
    }

    pub(super) async fn read(&self) -> anyhow::Result<Arc<Counters>> {
        let Some(connection) = self.connection.clone() else { return Ok(self.latest()) };
        let read_at = BootTime::now();
        let before = self.feed.own_checks.other_targets(&self.feed.mirror());
        let listing = tokio::task::spawn_blocking(move || threads::lock(&connection).list()).await??;
        // Connections that began or ended while the counters were read are not lacking.
        let mut mirrored = self.feed.own_checks.other_targets(&self.feed.mirror());
        for (target, count) in &mut mirrored {
            *count = before.get(target).copied().unwrap_or_default().min(*count);
        }
        let counters = Arc::new(Counters::new(listing, read_at, mirrored));
        *threads::lock(&self.latest) = Arc::clone(&counters);
        Ok(counters)
    }

    pub(super) fn latest(&self) -> Arc<Counters> {
        Arc::clone(&threads::lock(&self.latest))
    }
}

pub(super) async fn repeat(context: Arc<Context>) -> anyhow::Result<()> {
    let mut previous = Duration::ZERO;
    loop {
        let start = Instant::now();
        context.counters.read().await?;
        let duration = start.elapsed();
        // A single slow reading has waited for other work, and says nothing about the number of services.
        let earliest = start + duration.min(previous) * INTERVAL_DIVISOR;
        previous = duration;
        tokio::time::sleep_until(schedule::next_read().max(earliest.into())).await;
    }
}

#[cfg(test)]
mod tests {
    use super::super::connections::tests::{listing, own};
    use super::super::mirror::tests::listed;
    use super::*;

    #[test]
    fn a_surplus_of_one_realserver_hides_no_lack_of_another() {
        // Each destination has 5 active and 3 inactive connections.
        let mirrored = [
            ("TCP C6336401 03E8 C0000201 0050 C000020A 1F90 ESTABLISHED 900", 1),
            ("TCP C6336401 03E8 C0000201 0050 C00002FF 1F90 ESTABLISHED 900", 2),
            ("UDP C6336401 03E8 C0000201 0035 C000020A 0035 UDP 300", 4),
            ("TCP C6336401 03E8 C0000202 0050 C000020A 0050 ESTABLISHED 900", 5),
        ];
        let mirrored = mirrored.map(|(line, count)| (Target::of(&listed(line)), count));
        let counters = Counters::new(listing(), BootTime::default(), mirrored.into());
        assert_eq!(counters.lacks(&own(&["192.0.2.1"])), Tally { all: 3, active: 2, templates: 0 });
        assert_eq!(counters.lacks(&own(&["192.0.2.2"])), Tally::default());
    }
}
