//! The TCP client of `lvsd doctor` and `lvsd vip drill`. Nothing here does I/O or reads a clock.
//!
//! The client sends no data, so that it suits every protocol. It tests a connection by a keep-alive, which the kernel of the realserver
//! acknowledges (RFC 9293, 3.8.4).
//!
//! The client has a TCP of its own. The director's IPVS would take the packets of a socket before they reach its firewall or the owner.

pub(super) mod packet;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use serde::Serialize;

/// A client uses no port twice, because IPVS remembers its connection.
pub(super) const PORTS: RangeInclusive<u16> = kernel::segments::TEST_CLIENT_PORTS;
/// The number of long-lived test connections. At 10 unauthenticated connections, sshd starts to refuse other clients.
const OPEN: usize = 8;
/// The interval at which the test client opens new connections.
const NEW_INTERVAL: Duration = Duration::from_millis(20);
/// The retransmission timeout of a new connection.
const REPEAT: Duration = Duration::from_millis(200);
/// A test connection is lost after this long without a reply while other connections get replies. A VIP's new owner sends no resets for 3
/// s.
const TIMEOUT: Duration = Duration::from_secs(4);
/// All test connections count as lost after this long without a reply on any connection.
const OUTAGE: Duration = Duration::from_secs(5);

/// Whether a test connection counts as established or as new in [`Losses`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Open,
    New,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flag {
    Syn,
    Ack,
    Fin,
    /// A FIN without ACK, which servers ignore. IPVS ignores a reset in `SYN_RECV`, and a drain would wait a minute for the connection.
    /// After a FIN, IPVS accepts the reset.
    BareFin,
    Reset,
    /// A keep-alive probe with one already acknowledged byte. Linux answers empty probes only twice a second.
    KeepAlive,
}

/// A TCP segment that the test client sends or receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    /// The test client's TCP port.
    pub(super) port: u16,
    pub(super) flag: Flag,
    pub(super) sequence: u32,
    pub(super) acknowledgment: u32,
    /// The payload length of a segment from the server, in bytes.
    pub(super) length: u32,
}

/// The outage and the lost connections during one move of a VIP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Losses {
    /// The longest time without a reply on any test connection.
    pub gap_seconds: f64,
    /// The number of connections established before the VIP moved, except those that the server has closed.
    pub open: usize,
    pub open_lost: usize,
    /// The number of connections started during the measurement.
    pub new: usize,
    pub new_lost: usize,
}

impl Losses {
    #[must_use]
    pub const fn is_any(&self) -> bool {
        self.open_lost + self.new_lost > 0
    }
}

struct Connection {
    /// Whether the test connection counts as established or as new. `None` if it started too late to count.
    kind: Option<Kind>,
    /// Whether the connection is long-lived. Other connections are closed after their first keep-alive.
    stays: bool,
    /// The next sequence number expected from the server. `None` before the SYN-ACK.
    expected: Option<u32>,
    /// When the connection started or last got a reply.
    heard: Instant,
    sent: Instant,
}

impl Connection {
    /// Whether the connection is long-lived and has completed its handshake.
    const fn is_kept_open(&self) -> bool {
        self.stays && self.expected.is_some()
    }
}

pub(super) struct Client {
    /// The sequence number that follows the SYN, which is the same for all connections.
    sequence: u32,
    /// The current connections, by client port.
    connections: BTreeMap<u16, Connection>,
    next_new: Instant,
    /// When any test connection was last answered.
    heard: Instant,
    /// When the last long outage ended. Connection timeouts restart at that time.
    resumed: Instant,
    /// The end of the measurement. Later connections do not count, and earlier connections need one more reply after this time.
    end: Option<Instant>,
    losses: Losses,
    /// The client ports of the test connections closed during this measurement.
    closed: Vec<u16>,
    segments: Vec<Segment>,
}

impl Client {
    pub(super) fn new(sequence: u32, now: Instant) -> Self {
        Self {
            sequence,
            connections: BTreeMap::new(),
            next_new: now,
            heard: now,
            resumed: now,
            end: None,
            losses: Losses::default(),
            closed: Vec::new(),
            segments: Vec::new(),
        }
    }

    pub(super) fn wants_connection(&self, now: Instant) -> bool {
        self.next_new <= now
    }

    pub(super) fn connect(&mut self, now: Instant, port: u16) {
        let is_measured = self.end.is_none_or(|end| now < end);
        let kind = is_measured.then_some(Kind::New);
        let stays = self.ports(|connection| connection.stays).len() < OPEN;
        if is_measured {
            self.losses.new += 1;
        }
        self.next_new = now + NEW_INTERVAL;
        self.connections.insert(port, Connection { kind, stays, expected: None, heard: now, sent: now });
        self.send(now, port);
    }

    pub(super) fn receive(&mut self, now: Instant, segment: Segment) {
        let Segment { port, flag, sequence, acknowledgment, length } = segment;
        let Some(connection) = self.connections.get_mut(&port) else { return };
        let is_valid_reset = flag == Flag::Reset && Some(sequence) == connection.expected;
        if acknowledgment != self.sequence && !is_valid_reset {
            return;
        }

        match (flag, connection.expected) {
            (Flag::Reset, _) => {
                self.lose(port);
                return;
            }
            (Flag::Syn, None) => {
                connection.expected = Some(sequence.wrapping_add(1));
                connection.heard = now;
                self.push(port, Flag::Ack);
                self.send(now, port);
            }
            (Flag::Syn, Some(_)) => return,
            // The server still has an earlier connection from this port, which a reset ends (RFC 9293, 3.5.1).
            (_, None) => {
                if connection.kind == Some(Kind::New) {
                    self.losses.new -= 1;
                }
                self.close(port);
            }
            (_, Some(expected)) => {
                connection.heard = now;
                if sequence == expected {
                    connection.expected = Some(expected.wrapping_add(length));
                }
                // A FIN is not a loss, since servers close idle connections.
                if flag == Flag::Fin || !connection.stays {
                    if connection.kind == Some(Kind::Open) {
                        self.losses.open -= 1;
                    }
                    self.close(port);
                }
            }
        }
        self.record_gap(now);
    }

    /// Expires silent connections, retransmits, and sends a keep-alive on one long-lived connection.
    pub(super) fn tick(&mut self, now: Instant) {
        let is_outage = now - self.heard > OUTAGE;
        let is_lost = |connection: &Connection| {
            let silent_since = connection.heard.max(self.resumed);
            is_outage || self.heard.saturating_duration_since(silent_since) > TIMEOUT
        };
        for port in self.ports(is_lost) {
            self.lose(port);
        }

        for port in self.ports(|connection| !connection.is_kept_open() && now - connection.sent >= REPEAT) {
            self.send(now, port);
        }

        let kept_open = self.connections.iter().filter(|(_, connection)| connection.is_kept_open());
        if let Some((&port, _)) = kept_open.min_by_key(|(_, connection)| connection.sent) {
            self.send(now, port);
        }
    }

    pub(super) const fn verify_from(&mut self, end: Instant) {
        self.end = Some(end);
    }

    /// Ends a measurement once the fate of all connections is known, and begins the next one.
    pub(super) fn take_losses(&mut self, now: Instant) -> Option<Losses> {
        let end = self.end.filter(|end| *end <= now)?;
        let awaits_reply = |connection: &Connection| {
            connection.kind.is_some() && (!connection.stays || connection.heard < end)
        };
        if self.connections.values().any(awaits_reply) {
            return None;
        }

        self.record_gap(now);
        self.end = None;
        self.repeat_resets();
        for connection in self.connections.values_mut() {
            connection.kind = connection.is_kept_open().then_some(Kind::Open);
        }
        let open = self.ports(|connection| connection.kind.is_some()).len();
        Some(std::mem::replace(&mut self.losses, Losses { open, ..Losses::default() }))
    }

    pub(super) fn take_segments(&mut self) -> Vec<Segment> {
        std::mem::take(&mut self.segments)
    }

    /// Queues a FIN.
    pub(super) fn shut_down(&mut self, port: u16) {
        self.push(port, Flag::Fin);
    }

    /// Whether a SYN still waits for its answer.
    pub(super) fn is_connecting(&self) -> bool {
        self.connections.values().any(|connection| connection.expected.is_none())
    }

    pub(super) fn close_all(&mut self) {
        for port in self.ports(|_| true) {
            self.close(port);
        }
    }

    /// Queues the resets since the last call again. A lost reset has left its connection open on the server.
    pub(super) fn repeat_resets(&mut self) {
        for port in std::mem::take(&mut self.closed) {
            self.push(port, Flag::Reset);
        }
    }

    fn record_gap(&mut self, now: Instant) {
        let gap = now - self.heard;
        self.heard = now;
        if gap > TIMEOUT / 2 {
            self.resumed = now;
        }
        self.losses.gap_seconds = self.losses.gap_seconds.max(gap.as_secs_f64());
    }

    fn ports(&self, matches: impl Fn(&Connection) -> bool) -> Vec<u16> {
        self.connections.iter().filter(|(_, connection)| matches(connection)).map(|(port, _)| *port).collect()
    }

    fn lose(&mut self, port: u16) {
        match self.connections.get(&port).and_then(|connection| connection.kind) {
            Some(Kind::Open) => self.losses.open_lost += 1,
            Some(Kind::New) => self.losses.new_lost += 1,
            None => {}
        }
        self.close(port);
    }

    fn close(&mut self, port: u16) {
        if self.connections.get(&port).is_some_and(|connection| connection.expected.is_none()) {
            self.push(port, Flag::BareFin);
        }
        self.push(port, Flag::Reset);
        self.connections.remove(&port);
        self.closed.push(port);
    }

    /// Queues a SYN, or a keep-alive if the connection is established.
    fn send(&mut self, now: Instant, port: u16) {
        let Some(connection) = self.connections.get_mut(&port) else { return };
        connection.sent = now;
        let flag = if connection.expected.is_some() { Flag::KeepAlive } else { Flag::Syn };
        self.push(port, flag);
    }

    fn push(&mut self, port: u16, flag: Flag) {
        let acknowledgment =
            self.connections.get(&port).and_then(|connection| connection.expected).unwrap_or_default();
        let sequence = match flag {
            Flag::Syn | Flag::KeepAlive => self.sequence.wrapping_sub(1),
            _ => self.sequence,
        };
        self.segments.push(Segment { port, flag, sequence, acknowledgment, length: 0 });
    }
}
