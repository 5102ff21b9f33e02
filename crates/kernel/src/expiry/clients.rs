//! Finds the TCP clients of destinations before the kernel's flush, and gets them a reset afterwards. Both can take seconds.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use ipvs::{ConnectionEntry, ConnectionState, Endpoint, Protocol, ServiceId, TcpState};
use support::background::Pending;

use crate::mirror::{Established, Found, MirrorHandle};
use crate::segments::Tickle;
use crate::{Destinations, KernelState, connection_table, is_path_check, sock_diag, tickle};

/// A `sync` thread that hangs must not keep connections from ending.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(10);

/// The established TCP connections of some destinations.
#[derive(Default)]
pub struct Clients {
    destinations: Destinations,
    mirrored: Vec<Established>,
    /// The further connections from a listing, which shows neither the mark nor the service of a connection.
    listed: BTreeSet<Established>,
    is_complete: bool,
    /// Whether the mirror was complete.
    is_mirrored: bool,
    /// This director's addresses at the start of the search.
    addresses: BTreeSet<IpAddr>,
}

impl Clients {
    /// Whether a service can have TCP clients.
    #[must_use]
    pub const fn can_use(service: ServiceId) -> bool {
        matches!(service, ServiceId::Mark { .. } | ServiceId::Address { protocol: Protocol::Tcp, .. })
    }

    /// Finds the clients of `destinations` only, not of other services: a client answers at most one tickle ACK in 500 ms.
    pub fn find(
        destinations: Destinations,
        mirror: MirrorHandle,
        state: &KernelState,
        must_end: impl Fn() -> bool,
    ) -> Self {
        let wanted = Selector::new(destinations.iter().copied());
        let request = destinations.clone();
        let found = Pending::start("expiry", MIRROR_TIMEOUT, move || mirror.find(request)).wait();
        let Found { connections: mut mirrored, mut is_complete } = found.unwrap_or_default();
        let is_mirrored = is_complete;

        let mut listed = BTreeSet::new();
        if !is_complete {
            mirrored.sort_unstable();
            is_complete = connection_table::search(must_end, |entry| {
                let connection = endpoints(entry);
                let is_established = entry.state == ConnectionState::Tcp(TcpState::Established);
                let is_wanted =
                    is_established && (wanted.by_address(&connection) || wanted.by_mark(&connection));
                if !is_wanted || mirrored.binary_search(&connection).is_ok() {
                    return false;
                }
                listed.insert(connection)
            });
        }
        let addresses = state.addresses.iter().map(|address| address.net.addr()).collect();
        Self { destinations, mirrored, listed, is_complete, is_mirrored, addresses }
    }

    /// The services whose clients the mirror has proved to know.
    #[must_use]
    pub fn mirrored_services(&self) -> BTreeSet<ServiceId> {
        if self.is_mirrored {
            self.destinations.iter().map(|(service, _)| *service).collect()
        } else {
            BTreeSet::new()
        }
    }

    #[must_use]
    pub fn count(&self) -> u32 {
        u32::try_from(self.mirrored.len() + self.listed.len()).unwrap_or(u32::MAX)
    }

    /// Makes sure that the clients get a reset. `state` is from the end of the flush. Returns whether all clients were told.
    #[must_use]
    pub fn reset(mut self, state: &KernelState) -> bool {
        let mut doubtful = self.take_doubtful(state);
        self.mirrored.extend(self.listed);
        let are_told = tell(&self.mirrored, state, &self.addresses);
        let mut is_complete = are_told && self.is_complete;
        // A connection that still exists must not even get a tickle ACK. With NAT, conntrack gives the segment another port, and the
        // client's reset then closes the connection in IPVS.
        if !doubtful.is_empty() {
            let has_seen_all = connection_table::search(|| false, |entry| doubtful.remove(&endpoints(entry)));
            if !has_seen_all {
                return false;
            }
            let ended: Vec<_> = doubtful.into_iter().collect();
            is_complete &= tell(&ended, state, &self.addresses);
        }
        is_complete
    }

    /// Takes out the connections that may belong to a destination in the IPVS table: one of another service, or one that has returned.
    fn take_doubtful(&mut self, state: &KernelState) -> BTreeSet<Established> {
        let has_returned = self.destinations.iter().any(|destination| state.has_destination(*destination));
        let deleted =
            self.destinations.iter().copied().filter(|destination| !state.has_destination(*destination));
        let deleted = Selector::new(deleted);
        let services = state.table.iter().filter(|(id, _)| !is_path_check(**id));
        let kept =
            services.flat_map(|(id, entry)| entry.destinations.keys().map(move |endpoint| (*id, *endpoint)));
        let kept = Selector::new(kept);

        let is_doubtful = |connection: &Established, may_have_kept_mark: bool| {
            let may_be_kept = kept.by_address(connection) || (may_have_kept_mark && kept.by_mark(connection));
            may_be_kept && !deleted.by_port(connection)
        };
        let mut doubtful: BTreeSet<_> =
            self.mirrored.extract_if(.., |connection| is_doubtful(connection, has_returned)).collect();
        self.listed.retain(|connection| {
            // Unlike the mirror, a listing does not show the mark of a connection.
            if is_doubtful(connection, true) {
                doubtful.insert(*connection);
                return false;
            }
            true
        });
        doubtful
    }
}

/// Tells whether a connection fits one of some destinations.
#[derive(Default)]
struct Selector {
    /// Pairs of a service's address and a realserver.
    with_address: BTreeSet<(Endpoint, Endpoint)>,
    /// The realservers of services with a firewall mark.
    with_mark: BTreeSet<Endpoint>,
}

impl Selector {
    fn new(destinations: impl Iterator<Item = (ServiceId, Endpoint)>) -> Self {
        let mut selector = Self::default();
        for (service, realserver) in destinations.filter(|(service, _)| Clients::can_use(*service)) {
            if let Some(address) = service.endpoint() {
                selector.with_address.insert((address, realserver));
            } else {
                selector.with_mark.insert(realserver);
            }
        }
        selector
    }

    fn by_port(&self, connection: &Established) -> bool {
        self.with_address.contains(&(connection.virtual_, connection.realserver))
    }

    fn by_address(&self, connection: &Established) -> bool {
        let all_ports = (connection.virtual_.any_port(), connection.realserver.any_port());
        self.by_port(connection) || self.with_address.contains(&all_ports)
    }

    fn by_mark(&self, connection: &Established) -> bool {
        self.with_mark.contains(&connection.realserver)
            || self.with_mark.contains(&connection.realserver.any_port())
    }
}

const fn endpoints(entry: &ConnectionEntry<'_>) -> Established {
    Established { client: entry.source, virtual_: entry.virtual_, realserver: entry.destination }
}

/// Returns whether the clients of all these ended connections were told.
fn tell(connections: &[Established], state: &KernelState, addresses: &BTreeSet<IpAddr>) -> bool {
    let are_sockets_reset = reset_local_node(connections, state);
    tickle::send_all(&[Tickle::SynAck, Tickle::Ack], connections, addresses) && are_sockets_reset
}

/// Without an entry in IPVS, packets for a VIP go to this machine's own server. So the clients of that server would stay connected.
fn reset_local_node(connections: &[Established], state: &KernelState) -> bool {
    let own_addresses = state.own_addresses();
    let loopback = state.loopback();
    // A director that has the VIP only on `lo` has deleted mere copies, and the VIP's owner may still forward these connections.
    let owned = state.addresses.iter().filter(|address| Some(&address.interface) != loopback);
    let owned: BTreeSet<_> = owned.map(|address| address.net.addr()).collect();
    let local = connections.iter().filter(|connection| {
        own_addresses.contains(&connection.realserver.address())
            && owned.contains(&connection.virtual_.address())
    });
    let local: Vec<_> = local.map(|connection| (connection.client, connection.virtual_)).collect();
    if !local.is_empty()
        && let Err(error) = sock_diag::reset(&local)
    {
        tracing::warn!(%error, "the clients of this director's own server stay connected");
        return false;
    }
    true
}
