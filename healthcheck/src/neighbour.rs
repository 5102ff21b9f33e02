//! Whether the next hop towards a realserver is reachable, according to the kernel's neighbour table (ARP, neighbour discovery).
//!
//! A UDP socket does not learn this reliably: when address resolution fails, the kernel reports an error only to the sockets whose
//! datagrams are queued at that moment.

use std::net::IpAddr;
use std::sync::{LazyLock, mpsc};
use std::time::Duration;
use std::{io, thread};

use netlink_packet_core::{Emitable as _, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_route::neighbour::{NeighbourAttribute, NeighbourMessage, NeighbourState};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage, RouteType, RouteVia};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use netlink_sys::Socket;
use nix::libc::NETLINK_ROUTE;
use tokio::sync::oneshot;

use crate::{Origin, interface_index};

/// A neighbour that has answered within this time is not probed again by ARP or neighbour discovery.
const FRESH: Duration = Duration::from_secs(1);

/// The unit of the ages of neighbour table entries that the kernel reports (`USER_HZ`).
const TICK: Duration = Duration::from_millis(10);

/// The size of the receive buffer in bytes: more than any netlink reply about one route or neighbour.
const MAX_ANSWER: usize = 4096;

type Request = Box<dyn FnOnce() + Send>;

/// The queue of the `neighbours` thread. One thread suffices, since the kernel serialises the netlink requests with one lock. If the thread
/// cannot be started, requests get no result.
static REQUESTS: LazyLock<mpsc::Sender<Request>> = LazyLock::new(|| {
    let (sender, requests) = mpsc::channel::<Request>();
    let thread = thread::Builder::new().name("neighbours".to_owned());
    let _ = thread.spawn(move || requests.into_iter().for_each(|request| request()));
    sender
});

/// Runs [`ask`] or [`absent`] on the `neighbours` thread, because other programs can hold the kernel's RTNL lock for seconds.
pub(crate) fn spawn<T: Send + 'static>(request: impl FnOnce() -> T + Send + 'static) -> oneshot::Receiver<T> {
    let (sender, result) = oneshot::channel();
    let _ = REQUESTS.send(Box::new(move || {
        // Skip the neighbour table request if the health check that queued it has ended meanwhile.
        if !sender.is_closed() {
            let answer = request();
            let _ = sender.send(answer);
        }
    }));
    result
}

/// Makes the kernel probe the next hop towards an address. By itself, the kernel may wait until 50 s after the last confirmation.
pub(crate) fn ask(address: IpAddr, origin: &Origin) -> io::Result<()> {
    let socket = Socket::new(NETLINK_ROUTE)?;
    let Some((neighbour, mut entry)) = look_up(&socket, address, origin)? else { return Ok(()) };
    let has_answered = matches!(
        entry.header.state,
        NeighbourState::Reachable | NeighbourState::Stale | NeighbourState::Delay
    );
    if has_answered && age(&entry) > FRESH {
        entry.header.state = NeighbourState::Probe;
        entry.attributes = vec![NeighbourAttribute::Destination(neighbour.into())];
        send(&socket, RouteNetlinkMessage::NewNeighbour(entry))?;
    }
    Ok(())
}

/// Returns the next hop towards an address if it does not answer ARP or neighbour discovery. [`ask`] was called `waited` ago.
pub(crate) fn absent(address: IpAddr, origin: &Origin, waited: Duration) -> io::Result<Option<IpAddr>> {
    let found = look_up(&Socket::new(NETLINK_ROUTE)?, address, origin)?;
    Ok(found.filter(|(_, entry)| is_absent(entry, waited)).map(|(neighbour, _)| neighbour))
}

fn is_absent(entry: &NeighbourMessage, waited: Duration) -> bool {
    match entry.header.state {
        NeighbourState::Incomplete | NeighbourState::Failed => true,
        // The neighbour state `NUD_PROBE` alone proves nothing: another check may have triggered the probe just now.
        NeighbourState::Probe => age(entry) > waited + FRESH,
        _ => false,
    }
}

/// Returns the time since the neighbour was last confirmed reachable.
fn age(entry: &NeighbourMessage) -> Duration {
    let ticks = entry.attributes.iter().find_map(|attribute| match attribute {
        NeighbourAttribute::CacheInfo(info) => Some(info.confirmed),
        _ => None,
    });
    TICK * ticks.unwrap_or_default()
}

/// Returns the neighbour to which packets for an address are sent, and its entry. Local addresses and some interfaces have none.
fn look_up(
    socket: &Socket,
    address: IpAddr,
    origin: &Origin,
) -> io::Result<Option<(IpAddr, NeighbourMessage)>> {
    let Some((neighbour, interface)) = next_hop(socket, address, origin)? else { return Ok(None) };
    let mut entry = NeighbourMessage::default();
    entry.header.family = family(neighbour);
    entry.header.ifindex = interface;
    entry.attributes.push(NeighbourAttribute::Destination(neighbour.into()));
    match request(socket, RouteNetlinkMessage::GetNeighbour(entry)) {
        Ok(RouteNetlinkMessage::NewNeighbour(entry)) => Ok(Some((neighbour, entry))),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(None),
    }
}

/// Looks up the route to an address, and returns the next hop and the index of the outgoing interface.
fn next_hop(socket: &Socket, address: IpAddr, origin: &Origin) -> io::Result<Option<(IpAddr, u32)>> {
    let mut route = RouteMessage::default();
    route.header.address_family = family(address);
    let prefix_length = if address.is_ipv4() { 32 } else { 128 };
    route.header.destination_prefix_length = prefix_length;
    route.attributes.push(RouteAttribute::Destination(address.into()));
    if let Some(source) = origin.address {
        route.header.source_prefix_length = prefix_length;
        route.attributes.push(RouteAttribute::Source(source.into()));
    }
    let bound_interface = origin.interface.as_deref().map(interface_index).transpose()?;
    route.attributes.extend(bound_interface.map(RouteAttribute::Oif));
    let RouteNetlinkMessage::NewRoute(route) = request(socket, RouteNetlinkMessage::GetRoute(route))? else {
        return Ok(None);
    };

    let mut hop = address;
    let mut interface = 0;
    for attribute in &route.attributes {
        match attribute {
            RouteAttribute::Oif(index) => interface = *index,
            RouteAttribute::Gateway(RouteAddress::Inet(gateway)) => hop = (*gateway).into(),
            RouteAttribute::Gateway(RouteAddress::Inet6(gateway))
            | RouteAttribute::Via(RouteVia::Inet6(gateway)) => hop = (*gateway).into(),
            _ => {}
        }
    }
    // With a source address, the kernel may answer with another interface than the socket of the check uses.
    let is_used =
        route.header.kind == RouteType::Unicast && bound_interface.is_none_or(|bound| bound == interface);
    Ok(is_used.then_some((hop, interface)))
}

fn family(address: IpAddr) -> AddressFamily {
    if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
}

/// Sends an rtnetlink request that is answered by one message.
fn request(socket: &Socket, message: RouteNetlinkMessage) -> io::Result<RouteNetlinkMessage> {
    send(socket, message)?;
    let mut answer = vec![0; MAX_ANSWER];
    let length = socket.recv(&mut answer, 0)?;
    answer.truncate(length);
    let answer = NetlinkMessage::deserialize(&answer).map_err(io::Error::other)?;
    match answer.payload {
        NetlinkPayload::InnerMessage(message) => Ok(message),
        NetlinkPayload::Error(error) => Err(error.to_io()),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

fn send(socket: &Socket, message: RouteNetlinkMessage) -> io::Result<()> {
    let mut message = NetlinkMessage::from(message);
    message.header.flags = NLM_F_REQUEST;
    let mut bytes = Vec::new();
    message.emit(&mut bytes).map_err(io::Error::other)?;
    socket.send(&bytes, 0).map(drop)
}

#[cfg(test)]
mod tests {
    use netlink_packet_route::neighbour::NeighbourCacheInfo;

    use super::*;

    #[test]
    fn a_neighbour_without_an_answer_is_absent() {
        let waited = Duration::from_secs(3);
        // (state, seconds since the last answer, absent)
        let cases = [
            (NeighbourState::Incomplete, 60, true),
            (NeighbourState::Failed, 60, true),
            (NeighbourState::Probe, 60, true),
            (NeighbourState::Probe, 2, false),
            (NeighbourState::Reachable, 40, false),
            (NeighbourState::Stale, 600, false),
            (NeighbourState::Permanent, 600, false),
            (NeighbourState::NoArp, 600, false),
        ];
        for (state, seconds, absent) in cases {
            let mut entry = NeighbourMessage::default();
            entry.header.state = state;
            let info = NeighbourCacheInfo::parse(
                &[[seconds * 100, 0], [0, 0]]
                    .concat()
                    .into_iter()
                    .flat_map(u32::to_ne_bytes)
                    .collect::<Vec<_>>(),
            );
            entry.attributes.push(NeighbourAttribute::CacheInfo(info.unwrap()));
            assert_eq!(is_absent(&entry, waited), absent, "{state:?} for {seconds} s");
        }
    }
}
