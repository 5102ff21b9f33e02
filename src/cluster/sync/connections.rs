//! Selects and counts the connections of VIPs.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use failover::stream::MAX_BODY;
use healthcheck::ProbeMark;
use ipvs::sync::{Record, append, message_records, records};
use ipvs::{Connection, ConnectionEntry, Endpoint, Forward, Listing, Protocol, ServiceId};
use tokio::sync::watch;

use super::daemons::FLUSH_ADDRESSES;
use super::{Context, schedule};
use crate::kernel::is_path_check;
use crate::support::threads;

/// The size in bytes at which a batch of sync records is sent. A message still has room for the record that crosses this limit.
pub(super) const MAX_RECORDS: usize = MAX_BODY / 2;

/// The IPVS table is listed every second, but less often if listing would take more than 1/100 of the time.
const INTERVAL_DIVISOR: u32 = 100;

/// The kernel's IPVS services with the numbers of their connections.
#[derive(Clone)]
pub(super) struct Listings {
    connection: Arc<Mutex<Connection>>,
    latest: watch::Sender<Arc<Listing>>,
}

impl Listings {
    pub(super) async fn open() -> anyhow::Result<Self> {
        let connection = Arc::new(Mutex::new(Connection::open()?));
        let listings = Self { connection, latest: watch::Sender::default() };
        listings.read().await?;
        Ok(listings)
    }

    /// Reads the IPVS services and their connection counts from the kernel, bypassing the cache.
    pub(super) async fn read(&self) -> anyhow::Result<Arc<Listing>> {
        let connection = Arc::clone(&self.connection);
        let read = move || threads::lock(&connection).list();
        let listing = Arc::new(tokio::task::spawn_blocking(read).await??);
        self.latest.send_replace(Arc::clone(&listing));
        Ok(listing)
    }

    /// The cached listing of IPVS services from the last `read`.
    pub(super) fn latest(&self) -> Arc<Listing> {
        self.latest.borrow().clone()
    }
}

/// Periodically refreshes the cached listing of IPVS services.
pub(super) async fn keep_reading(context: Arc<Context>) -> anyhow::Result<()> {
    loop {
        let start = Instant::now();
        context.listings.read().await?;
        let earliest = start + start.elapsed() * INTERVAL_DIVISOR;
        tokio::time::sleep_until(schedule::next_read().max(earliest.into())).await;
    }
}

/// A number of connections.
#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    /// The active connections and the UDP flows. For a fwmark service, the kernel's counters also include closed connections.
    pub(super) all: u64,
    /// The open connections of TCP and SCTP.
    pub(super) active: u64,
}

/// A filter that matches the IPVS connections of a set of VIPs.
#[derive(Clone, Debug)]
pub(super) struct OwnConnections {
    pub(super) addresses: BTreeSet<IpAddr>,
}

impl OwnConnections {
    /// Whether a connection or persistence template belongs to the VIPs. The template of a fwmark service names no VIP, so it counts for
    /// all.
    pub(super) fn contains(&self, address: IpAddr, is_mark_template: bool) -> bool {
        self.addresses.contains(&address) || is_mark_template && !self.addresses.is_empty()
    }

    /// Extracts the sync records of the selected VIPs from messages of the master daemon. Calls `on_flush` with the port of each dummy
    /// connection that [`BackupSocket::flush`](super::daemons::BackupSocket::flush) has made.
    pub(super) fn select(&self, messages: &[Vec<u8>], mut on_flush: impl FnMut(u16)) -> Vec<u8> {
        let mut selected = Vec::new();
        let records = messages.iter().filter_map(|message| message_records(message).ok()).flatten();
        // Skip the connections of health checks: another director uses the same mark and port for a different realserver.
        for record in records.flatten().filter(|record| !ProbeMark::MARKS.contains(&record.mark())) {
            if self.contains(record.virtual_address(), record.is_mark_template()) {
                append(&mut selected, record);
            } else if FLUSH_ADDRESSES.contains(&record.virtual_address()) {
                on_flush(record.virtual_port());
            }
        }
        selected
    }

    /// The number of connections that can continue after their VIP moves.
    pub(super) fn count(&self, listing: &Listing) -> u64 {
        self.tally(listing).all
    }

    pub(super) fn tally(&self, listing: &Listing) -> Tally {
        let mut tally = Tally::default();
        for service in &listing.services {
            // IPVS counts established and half-open connections as active. UDP has neither state, so its flows count as inactive.
            let counts_inactive = match service.id {
                ServiceId::Address { endpoint, .. } if !self.addresses.contains(&endpoint.address()) => {
                    continue;
                }
                ServiceId::Mark { .. } if self.addresses.is_empty() || is_path_check(service.id) => continue,
                ServiceId::Address { protocol, .. } => protocol == Protocol::Udp,
                ServiceId::Mark { .. } => true,
            };
            for it in &service.destinations {
                tally.active += u64::from(it.active);
                tally.all += u64::from(it.active) + if counts_inactive { it.inactive.into() } else { 0 };
            }
        }
        tally
    }
}

/// What `/proc/net/ip_vs_conn` does not show: forwarding methods and firewall marks.
pub(super) struct Services {
    addresses: HashMap<(Protocol, Endpoint), HashMap<Endpoint, Forward>>,
    /// The forwarding method and mark of each destination of a fwmark service. If services share a destination, an arbitrary service wins.
    marks: HashMap<Endpoint, (Forward, u32)>,
}

impl Services {
    pub(super) fn new(listing: &Listing) -> Self {
        let mut services = Self { addresses: HashMap::new(), marks: HashMap::new() };
        for service in listing.services.iter().filter(|service| !is_path_check(service.id)) {
            let destinations = service.destinations.iter().map(|it| (it.endpoint, it.destination.forward));
            match service.id {
                ServiceId::Address { protocol, endpoint } => {
                    services.addresses.insert((protocol, endpoint), destinations.collect());
                }
                ServiceId::Mark { mark, .. } => {
                    let marks = destinations.map(|(endpoint, forward)| (endpoint, (forward, mark.get())));
                    services.marks.extend(marks);
                }
            }
        }
        services
    }

    /// Whether the table has the realserver of a connection. `None` if no service matches, as for the data connections of FTP.
    pub(super) fn has_realserver(&self, record: Record<'_>) -> Option<bool> {
        let (service, realserver) = record.destination()?;
        let realservers = [realserver, realserver.any_port()];
        let ServiceId::Address { protocol, endpoint } = service else {
            return Some(realservers.iter().any(|it| self.marks.contains_key(it)));
        };
        let destinations = self.by_address(protocol, endpoint)?;
        Some(realservers.iter().any(|it| destinations.contains_key(it)))
    }

    fn by_address(&self, protocol: Protocol, endpoint: Endpoint) -> Option<&HashMap<Endpoint, Forward>> {
        [endpoint, endpoint.any_port()].into_iter().find_map(|it| self.addresses.get(&(protocol, it)))
    }

    /// The forwarding method and firewall mark of a connection. A destination that the table lacks gets the method of another destination
    /// of its service, or NAT. The other director uses its own table if it can.
    pub(super) fn forward_and_mark(&self, entry: &ConnectionEntry<'_>) -> (Forward, u32) {
        let (virtual_, destination) = (entry.virtual_endpoint(), entry.destination());
        let by_address = entry.protocol().and_then(|protocol| self.by_address(protocol, virtual_));
        if let Some(destinations) = by_address {
            let forward =
                destinations.get(&destination).or_else(|| destinations.get(&destination.any_port()));
            return (
                forward.or_else(|| destinations.values().next()).copied().unwrap_or(Forward::Masquerade),
                0,
            );
        }
        let by_mark = self.marks.get(&destination).or_else(|| self.marks.get(&destination.any_port()));
        by_mark.copied().unwrap_or((Forward::Masquerade, 0))
    }
}

/// Splits IPVS sync records so that each part fits into a message.
pub(super) fn split(all: Vec<u8>) -> Vec<Vec<u8>> {
    if all.len() <= MAX_RECORDS {
        return if all.is_empty() { Vec::new() } else { vec![all] };
    }
    let mut parts = vec![Vec::new()];
    for record in records(&all).map_while(Result::ok) {
        if parts.last().is_some_and(|part| part.len() >= MAX_RECORDS) {
            parts.push(Vec::new());
        }
        if let Some(part) = parts.last_mut() {
            append(part, record);
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use ipvs::sync::messages;
    use ipvs::{Destination, DestinationListing, Family, Scheduler, Service, ServiceListing, Statistics};

    use super::*;

    fn endpoint(text: &str) -> Endpoint {
        text.parse().unwrap()
    }

    /// A service with one destination, which has 5 active and 3 inactive connections.
    fn service(id: ServiceId, destination: &str, forward: Forward) -> ServiceListing {
        let destination = DestinationListing {
            endpoint: endpoint(destination),
            destination: Destination::new(forward),
            active: 5,
            inactive: 3,
            persistent: 0,
            statistics: Statistics::default(),
        };
        ServiceListing {
            id,
            service: Service::new(Scheduler::new("rr").unwrap()),
            statistics: Statistics::default(),
            destinations: vec![destination],
        }
    }

    fn listing() -> Listing {
        let id = |protocol, address| ServiceId::Address { protocol, endpoint: endpoint(address) };
        let mark = ServiceId::Mark { mark: NonZeroU32::new(7).unwrap(), family: Family::V4 };
        let services = vec![
            service(id(Protocol::Tcp, "192.0.2.1:80"), "192.0.2.10:8080", Forward::Masquerade),
            service(id(Protocol::Udp, "192.0.2.1:53"), "192.0.2.10:53", Forward::Route),
            service(id(Protocol::Tcp, "192.0.2.2:80"), "192.0.2.10:80", Forward::Route),
            service(mark, "192.0.2.11:0", Forward::Route),
        ];
        Listing { services, unknown: Vec::new() }
    }

    fn own(addresses: &[&str]) -> OwnConnections {
        OwnConnections { addresses: addresses.iter().map(|address| address.parse().unwrap()).collect() }
    }

    #[test]
    fn only_connections_that_can_continue_are_counted() {
        assert_eq!(own(&["192.0.2.2"]).count(&listing()), 5 + 8, "TCP and the firewall mark");
        assert_eq!(own(&["192.0.2.1"]).count(&listing()), 5 + 8 + 8, "also UDP");
        assert_eq!(own(&[]).count(&listing()), 0);
    }

    /// Connections to port 80 of 192.0.2.1 and .2, and the template of a firewall mark.
    const ENTRIES: [&str; 3] = [
        "TCP C6336401 03E8 C0000201 0050 C000020A 1F90 ESTABLISHED 900",
        "TCP C6336401 03E9 C0000202 0050 C000020A 0050 ESTABLISHED 900",
        "IP C6336401 0000 00000007 0000 C000020B 0000 NONE 300",
    ];

    #[test]
    fn the_connections_of_the_own_vips_are_selected() {
        let mut all = Vec::new();
        for entry in ENTRIES {
            assert!(ConnectionEntry::parse(entry).unwrap().append_record(Forward::Route, 0, &mut all));
        }
        let messages = messages(1, records(&all).map(Result::unwrap));
        let selected = |addresses: &[&str]| -> Vec<(IpAddr, bool)> {
            let selected = own(addresses).select(&messages, |_| panic!("no connection is local"));
            let records = records(&selected).map(Result::unwrap);
            records.map(|record| (record.virtual_address(), record.is_mark_template())).collect()
        };
        let mark = ("0.0.0.7".parse().unwrap(), true);
        assert_eq!(selected(&["192.0.2.2"]), [("192.0.2.2".parse().unwrap(), false), mark]);
        assert_eq!(selected(&[]), []);
    }

    #[test]
    fn the_table_tells_how_packets_are_forwarded() {
        let (listing, mut found) = (listing(), Vec::new());
        let removed = "TCP C6336401 03E8 C0000201 0050 C00002FF 1F90 ESTABLISHED 900";
        let removed_direct = "TCP C6336401 03E8 C0000202 0050 C00002FF 0050 ESTABLISHED 900";
        let marked = "TCP C6336401 03E8 C0000203 0050 C000020B 0050 ESTABLISHED 900";
        for entry in ENTRIES.into_iter().chain([removed, marked, removed_direct]) {
            let entry = ConnectionEntry::parse(entry).unwrap();
            found.push(Services::new(&listing).forward_and_mark(&entry));
        }
        let expected = [
            (Forward::Masquerade, 0),
            (Forward::Route, 0),
            (Forward::Route, 7),
            (Forward::Masquerade, 0),
            (Forward::Route, 7),
            (Forward::Route, 0),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn records_are_split_into_messages() {
        let mut all = Vec::new();
        for _ in 0..3000 {
            ConnectionEntry::parse(ENTRIES[0]).unwrap().append_record(Forward::Route, 0, &mut all);
        }
        let parts = split(all.clone());
        assert!(parts.len() > 1 && parts.iter().all(|part| part.len() < MAX_BODY));
        assert_eq!(parts.concat(), all);
        assert!(split(Vec::new()).is_empty());
    }
}
