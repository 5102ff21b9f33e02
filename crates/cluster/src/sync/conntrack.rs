//! Tells conntrack about the connections with plain NAT that a new owner has inherited.
//!
//! A stateful firewall drops the packets of a realserver until conntrack knows their connection. The client's next packet would create the
//! entry, but a client that downloads sends nothing while it receives nothing. Unlike with source NAT, the entry follows from the IPVS
//! connection. The former owner therefore need not send anything, and may be dead. The VIP is served meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Instant;

use config::IpProtocol;
use failover::VipId;
use ipvs::sync::Fields;
use ipvs::{Protocol, ServiceId};
use kernel::nat::conntrack::transfer::{self, ServiceFlow};
use kernel::{KernelState, tables};

use super::Context;
use super::connections::OwnConnections;
use super::mirror::{Cursor, Entry, Target};

/// The lifetime in seconds of a UDP entry that gets no packet, as the default of `nf_conntrack_udp_timeout_stream`.
const UDP_TIMEOUT: u32 = 120;

/// Adds the conntrack entries of VIPs that this director has acquired.
pub(super) async fn inherit(context: Arc<Context>, vips: BTreeSet<VipId>) {
    if let Err(error) = add_entries(&context, &vips).await {
        context.reporter.untracked(&error);
    }
}

/// Adds the entries of connections that have arrived after their VIP.
pub(super) async fn add_late(context: &Context, connections: &[Fields<'_>]) {
    let tracked = Tracked::new(context);
    let flows = connections.iter().filter_map(|fields| tracked.flow(fields)).collect();
    if let Err(error) = add(flows).await {
        tracing::warn!(%error, "cannot add the conntrack entries of inherited connections");
    }
}

/// Ends with the first step that has an error, which usually means that conntrack's table is full.
async fn add_entries(context: &Context, vips: &BTreeSet<VipId>) -> io::Result<()> {
    let tracked = Tracked::new(context);
    if tracked.services.is_empty() {
        return Ok(());
    }
    let vip_filter = context.own_connections(vips);
    let mut room = room();
    let mut omitted = 0;
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        omitted += add_latest(context, &tracked, &vip_filter, protocol, &mut room).await?;
    }
    if omitted > 0 {
        return Err(io::Error::other(format!(
            "{omitted} entries do not fit into the table; raise net.netfilter.nf_conntrack_max and \
             nf_conntrack_buckets"
        )));
    }
    Ok(())
}

/// Adds the entries of the connections with the latest packets. Returns the number of the other connections.
///
/// IPVS keeps a finished UDP flow for minutes, and the flows of a busy DNS service would leave no room for new clients.
async fn add_latest(
    context: &Context,
    tracked: &Tracked,
    vip_filter: &OwnConnections,
    protocol: Protocol,
    room: &mut u64,
) -> io::Result<u64> {
    let new_cursor = || -> Cursor {
        context.feed.mirror().cursor(|group| {
            group.is_connection && group.protocol == Some(protocol) && vip_filter.contains(group)
        })
    };

    // Each packet restarts the timer of its IPVS connection, so a longer remaining lifetime means a later packet.
    // If not all connections fit, a first pass finds the remaining lifetime that a connection needs to get an entry.
    let mut shortest = 0;
    if context.feed.mirror().tally(|group| vip_filter.contains(group)).all > *room {
        let mut lifetimes: BTreeMap<u32, u64> = BTreeMap::new();
        let mut count = |entry: Entry<'_>| {
            let fields = entry.fields();
            if tracked.flow(&fields).is_some() {
                *lifetimes.entry(fields.timeout).or_default() += 1;
            }
        };
        let mut cursor = new_cursor();
        while context.feed.visit(&mut cursor, &mut count).await {}
        shortest = shortest_lifetime(&lifetimes, *room);
    }

    let start = Instant::now();
    let mut cursor = new_cursor();
    let mut omitted = 0;
    loop {
        let mut flows = Vec::new();
        // The lifetimes have shrunk since they were counted.
        let shortest = u64::from(shortest).saturating_sub(start.elapsed().as_secs() + 1);
        let step = context.feed.visit(&mut cursor, |entry| {
            let fields = entry.fields();
            let Some(flow) = tracked.flow(&fields) else { return };
            if u64::from(fields.timeout) >= shortest && *room > 0 {
                flows.push(flow);
                *room -= 1;
            } else {
                omitted += 1;
            }
        });
        if !step.await {
            return Ok(omitted);
        }
        add(flows).await?;
    }
}

/// The entries that a takeover can add: three quarters of conntrack's table. Entries that are not used give way to new connections.
fn room() -> u64 {
    let limit = tables::conntrack().map_or(0, |usage| usage.limit);
    if limit == 0 { u64::MAX } else { u64::from(limit / 4 * 3) }
}

/// The remaining lifetime from which on the connections fill `room`, given their number for each lifetime.
fn shortest_lifetime(lifetimes: &BTreeMap<u32, u64>, room: u64) -> u32 {
    let mut sum = 0;
    for (lifetime, count) in lifetimes.iter().rev() {
        sum += count;
        if sum >= room {
            return *lifetime;
        }
    }
    0
}

async fn add(flows: Vec<ServiceFlow>) -> io::Result<()> {
    if flows.is_empty() {
        return Ok(());
    }
    tokio::task::spawn_blocking(move || transfer::add_missing(&flows)).await?
}

/// The services that conntrack tracks without source NAT.
struct Tracked {
    services: BTreeSet<ServiceId>,
    kernel: Arc<KernelState>,
}

impl Tracked {
    fn new(context: &Context) -> Self {
        let inputs = context.inputs.borrow();
        let untranslated = inputs.tracked_services.iter().filter(|service| !service.is_translated());
        Self {
            services: untranslated.map(|service| service.id).collect(),
            kernel: Arc::clone(&inputs.kernel),
        }
    }

    fn flow(&self, fields: &Fields<'_>) -> Option<ServiceFlow> {
        let is_alive = fields.is_open() || fields.is_half_open();
        if !is_alive || !fields.is_nat() {
            return None;
        }
        let (service, _) = Target::of(fields).destination(&self.kernel)?;
        let (protocol, timeout) = match fields.protocol? {
            Protocol::Tcp => (IpProtocol::Tcp, fields.timeout),
            Protocol::Udp => (IpProtocol::Udp, fields.timeout.min(UDP_TIMEOUT)),
            Protocol::Sctp => return None,
        };
        if !self.services.contains(&service) {
            return None;
        }
        Some(ServiceFlow {
            protocol: protocol.number(),
            client: fields.client,
            service: fields.virtual_,
            realserver: fields.realserver,
            source: fields.client,
            timeout,
            is_closed: false,
            ftp: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::shortest_lifetime;

    #[test]
    fn the_flows_with_the_latest_packets_get_the_room() {
        let lifetimes = [(10, 500), (200, 50), (300, 50)].into();
        assert_eq!([20, 100, 101, 601].map(|room| shortest_lifetime(&lifetimes, room)), [300, 200, 10, 0]);
    }
}
