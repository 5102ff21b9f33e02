//! Sends netlink requests to the kernel, and receives their answers.

#[cfg(test)]
pub(super) mod tests;

use std::io;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use netlink_packet_core::{
    Emitable as _, NLM_F_ACK, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkBuffer, NetlinkHeader,
};
use netlink_sys::{Socket, SocketAddr};
use nix::libc;
use rustix::buffer::spare_capacity;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{RecvFlags, recvfrom};
use socket2::SockRef;

// The types of control messages and the alignment of all messages in bytes, from Linux's `include/uapi/linux/netlink.h`.
const NLMSG_NOOP: u16 = 1;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const NLMSG_ALIGNTO: usize = 4;

/// How long the kernel may take for each datagram of an answer: other programs can hold the RTNL lock for seconds.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The number of netlink requests that are sent at once. All answers must fit into the socket's buffer.
const BATCH: usize = 64;

/// The maximum number of attempts at a dump that concurrent changes interrupt (`NLM_F_DUMP_INTR`).
const ATTEMPTS: usize = 10;

/// The size of the receive buffer. The kernel sends dumps in datagrams of at most 32 KiB.
pub(crate) const DATAGRAM: usize = 64 * 1024;

/// A blocking netlink socket for requests to the kernel.
#[derive(Debug)]
pub(crate) struct NetlinkClient {
    /// The netlink protocol, a `NETLINK_*` constant.
    protocol: i32,
    /// Whether the socket uses `NETLINK_GET_STRICT_CHK`, so that the kernel filters dumps.
    strict: bool,
    /// The socket is closed (`None`) after an incomplete answer, since the rest of that answer could still arrive.
    socket: Option<Socket>,
    sequence: u32,
    buffer: Vec<u8>,
}

impl NetlinkClient {
    pub(crate) fn open(protocol: i32) -> io::Result<Self> {
        Self::open_with(protocol, false)
    }

    /// Opens a socket with `NETLINK_GET_STRICT_CHK`, so that the kernel filters dumps by the request. Kernels before 4.20 dump everything.
    pub(crate) fn open_strict(protocol: i32) -> io::Result<Self> {
        Self::open_with(protocol, true)
    }

    fn open_with(protocol: i32, strict: bool) -> io::Result<Self> {
        let socket = Some(connect(protocol, strict)?);
        Ok(Self { protocol, strict, socket, sequence: 0, buffer: Vec::with_capacity(DATAGRAM) })
    }

    /// Sends a netlink request and waits until the kernel has processed it. Returns the bodies of the answer's messages.
    pub(crate) fn request(&mut self, kind: u16, flags: u16, body: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        for _ in 0..ATTEMPTS {
            let mut bodies = Vec::new();
            let mut add = |body| {
                bodies.push(body);
                ControlFlow::Continue(())
            };
            let is_interrupted = self.exchange(kind, flags, body, &mut add)?;
            if !is_interrupted {
                return Ok(bodies);
            }
        }
        Err(io::Error::other("the list did not stay the same while it was read"))
    }

    /// Sends a request after which the kernel sends notifications to this socket.
    pub(super) fn subscribe(mut self, kind: u16, body: &[u8]) -> io::Result<Subscription> {
        self.request(kind, 0, body)?;
        let socket = self.socket.ok_or(io::ErrorKind::NotConnected)?;
        socket.set_nonblocking(true)?;
        Ok(Subscription { socket, buffer: self.buffer })
    }

    /// Streams a dump that may be too large for memory: passes each message body to `handle` until it breaks. The dump is not repeated if
    /// concurrent changes make it inconsistent.
    pub(crate) fn dump(
        &mut self,
        kind: u16,
        body: &[u8],
        handle: &mut impl FnMut(Vec<u8>) -> ControlFlow<()>,
    ) -> io::Result<()> {
        self.exchange(kind, NLM_F_DUMP, body, handle).map(drop)
    }

    /// Takes the socket, or opens a new one. The caller puts it back after a complete answer.
    fn take_socket(&mut self) -> io::Result<Socket> {
        match self.socket.take() {
            Some(socket) => Ok(socket),
            None => connect(self.protocol, self.strict),
        }
    }

    /// Sends a netlink request, and passes the bodies of the answer to `handle`. Returns whether a concurrent change interrupted the dump.
    fn exchange(
        &mut self,
        kind: u16,
        flags: u16,
        body: &[u8],
        handle: &mut impl FnMut(Vec<u8>) -> ControlFlow<()>,
    ) -> io::Result<bool> {
        let socket = self.take_socket()?;
        self.sequence = self.sequence.wrapping_add(1);
        let mut message = Vec::new();
        write(&mut message, kind, flags | NLM_F_ACK, self.sequence, body)?;
        send(&socket, &message)?;

        let mut answer = Answer::new(kind, self.sequence);
        let mut complete = false;
        receive(&socket, &mut self.buffer, TIMEOUT, |datagram| {
            complete = answer.take(datagram)?;
            let handled = answer.bodies.drain(..).try_for_each(&mut *handle);
            Ok(handled.is_break() || complete)
        })?;
        if complete {
            self.socket = Some(socket);
        }
        Ok(answer.interrupted)
    }

    /// Sends netlink requests of which each is answered by one message. Returns the bodies of these messages, in the same order. A mere
    /// confirmation has an empty body; requests without an answer get one if `flags` contains `NLM_F_ACK`.
    pub(crate) fn request_each(
        &mut self,
        kind: u16,
        flags: u16,
        bodies: &[Vec<u8>],
    ) -> io::Result<Vec<io::Result<Vec<u8>>>> {
        let mut outcomes = Vec::with_capacity(bodies.len());
        for batch in bodies.chunks(BATCH) {
            let socket = self.take_socket()?;
            let first = self.sequence.wrapping_add(1);
            let mut messages = Vec::new();
            for body in batch {
                self.sequence = self.sequence.wrapping_add(1);
                write(&mut messages, kind, flags, self.sequence, body)?;
            }
            send(&socket, &messages)?;
            let mut answers = Answers::new(kind, first, batch.len());
            receive(&socket, &mut self.buffer, TIMEOUT, |datagram| answers.take(datagram))?;
            self.socket = Some(socket);
            outcomes.extend(answers.outcomes.into_iter().flatten());
        }
        Ok(outcomes)
    }
}

fn connect(protocol: i32, strict: bool) -> io::Result<Socket> {
    let socket = Socket::new(protocol)?;
    if strict {
        match socket.set_netlink_strict_chk(true) {
            Err(error) if error.raw_os_error() != Some(libc::ENOPROTOOPT) => return Err(error),
            _ => {}
        }
    }
    SockRef::from(&socket).set_read_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

/// Appends a netlink request to a datagram.
fn write(datagram: &mut Vec<u8>, kind: u16, flags: u16, sequence: u32, body: &[u8]) -> io::Result<()> {
    let mut header = NetlinkHeader::default();
    let length = NetlinkHeader::LEN + body.len();
    header.length = length.try_into().map_err(io::Error::other)?;
    header.message_type = kind;
    header.flags = NLM_F_REQUEST | flags;
    header.sequence_number = sequence;

    let start = datagram.len();
    header.emit(datagram).map_err(io::Error::other)?;
    datagram.extend_from_slice(body);
    datagram.resize(start + length.next_multiple_of(NLMSG_ALIGNTO), 0);
    Ok(())
}

fn send(socket: &Socket, datagram: &[u8]) -> io::Result<()> {
    match socket.send_to(datagram, &SocketAddr::new(0, 0), 0)? {
        sent if sent == datagram.len() => Ok(()),
        sent => Err(io::Error::other(format!("the kernel took {sent} of {} bytes", datagram.len()))),
    }
}

/// Passes netlink datagrams to the callback `take` until it reports that the kernel's answer is complete. `silence` limits the time
/// between two datagrams, without the time in `take`: the dump of a large table can last much longer.
fn receive(
    socket: &Socket,
    buffer: &mut Vec<u8>,
    silence: Duration,
    mut take: impl FnMut(&[u8]) -> io::Result<bool>,
) -> io::Result<()> {
    let mut deadline = Instant::now() + silence;
    while Instant::now() < deadline {
        match datagram(socket, buffer) {
            Ok(Some(datagram)) => {
                let is_complete = take(datagram)?;
                if is_complete {
                    return Ok(());
                }
                deadline = Instant::now() + silence;
            }
            Ok(None) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) => return Err(error),
        }
    }
    let text = format!("the kernel did not answer within {silence:?}");
    Err(io::Error::new(io::ErrorKind::TimedOut, text))
}

/// Receives a netlink datagram. Returns `None` if it is not from the kernel.
pub(crate) fn datagram<'a>(socket: &Socket, buffer: &'a mut Vec<u8>) -> io::Result<Option<&'a [u8]>> {
    buffer.clear();
    // `Socket::recv_from` needs an initialised buffer, whose pages would all be resident although most datagrams are short.
    let (_, length, sender) = recvfrom(socket, spare_capacity(buffer), RecvFlags::TRUNC)?;
    if length > buffer.len() {
        return Err(malformed(format!(
            "an answer of {length} bytes, which exceeds the buffer of {}",
            buffer.len()
        )));
    }
    let sender = sender.and_then(|sender| SocketAddrNetlink::try_from(sender).ok());
    let is_from_kernel = sender.is_some_and(|sender| sender.pid() == 0);
    Ok(is_from_kernel.then_some(buffer))
}

/// The part of the kernel's answer to a netlink request that has arrived so far.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer {
    kind: u16,
    sequence: u32,
    pub(super) bodies: Vec<Vec<u8>>,
    /// Whether a concurrent change made the dump inconsistent (`NLM_F_DUMP_INTR`).
    pub(super) interrupted: bool,
}

impl Answer {
    pub(super) fn new(request: u16, sequence: u32) -> Self {
        Self {
            // Each kind of object has four message types: "new", "delete", "get" and "set" in rtnetlink, "new", "get" and "delete" in
            // ctnetlink. The answer to "get" is "new".
            kind: request & !3,
            sequence,
            bodies: Vec::new(),
            interrupted: false,
        }
    }

    /// Adds a netlink datagram to the answer. Returns whether the answer is complete, or the error if the kernel refused the request.
    pub(super) fn take(&mut self, datagram: &[u8]) -> io::Result<bool> {
        for message in messages(datagram) {
            let message = message?;
            if message.sequence_number() != self.sequence {
                continue;
            }
            self.interrupted |= message.flags() & NLM_F_DUMP_INTR != 0;
            match (message.message_type(), message.payload()) {
                (NLMSG_DONE, []) => return Ok(true),
                (NLMSG_DONE | NLMSG_ERROR, status) => return parse_status(status).map(|()| true),
                (NLMSG_NOOP, _) => {}
                (kind, body) if kind == self.kind => self.bodies.push(body.to_vec()),
                (kind, _) => return Err(malformed(format!("an answer of type {kind}"))),
            }
        }
        Ok(false)
    }
}

/// The answers to netlink requests with consecutive sequence numbers.
#[derive(Debug)]
pub(super) struct Answers {
    kind: u16,
    first: u32,
    /// The result of each netlink request. `None` until its answer has arrived.
    pub(super) outcomes: Vec<Option<io::Result<Vec<u8>>>>,
}

impl Answers {
    pub(super) fn new(request: u16, first: u32, count: usize) -> Self {
        Self { kind: request & !3, first, outcomes: std::iter::repeat_with(|| None).take(count).collect() }
    }

    /// Adds a netlink datagram to the answers of a batch. Returns whether all answers are complete.
    pub(super) fn take(&mut self, datagram: &[u8]) -> io::Result<bool> {
        for message in messages(datagram) {
            let message = message?;
            let index = usize::try_from(message.sequence_number().wrapping_sub(self.first));
            let Some(outcome) = index.ok().and_then(|index| self.outcomes.get_mut(index)) else { continue };
            *outcome = Some(match (message.message_type(), message.payload()) {
                (NLMSG_ERROR, status) => parse_status(status).map(|()| Vec::new()),
                (kind, body) if kind == self.kind => Ok(body.to_vec()),
                (kind, _) => return Err(malformed(format!("an answer of type {kind}"))),
            });
        }
        Ok(self.outcomes.iter().rev().all(Option::is_some))
    }
}

/// Returns the error in the body of an `NLMSG_ERROR` or `NLMSG_DONE` message, if there is one.
fn parse_status(status: &[u8]) -> io::Result<()> {
    let Some((code, _)) = status.split_first_chunk() else {
        return Err(malformed("a truncated status"));
    };
    match i32::from_ne_bytes(*code) {
        0 => Ok(()),
        code => match code.checked_neg() {
            Some(errno @ 1..) => Err(io::Error::from_raw_os_error(errno)),
            _ => Err(malformed(format!("status {code}"))),
        },
    }
}

/// Iterates over the netlink messages in a datagram. A malformed message yields an error and ends the iteration.
pub(crate) fn messages(mut datagram: &[u8]) -> impl Iterator<Item = io::Result<NetlinkBuffer<&[u8]>>> {
    std::iter::from_fn(move || {
        if datagram.is_empty() {
            return None;
        }
        let message = NetlinkBuffer::new(datagram).map_err(malformed);
        let length = message.as_ref().map_or(datagram.len(), |message| message.length() as usize);
        let next = length.next_multiple_of(NLMSG_ALIGNTO);
        datagram = datagram.get(next..).unwrap_or_default();
        Some(message)
    })
}

/// Whether the kernel refused a request with one of these errors.
pub(super) fn is(error: &io::Error, expected: &[i32]) -> bool {
    error.raw_os_error().is_some_and(|errno| expected.contains(&errno))
}

pub(crate) fn malformed(what: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Receives the kernel's notifications for some netlink multicast groups.
#[derive(Debug)]
pub(super) struct Subscription {
    pub(super) socket: Socket,
    buffer: Vec<u8>,
}

impl Subscription {
    /// The number of netlink notifications that are read at once, so that a flood of changes cannot keep the caller busy.
    const BATCH: usize = 1000;

    pub(super) fn open(protocol: i32, groups: u32) -> io::Result<Self> {
        let socket = Socket::new(protocol)?;
        socket.set_nonblocking(true)?;
        socket.bind(&SocketAddr::new(0, groups))?;
        Ok(Self { socket, buffer: Vec::with_capacity(DATAGRAM) })
    }

    /// Passes each waiting netlink datagram to `take`, without blocking. `None` stands for notifications that were lost.
    pub(super) fn drain(&mut self, mut take: impl FnMut(Option<&[u8]>)) -> io::Result<()> {
        for _ in 0..Self::BATCH {
            match datagram(&self.socket, &mut self.buffer) {
                Ok(None) => {}
                Ok(datagram) => take(datagram),
                Err(error) => match error.kind() {
                    io::ErrorKind::WouldBlock => break,
                    io::ErrorKind::Interrupted => {}
                    kind if kind == io::ErrorKind::InvalidData || is(&error, &[libc::ENOBUFS]) => take(None),
                    _ => return Err(error),
                },
            }
        }
        Ok(())
    }
}
