//! Sends and receives messages on a TCP connection to another node.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use failover::keys::KeyRing;
use failover::stream::{GREETING_BYTES, Greeting, Opener, Sealer};
use failover::{NodeId, stream::StreamError};
use kernel::random;
use nix::libc;
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

use super::message::{MAX_PART, Message};
use super::{Peer, PeerError, Settings};

/// The timeout for connecting to another director and exchanging greetings.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The send timeout: a peer that accepts no data for this long is disconnected.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The TCP MSS in bytes, so that segments also pass links that lose larger packets than those of heartbeats, which have up to 1,400 bytes.
const MAX_SEGMENT: u32 = 1300;
/// The traffic class of bulk data, which heartbeats overtake: class selector 1 of RFC 4594 section 3.1.
const BULK: u32 = 0x20;
/// The pacing rate in bytes per second, so that a copy of the connection table leaves room for other traffic on a link of 1 Gbit/s.
const MAX_RATE: u32 = 25_000_000;
/// The bytes that wait in the sockets of a stream of connections. With a round trip of 10 ms, 300,000 records pass in a second.
const MAX_UNSENT: u32 = 32 << 10;
const MAX_UNREAD: usize = 128 << 10;
/// The longest JSON text between directors, in bytes. A status summary of 10,000 realservers with connections has about 400 kB.
pub(crate) const MAX_TEXT: usize = 8 << 20;

/// The kind of a JSON text that is sent in parts. The parts of two texts never interleave.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Text {
    /// A status summary, or the request or answer of a call between directors.
    Plain,
    Report,
}

/// Receives messages from another director. [`receive`](Self::receive) can be cancelled without losing data.
pub(crate) struct Reader {
    stream: OwnedReadHalf,
    opener: Opener,
    received: Vec<u8>,
    /// The keys that sign the two directions of the stream.
    pub(crate) keys: KeyRing,
}

pub(crate) struct Writer {
    stream: OwnedWriteHalf,
    sealer: Sealer,
}

impl Reader {
    /// Returns the TCP connection, for another protocol. The other node must not have sent anything since its last message.
    pub(super) fn reunite(self, writer: Writer) -> Result<TcpStream, PeerError> {
        if !self.received.is_empty() {
            return Err(PeerError::Malformed);
        }
        Ok(self.stream.reunite(writer.stream).map_err(io::Error::other)?)
    }

    pub(crate) fn peer_address(&self) -> io::Result<IpAddr> {
        Ok(self.stream.peer_addr()?.ip())
    }

    pub(crate) async fn receive(&mut self) -> Result<Message, PeerError> {
        loop {
            if let Some(body) = self.opener.open(&mut self.received)? {
                if Message::is_unknown(&body) {
                    continue;
                }
                let message = Message::decode(body).ok_or(PeerError::Malformed)?;
                if matches!(message, Message::UsePoly1305) {
                    self.opener.use_poly1305();
                    continue;
                }
                return Ok(message);
            }

            let length = self.stream.read_buf(&mut self.received).await?;
            if length == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }

    pub(super) async fn receive_within(&mut self, limit: Duration) -> Result<Message, PeerError> {
        timeout(limit, self.receive()).await.map_err(|_| PeerError::Silent(limit))?
    }

    /// Reassembles the JSON text that [`Writer::send_parts`] has sent in fragments. Fails if the other director is silent for `max_silence`.
    pub(crate) async fn receive_parts(
        &mut self,
        max_silence: Duration,
    ) -> Result<(Text, Vec<u8>), PeerError> {
        let mut bytes = Vec::new();
        loop {
            let message = self.receive_within(max_silence).await?;
            let (kind, is_last, part) = match message {
                Message::Part { is_last, part } => (Text::Plain, is_last, part),
                Message::ReportPart { is_last, part } => (Text::Report, is_last, part),
                _ => continue,
            };
            bytes.extend(part);
            if bytes.len() > MAX_TEXT {
                return Err(PeerError::Malformed);
            }
            if is_last {
                return Ok((kind, bytes));
            }
        }
    }
}

impl Writer {
    /// Keeps the queues of both directions short, so that an urgent message does not wait behind megabytes of a copy.
    pub(crate) fn limit_queues(&self) -> io::Result<()> {
        let socket = SockRef::from(self.stream.as_ref());
        socket.set_tcp_notsent_lowat(MAX_UNSENT)?;
        socket.set_recv_buffer_size(MAX_UNREAD)
    }

    /// Switches to a cheaper MAC, which the other director must have offered.
    pub(crate) async fn use_poly1305(&mut self) -> Result<(), PeerError> {
        self.send(&Message::UsePoly1305).await?;
        self.sealer.use_poly1305();
        Ok(())
    }

    /// Sends a JSON text to another director, in fragments if it is too long for one message. The text must not be empty.
    pub(crate) async fn send_parts(&mut self, kind: Text, text: &[u8]) -> Result<(), PeerError> {
        let mut parts = text.chunks(MAX_PART).peekable();
        while let Some(part) = parts.next() {
            let is_last = parts.peek().is_none();
            let part = part.to_vec();
            let message = match kind {
                Text::Plain => Message::Part { is_last, part },
                Text::Report => Message::ReportPart { is_last, part },
            };
            self.send(&message).await?;
        }
        Ok(())
    }

    pub(crate) async fn send(&mut self, message: &Message) -> Result<(), PeerError> {
        self.send_body(&message.encode()).await
    }

    pub(crate) async fn send_body(&mut self, body: &[u8]) -> Result<(), PeerError> {
        let bytes = self.sealer.seal(body);
        let sent = timeout(SEND_TIMEOUT, self.stream.write_all(&bytes)).await;
        Ok(sent.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?)
    }
}

/// Listens for other directors on one link.
pub(crate) fn listen(settings: &Settings, local: IpAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address((local, 0).into()), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.set_tcp_mss(MAX_SEGMENT)?;
    socket.bind(&SocketAddr::new(local, settings.port).into())?;
    socket.listen(16)?;
    TcpListener::from_std(socket.into())
}

/// Connects to a director on the first link that works. Begins with link number `first`, modulo the number of links.
pub(crate) async fn connect(
    first: usize,
    settings: &Settings,
    peer: &Peer,
) -> Result<(Reader, Writer), PeerError> {
    let mut result = Err(io::Error::from(io::ErrorKind::AddrNotAvailable).into());
    let links = settings.own.iter().zip(&peer.links);
    let count = links.len();
    let start = first % count.max(1);
    for (local, remote) in links.cycle().skip(start).take(count) {
        result = connect_on(settings, peer.id, *local, *remote).await;
        if result.is_ok() {
            break;
        }
    }
    result
}

pub(crate) async fn connect_on(
    settings: &Settings,
    peer: NodeId,
    local: IpAddr,
    remote: IpAddr,
) -> Result<(Reader, Writer), PeerError> {
    let socket = if local.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    SockRef::from(&socket).set_tcp_mss(MAX_SEGMENT)?;
    socket.bind(SocketAddr::new(local, 0))?;
    within_time(async {
        let mut stream = socket.connect(SocketAddr::new(remote, settings.port)).await?;
        let greeting = greeting(settings, peer)?;
        stream.write_all(&greeting.encode()).await?;
        let answer = read_greeting(&mut stream).await?;
        begin(settings, stream, &greeting, &answer)
    })
    .await
}

/// Answers a director that has connected, and returns its first message.
pub(crate) async fn accept(
    settings: &Settings,
    mut stream: TcpStream,
) -> Result<(NodeId, Message, Reader, Writer), PeerError> {
    within_time(async {
        let peer_greeting = read_greeting(&mut stream).await?;
        let greeting = greeting(settings, peer_greeting.sender)?;
        stream.write_all(&greeting.encode()).await?;
        let (mut reader, writer) = begin(settings, stream, &greeting, &peer_greeting)?;
        let first = reader.receive().await?;
        Ok((peer_greeting.sender, first, reader, writer))
    })
    .await
}

async fn within_time<T>(future: impl Future<Output = Result<T, PeerError>>) -> Result<T, PeerError> {
    let timed_out = |_| Err(io::Error::from(io::ErrorKind::TimedOut).into());
    timeout(CONNECT_TIMEOUT, future).await.unwrap_or_else(timed_out)
}

fn greeting(settings: &Settings, peer: NodeId) -> io::Result<Greeting> {
    Ok(Greeting::new(&settings.cluster, settings.me, peer, &settings.keys, random()?))
}

async fn read_greeting(stream: &mut TcpStream) -> Result<Greeting, PeerError> {
    let mut bytes = [0; GREETING_BYTES];
    stream.read_exact(&mut bytes).await?;
    Ok(Greeting::parse(&bytes)?)
}

fn begin(
    settings: &Settings,
    stream: TcpStream,
    own_greeting: &Greeting,
    peer_greeting: &Greeting,
) -> Result<(Reader, Writer), PeerError> {
    if !settings.other_nodes().any(|node| node.id == peer_greeting.sender) {
        return Err(StreamError::Stranger.into());
    }
    let (sealer, opener) = own_greeting.begin(peer_greeting, &settings.keys)?;
    stream.set_nodelay(true)?;
    prefer_other_traffic(&stream);
    let (reader, writer) = stream.into_split();
    let keys = peer_greeting.used_keys(&settings.keys);
    Ok((Reader { stream: reader, opener, received: Vec::new(), keys }, Writer { stream: writer, sealer }))
}

/// Lets heartbeats overtake this connection. It works without this, but heartbeats can then be late.
fn prefer_other_traffic(stream: &TcpStream) {
    let socket = SockRef::from(stream);
    let _ = match stream.local_addr() {
        Ok(SocketAddr::V4(_)) => socket.set_tos_v4(BULK),
        _ => socket.set_tclass_v6(BULK),
    };
    let _ = nix::sys::socket::setsockopt(stream, MaxPacingRate, &MAX_RATE);
}

/// The socket option `SO_MAX_PACING_RATE`, which limits the sending rate.
#[derive(Clone, Copy)]
struct MaxPacingRate;
nix::setsockopt_impl!(
    MaxPacingRate,
    libc::SOL_SOCKET,
    libc::SO_MAX_PACING_RATE,
    u32,
    nix::sys::socket::sockopt::SetStruct<'_, u32>
);
