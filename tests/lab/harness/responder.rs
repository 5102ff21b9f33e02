//! A small server that answers with its node's name, over HTTP and UDP. It starts faster than nginx.

use std::{
    io,
    net::{SocketAddr, TcpListener, UdpSocket},
    sync::Arc,
};

use socket2::{Domain, Socket, Type};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net,
    task::JoinSet,
};

use super::network::Node;
use crate::runtime;

/// Answers until dropped. Dropping it resets its connections.
pub(crate) struct Responder {
    tasks: JoinSet<()>,
}

impl Responder {
    /// Listens at each endpoint, `ADDRESS:PORT`, over TCP and UDP. A UDP server needs the VIP itself: with a wildcard
    /// address, it would answer from the node's own address.
    pub(crate) fn start<S: AsRef<str>>(node: &Node, endpoints: impl IntoIterator<Item = S>) -> Self {
        let name: Arc<str> = node.name().into();
        let mut tasks = JoinSet::new();
        let _runtime = runtime().enter();
        for endpoint in endpoints {
            let endpoint: SocketAddr = endpoint.as_ref().parse().expect("an endpoint");
            let (tcp, udp) =
                node.enter(|| listen(endpoint)).unwrap_or_else(|error| panic!("{endpoint}: {error}"));
            let tcp = net::TcpListener::from_std(tcp).expect("a listener for the runtime");
            let udp = net::UdpSocket::from_std(udp).expect("a socket for the runtime");
            tasks.spawn(serve_connections(tcp, Arc::clone(&name)));
            tasks.spawn(serve_datagrams(udp, Arc::clone(&name)));
        }
        Self { tasks }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        runtime().block_on(self.tasks.shutdown());
    }
}

fn listen(endpoint: SocketAddr) -> io::Result<(TcpListener, UdpSocket)> {
    let (tcp, udp) = (bind(endpoint, Type::STREAM)?, bind(endpoint, Type::DGRAM)?);
    tcp.listen(i32::MAX)?;
    Ok((tcp.into(), udp.into()))
}

/// Opens a non-blocking socket at an address that no interface needs to have yet, such as a VIP on a director.
pub(crate) fn bind(endpoint: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(endpoint), kind.nonblocking(), None)?;
    socket.set_reuse_address(kind == Type::STREAM)?;
    // Linux applies this option to both families.
    socket.set_freebind_v4(true)?;
    socket.bind(&endpoint.into())?;
    Ok(socket)
}

async fn serve_connections(listener: net::TcpListener, name: Arc<str>) {
    // Dropping the set closes all connections.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => if let Ok((stream, _)) = accepted {
                connections.spawn(serve_connection(stream, Arc::clone(&name)));
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Sends one answer for each read. Clients wait for the answer before they send the next request.
pub(crate) async fn serve_connection(mut stream: impl AsyncRead + AsyncWrite + Unpin, name: Arc<str>) {
    let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{name}", name.len());
    let mut request = [0; 2048];
    while let Ok(1..) = stream.read(&mut request).await {
        if stream.write_all(answer.as_bytes()).await.is_err() {
            return;
        }
    }
}

async fn serve_datagrams(socket: net::UdpSocket, name: Arc<str>) {
    let mut datagram = [0; 64];
    loop {
        // Errors of earlier datagrams, such as ICMP messages, are ignored.
        if let Ok((_, from)) = socket.recv_from(&mut datagram).await {
            let _ = socket.send_to(name.as_bytes(), from).await;
        }
    }
}
