//! Opens sockets to realservers, with the source address and interface of a monitor.

use std::fmt::Display;
use std::io;
use std::mem::MaybeUninit;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Protocol, SockFilter, SockRef, Socket, Type};
use tokio::io::Interest;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout_at};

use crate::random::random;
use crate::shortage::{self, SHORTAGE};
use crate::{NAT_SOURCES, Origin, ProbeMark};

/// How long a server may take to close a connection after the conversation.
const MAX_CLOSE: Duration = Duration::from_secs(1);

/// How many unread bytes of a response are drained before closing. If the server sends more, the connection is reset.
const MAX_REST: usize = 64 * 1024;

/// Opens the TCP connection of a health check, with the monitor's source address and interface.
pub(crate) async fn connect(address: SocketAddr, origin: &Origin) -> io::Result<TcpStream> {
    connect_tcp(address, origin, |_| Ok(())).await
}

/// Connects over TCP for a protocol in which the client sends first. The final ACK of the handshake is delayed, by up to 200 ms, to travel
/// with the first data, which saves processor time on both sides.
pub(crate) async fn connect_to_send(address: SocketAddr, origin: &Origin) -> io::Result<TcpStream> {
    connect_tcp(address, origin, |socket| socket.set_tcp_quickack(false)).await
}

/// Connects over TCP, and resets the connection before the handshake ends. The server's program does not notice it, and no `TIME_WAIT`
/// state is left.
pub(crate) async fn knock(address: SocketAddr, origin: &Origin) -> io::Result<()> {
    // Turning `TCP_QUICKACK` off delays the final ACK by up to 200 ms, and a linger time of 0 makes closing send a reset.
    let prepare = |socket: &Socket| {
        socket.set_tcp_quickack(false).and_then(|()| socket.set_linger(Some(Duration::ZERO)))
    };
    connect_tcp(address, origin, prepare).await.map(drop)
}

async fn connect_tcp(
    address: SocketAddr,
    origin: &Origin,
    prepare: impl Fn(&Socket) -> io::Result<()>,
) -> io::Result<TcpStream> {
    let socket = dial(address, origin, Type::STREAM, prepare)?;
    let connection = TcpStream::from_std(socket.into())?;
    // The event tells whether there is an error, which saves a system call for each successful connection.
    let ready = connection.ready(Interest::WRITABLE | Interest::ERROR).await?;
    if (ready.is_error() || ready.is_write_closed())
        && let Some(error) = connection.take_error()?
    {
        close_later(connection, Instant::now());
        return Err(error);
    }
    Ok(connection)
}

/// Opens a socket for TCP or UDP, and begins to connect it.
fn dial(
    address: SocketAddr,
    origin: &Origin,
    kind: Type,
    prepare: impl Fn(&Socket) -> io::Result<()>,
) -> io::Result<Socket> {
    let connect = |to: SocketAddr, bind: &dyn Fn(&Socket) -> io::Result<()>| {
        let socket = open(to.ip(), kind, if kind == Type::STREAM { Protocol::TCP } else { Protocol::UDP })?;
        bind(&socket)?;
        prepare(&socket)?;
        match socket.connect(&to.into()) {
            Err(error) if error.raw_os_error() != Some(Errno::EINPROGRESS as i32) => Err(error),
            _ => Ok(socket),
        }
    };

    let (Some((vip, slot)), Some(source)) = (origin.through(), origin.address) else {
        return connect(address, &|socket| bind(socket, origin)).map_err(|error| {
            let lacks_port = error.kind() == io::ErrorKind::AddrNotAvailable && has_source(address, origin);
            if lacks_port { io::Error::new(SHORTAGE, "no free source port") } else { error }
        });
    };

    // A check through the VIP needs a source port of its slot. Some of these ports may be in use.
    let mut result = Err(io::ErrorKind::AddrInUse.into());
    let [random_byte, ..] = random().to_le_bytes();
    for port in slot.ports(u16::from(random_byte)) {
        result = connect(vip, &|socket| bind_to_slot(socket, kind, SocketAddr::new(source, port), slot));
        let error_kind = result.as_ref().err().map(io::Error::kind);
        if !matches!(error_kind, Some(SHORTAGE | io::ErrorKind::AddrInUse | io::ErrorKind::AddrNotAvailable))
        {
            break;
        }
    }
    result
}

/// Whether this machine has a source address for a host. TCP reports the lack of an address and the lack of a port with the same error.
/// Connecting a UDP socket sends nothing.
fn has_source(address: SocketAddr, origin: &Origin) -> bool {
    let socket = open(address.ip(), Type::DGRAM, Protocol::UDP);
    socket.and_then(|socket| bind(&socket, origin).and_then(|()| socket.connect(&address.into()))).is_ok()
}

/// Closes a connection in the background, if possible after the server has, so that `TIME_WAIT` falls to the server. Remaining data is
/// drained, because closing with unread data would reset the connection.
pub(crate) fn close_later(connection: TcpStream, deadline: Instant) {
    tokio::spawn(async move {
        // Let the check's result be handled first: it may remove a realserver from the IPVS table.
        tokio::task::yield_now().await;
        let _ = timeout_at(deadline.min(Instant::now() + MAX_CLOSE), discard_rest(&connection)).await;
    });
}

/// Whether the server has closed the connection and no unread data is left. `is_drained` says that a read has emptied the socket since
/// the task last waited.
pub(crate) fn is_closed(connection: &TcpStream, is_drained: bool) -> bool {
    // After such a read, tokio considers the socket readable only if its event has also reported the end.
    if is_drained && connection.try_io(Interest::READABLE, || Ok(())).is_ok() {
        return true;
    }
    // A direct non-blocking `recv` is faster than waiting for tokio's readiness event.
    matches!(SockRef::from(connection).recv(&mut [MaybeUninit::uninit()]), Ok(0))
}

/// Reads until the server closes the connection.
async fn discard_rest(connection: &TcpStream) -> io::Result<()> {
    let mut rest = MAX_REST;
    while rest > 0 {
        connection.readable().await?;
        // The read buffer is dropped before the next `await`, so that it takes no memory for each waiting connection.
        match connection.try_read_buf(&mut [MaybeUninit::uninit(); 16 * 1024].as_mut_slice()) {
            Ok(0) => break,
            Ok(length) => rest = rest.saturating_sub(length),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Opens a UDP socket that is connected to the address and reports every ICMP error.
pub(crate) fn udp(address: SocketAddr, origin: &Origin) -> io::Result<UdpSocket> {
    let to = origin.through().map_or(address, |(vip, _)| vip);
    UdpSocket::from_std(dial(address, origin, Type::DGRAM, |socket| report_errors(socket, to.ip()))?.into())
}

/// A socket for ICMP echo messages.
pub(crate) struct IcmpSocket {
    /// Tokio has no type for ICMP sockets, but a connected one works like a connected UDP socket.
    pub(crate) socket: UdpSocket,
    /// Whether `socket` is a raw socket. Only a raw socket sends the echo identifier as given, and receives IPv4 headers.
    pub(crate) is_raw: bool,
}

/// Opens an ICMP socket that is connected to the address and reports every ICMP error.
///
/// It needs no privilege if `net.ipv4.ping_group_range` allows it, otherwise `CAP_NET_RAW`. A raw socket receives only
/// messages with the identifier.
pub(crate) fn icmp(mut address: SocketAddr, origin: &Origin, identifier: u16) -> io::Result<IcmpSocket> {
    address.set_port(0);
    let protocol = if address.is_ipv4() { Protocol::ICMPV4 } else { Protocol::ICMPV6 };
    let (socket, is_raw) = match open(address.ip(), Type::DGRAM, protocol) {
        Ok(socket) => (socket, false),
        Err(_) => (open(address.ip(), Type::RAW, protocol)?, true),
    };
    if is_raw {
        socket.attach_filter(&identifier_filter(identifier, address.ip()))?;
    }
    report_errors(&socket, address.ip())?;
    bind(&socket, origin)?;
    socket.connect(&address.into())?;
    Ok(IcmpSocket { socket: UdpSocket::from_std(socket.into())?, is_raw })
}

/// A socket filter that accepts only ICMP messages with this echo identifier. Without it, each raw socket would receive the replies to all
/// pings, and might lose its own reply when its buffer is full.
fn identifier_filter(identifier: u16, address: IpAddr) -> [SockFilter; 5] {
    // Classic BPF, Documentation/networking/filter.rst. IPv6 packets come without their header.
    const LOAD_X: u16 = 0x01;
    const LOAD_X_HEADER_LENGTH: u16 = 0xb1;
    const LOAD_HALF_AFTER_X: u16 = 0x48;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    [
        SockFilter::new(if address.is_ipv4() { LOAD_X_HEADER_LENGTH } else { LOAD_X }, 0, 0, 0),
        SockFilter::new(LOAD_HALF_AFTER_X, 0, 0, 4),
        SockFilter::new(JUMP_IF_EQUAL, 0, 1, identifier.into()),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
        SockFilter::new(RETURN, 0, 0, 0),
    ]
}

/// Describes an I/O error without the "(os error N)" that the standard library appends.
pub(crate) fn describe(error: &io::Error) -> String {
    let Some(number) = error.raw_os_error() else { return error.to_string() };
    let mut text = Errno::from_raw(number).desc().to_owned();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    text
}

fn open(address: IpAddr, kind: Type, protocol: Protocol) -> io::Result<Socket> {
    let domain = if address.is_ipv4() { Domain::IPV4 } else { Domain::IPV6 };
    local("open a socket", Socket::new(domain, kind.nonblocking(), Some(protocol)))
}

fn bind(socket: &Socket, origin: &Origin) -> io::Result<()> {
    if let Some(interface) = &origin.interface {
        let bound = socket.bind_device(Some(interface.as_bytes()));
        local(format_args!("use the interface {interface}"), bound)?;
    }
    if let Some(address) = origin.address {
        // Let `connect` choose the source port, so that connections to different addresses can share a port. `bind` would need a
        // separate port for each socket, and its search becomes slow when few ports are free.
        setsockopt(socket, sockopt::IpBindAddressNoPort, &true)?;
        let bound = socket.bind(&SocketAddr::new(address, 0).into());
        local(format_args!("send from {address}"), bound)?;
    }
    Ok(())
}

/// Gives a health check's socket the firewall mark and a source port of one realserver, so that IPVS forwards its packets there.
fn bind_to_slot(socket: &Socket, kind: Type, source: SocketAddr, slot: ProbeMark) -> io::Result<()> {
    local("set a firewall mark", socket.set_mark(slot.mark().get()))?;
    let hops = ProbeMark::HOP_LIMIT.into();
    if source.is_ipv4() { socket.set_ttl_v4(hops) } else { socket.set_unicast_hops_v6(hops) }?;
    if kind == Type::STREAM {
        // Connections to other VIPs and ports share the source port. Close with a reset, or `TIME_WAIT` would block the port for a minute.
        socket.set_reuse_address(true)?;
        socket.set_linger(Some(Duration::ZERO))?;
    }
    if NAT_SOURCES.contains(&source.ip()) && source.is_ipv6() {
        // The NAT source address has only a local route and is on no interface, so binding it needs `IPV6_FREEBIND`.
        socket.set_freebind_v6(true)?;
    }
    local(format_args!("send from {source}"), socket.bind(&source.into()))
}

/// Makes the kernel report also temporary ICMP errors, such as an unreachable host.
fn report_errors(socket: &Socket, address: IpAddr) -> io::Result<()> {
    match address {
        IpAddr::V4(_) => setsockopt(socket, sockopt::Ipv4RecvErr, &true)?,
        IpAddr::V6(_) => setsockopt(socket, sockopt::Ipv6RecvErr, &true)?,
    }
    Ok(())
}

/// Prefixes an error with the action that failed on this machine, so that the realserver is not blamed.
fn local<T>(action: impl Display, result: io::Result<T>) -> io::Result<T> {
    result.map_err(|error| {
        io::Error::new(shortage::kind(&error), format!("cannot {action}: {}", describe(&error)))
    })
}
