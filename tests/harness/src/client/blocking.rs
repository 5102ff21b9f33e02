//! Single requests over TCP and UDP, for which the test waits. Each answer names the realserver that sent it.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream, UdpSocket},
    time::Duration,
};

use socket2::{Domain, Socket, Type};

use super::endpoint;
use crate::network::Node;
use crate::protocol::{REQUEST, take_answer};

pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// A TCP connection that stays open until dropped.
pub struct Connection {
    stream: TcpStream,
    /// The realserver that answered the first request. IPVS keeps a connection at its realserver.
    pub realserver: String,
}

impl Node {
    /// Sends one request over a new connection and returns the name of the realserver that answered.
    pub fn request(&self, server: &str) -> io::Result<String> {
        Ok(self.connect(server)?.realserver)
    }

    /// Sends `count` requests, each over a new connection. Panics if one fails.
    pub fn requests(&self, server: &str, count: usize) -> Vec<String> {
        let request = |_| {
            self.request(server)
                .unwrap_or_else(|error| panic!("a request from {} to {server}: {error}", self.name()))
        };
        (0..count).map(request).collect()
    }

    pub fn connect(&self, server: &str) -> io::Result<Connection> {
        self.open(None, endpoint(server))
    }

    /// Connects from one of the node's addresses, given as `ADDRESS:PORT`. Port 0 means any port.
    pub fn connect_from(&self, from: &str, server: &str) -> io::Result<Connection> {
        self.open(Some(endpoint(from)), endpoint(server))
    }

    fn open(&self, from: Option<SocketAddr>, server: SocketAddr) -> io::Result<Connection> {
        let socket: TcpStream = self.enter(|| {
            let socket = Socket::new(Domain::for_address(server), Type::STREAM, None)?;
            if let Some(from) = from {
                socket.set_reuse_address(true)?;
                socket.bind(&from.into())?;
            }
            socket.connect_timeout(&server.into(), TIMEOUT)?;
            io::Result::Ok(socket.into())
        })?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let mut connection = Connection { stream: socket, realserver: String::new() };
        connection.realserver = connection.request()?;
        Ok(connection)
    }

    /// Opens a UDP socket, which uses the same port for all its datagrams.
    pub fn datagrams_to(&self, server: &str) -> Datagrams {
        let server = endpoint(server);
        let socket = self.enter(|| {
            UdpSocket::bind(any(server)).and_then(|socket| {
                socket.connect(server)?;
                socket.set_read_timeout(Some(TIMEOUT))?;
                Ok(socket)
            })
        });
        Datagrams(socket.unwrap_or_else(|error| panic!("a socket to {server}: {error}")))
    }
}

impl Connection {
    /// Sends another request over the same connection.
    pub fn request(&mut self) -> io::Result<String> {
        self.stream.write_all(REQUEST)?;
        let mut received = Vec::new();
        loop {
            let mut buffer = [0; 1024];
            match self.stream.read(&mut buffer)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                length => received.extend_from_slice(&buffer[..length]),
            }
            if let Some(realserver) = take_answer(&mut received)? {
                return Ok(realserver);
            }
        }
    }

    /// Sends nothing, and waits for so long for the end of the connection.
    pub fn wait_for_end(&mut self, timeout: Duration) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(timeout))?;
        self.stream.read(&mut [0])
    }

    /// Closes the connection with a RST segment, so that IPVS forgets it at once.
    pub fn reset(self) {
        let socket = Socket::from(self.stream);
        socket.set_linger(Some(Duration::ZERO)).expect("an option of every socket");
    }
}

/// A connected UDP socket.
pub struct Datagrams(UdpSocket);

impl Datagrams {
    pub fn set_timeout(&self, timeout: Duration) {
        self.0.set_read_timeout(Some(timeout)).expect("an option of every socket");
    }

    /// Sends one datagram and returns the name in the answer.
    pub fn request(&self) -> io::Result<String> {
        let mut answer = [0; 64];
        self.0.send(b"who?")?;
        let length = self.0.recv(&mut answer)?;
        Ok(answer.iter().take(length).map(|&byte| char::from(byte)).collect())
    }
}

fn any(like: SocketAddr) -> SocketAddr {
    let any = if like.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    endpoint(any)
}
