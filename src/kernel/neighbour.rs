//! ARP and neighbour discovery for the addresses of VIPs.
//!
//! `announcement_schedule` times the gratuitous ARP and unsolicited neighbour advertisements for an address. `watch` times the probes for
//! other hosts that use the same address. The `takeover` thread drives a watch for the IPv4 addresses of a cluster's VIPs, and `conflicts`
//! drives a watch in the `kernel` thread for all other addresses.

pub mod announcement_schedule;
pub(crate) mod conflicts;
pub(crate) mod watch;

use failover::packet::PacketListener;

pub type MacAddr = [u8; 6];

/// How many messages are read at once, so that a flood cannot keep the caller busy. By default the kernel queues fewer, so all replies to
/// a probe are read before its result is determined.
const BATCH: usize = 512;
/// The length of an ARP frame without padding. A neighbour advertisement is shorter.
const MESSAGE_BYTES: usize = 42;

/// Reads messages. An error counts as silence: the socket returns one if the interface goes down.
pub(crate) fn messages<T>(socket: &PacketListener, parse: fn(&[u8]) -> Option<T>) -> impl Iterator<Item = T> {
    let mut buffer = [0; MESSAGE_BYTES];
    let messages = std::iter::from_fn(move || {
        let length = socket.receive(&mut buffer).ok().flatten()?;
        Some(buffer.get(..length).and_then(parse))
    });
    messages.take(BATCH).flatten()
}
