//! A connection or a UDP flow of the client. Nothing here has a timeout.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

use super::{Client, Ending, Source, Transport};
use crate::protocol::{self, REQUEST};

const UDP_REPETITION: Duration = Duration::from_secs(1);

pub(super) struct Flow {
    channel: Channel,
    received: Vec<u8>,
}

enum Channel {
    /// TCP or SCTP.
    Stream(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    Udp(UdpSocket),
}

impl Flow {
    pub(super) async fn connect(client: &Client) -> io::Result<Self> {
        let socket = client.node.enter(|| open_socket(client))?;
        let connect = |socket: Socket| TcpSocket::from_std_stream(socket.into()).connect(client.server);
        let channel = match &client.transport {
            Transport::Tcp | Transport::Sctp => Channel::Stream(connect(socket).await?),
            Transport::Tls(connector, name) => {
                let stream = connect(socket).await?;
                let stream = Box::pin(connector.connect(name.clone(), stream)).await?;
                Channel::Tls(Box::new(stream))
            }
            Transport::Udp => {
                socket.connect(&client.server.into())?;
                Channel::Udp(UdpSocket::from_std(socket.into())?)
            }
        };
        Ok(Self { channel, received: Vec::new() })
    }

    pub(super) fn local_address(&self) -> io::Result<SocketAddr> {
        match &self.channel {
            Channel::Stream(stream) => stream.local_addr(),
            Channel::Tls(stream) => stream.get_ref().0.local_addr(),
            Channel::Udp(socket) => socket.local_addr(),
        }
    }

    /// Sends a request, and returns the name of the realserver.
    pub(super) async fn request(&mut self) -> io::Result<String> {
        self.ask(REQUEST).await
    }

    pub(super) async fn ask(&mut self, request: &[u8]) -> io::Result<String> {
        if let Channel::Udp(socket) = &self.channel {
            return ask_with_datagrams(socket, request).await;
        }
        self.send(request).await?;
        loop {
            if let Some(realserver) = self.receive().await? {
                return Ok(realserver);
            }
        }
    }

    pub(super) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.channel {
            Channel::Stream(stream) => stream.write_all(bytes).await,
            Channel::Tls(stream) => stream.write_all(bytes).await,
            Channel::Udp(socket) => socket.send(bytes).await.map(drop),
        }
    }

    /// Waits for data, and returns the answer that it completes. Cancelling the wait loses no data.
    pub(super) async fn receive(&mut self) -> io::Result<Option<String>> {
        let mut buffer = [0; 1024];
        let length = match &mut self.channel {
            Channel::Stream(stream) => protocol::read(stream, &mut buffer).await?,
            Channel::Tls(stream) => stream.read(&mut buffer).await?,
            Channel::Udp(_) => panic!("a transfer needs a connection"),
        };
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.received.extend_from_slice(&buffer[..length]);
        protocol::take_answer(&mut self.received)
    }
}

async fn ask_with_datagrams(socket: &UdpSocket, request: &[u8]) -> io::Result<String> {
    let mut answer = [0; 64];
    loop {
        // A request that was repeated can have got two answers.
        while socket.try_recv(&mut answer).is_ok() {}
        socket.send(request).await?;
        if let Ok(length) = timeout(UDP_REPETITION, socket.recv(&mut answer)).await {
            return Ok(String::from_utf8_lossy(&answer[..length?]).into_owned());
        }
    }
}

fn open_socket(client: &Client) -> io::Result<Socket> {
    let (kind, protocol) = match client.transport {
        Transport::Tcp | Transport::Tls(..) => (Type::STREAM, Protocol::TCP),
        Transport::Sctp => (Type::STREAM, Protocol::SCTP),
        Transport::Udp => (Type::DGRAM, Protocol::UDP),
    };
    let socket = Socket::new(Domain::for_address(client.server), kind.nonblocking(), Some(protocol))?;
    if matches!(client.ending, Ending::Reset) {
        socket.set_linger(Some(Duration::ZERO))?;
    }
    if let Some(source) = next_source(client) {
        // Linux applies this option to both families.
        socket.set_freebind_v4(true)?;
        socket.bind(&source.into())?;
    }
    Ok(socket)
}

fn next_source(client: &Client) -> Option<SocketAddr> {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(10_000);
    let port = NEXT_PORT.fetch_add(1, Ordering::Relaxed);
    let [high, low] = port.to_be_bytes();
    let distinct: IpAddr = if client.server.is_ipv4() {
        [10, 4, high, low].into()
    } else {
        [0xfd00, 5, 0, 0, 0, 0, 0, port].into()
    };
    match client.source {
        Source::Any => None,
        Source::Address(address) => Some(SocketAddr::new(address, port)),
        Source::Distinct => Some(SocketAddr::new(distinct, port)),
        Source::Port(shared) => Some(SocketAddr::new(distinct, shared)),
    }
}
