//! A small server that answers with its node's name, over HTTP and UDP. It starts faster than nginx.

use std::{io, net::SocketAddr, sync::Arc};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net,
    task::JoinSet,
    time::sleep,
};

use crate::network::Node;
use crate::protocol::{self, BLOCK, BLOCK_INTERVAL, DOWNLOAD, FILLER, LARGE_PING, PING};
use crate::runtime;

/// Answers until dropped. Dropping it resets its connections.
pub struct Responder {
    tasks: JoinSet<()>,
}

impl Responder {
    /// Listens at each endpoint, `ADDRESS:PORT`, over TCP and UDP. A UDP server needs the VIP itself: with a wildcard
    /// address, it would answer from the node's own address.
    pub fn start<S: AsRef<str>>(node: &Node, endpoints: impl IntoIterator<Item = S>) -> Self {
        let endpoints: Vec<S> = endpoints.into_iter().collect();
        let mut responder = Self::for_streams(Protocol::TCP, node, &endpoints);
        let _runtime = runtime().enter();
        for endpoint in endpoints {
            let socket = bind(node, endpoint.as_ref(), Type::DGRAM, Protocol::UDP);
            let socket = net::UdpSocket::from_std(socket.into()).expect("a socket for the runtime");
            responder.tasks.spawn(serve_datagrams(socket, node.name().into()));
        }
        responder
    }

    /// Listens only over TCP, or only over SCTP.
    pub fn for_streams<S: AsRef<str>>(
        protocol: Protocol,
        node: &Node,
        endpoints: impl IntoIterator<Item = S>,
    ) -> Self {
        let mut tasks = JoinSet::new();
        let _runtime = runtime().enter();
        for endpoint in endpoints {
            let socket = bind(node, endpoint.as_ref(), Type::STREAM, protocol);
            socket.listen(i32::MAX).expect("no other listener");
            let listener = net::TcpListener::from_std(socket.into()).expect("a listener for the runtime");
            tasks.spawn(serve_connections(listener, node.name().into()));
        }
        Self { tasks }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        runtime().block_on(self.tasks.shutdown());
    }
}

/// Opens a non-blocking socket at an address that no interface needs to have yet, such as a VIP on a director.
fn bind(node: &Node, endpoint: &str, kind: Type, protocol: Protocol) -> Socket {
    let endpoint: SocketAddr = endpoint.parse().expect("an endpoint");
    let socket = node.enter(|| {
        let socket = Socket::new(Domain::for_address(endpoint), kind.nonblocking(), Some(protocol))?;
        socket.set_reuse_address(kind == Type::STREAM)?;
        // Linux applies this option to both families.
        socket.set_freebind_v4(true)?;
        socket.bind(&endpoint.into())?;
        io::Result::Ok(socket)
    });
    socket.unwrap_or_else(|error| panic!("{endpoint}: {error}"))
}

async fn serve_connections(listener: net::TcpListener, name: Arc<str>) {
    // Dropping the set closes all connections.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => if let Ok((stream, _)) = accepted {
                connections.spawn(serve_with_transfers(stream, Arc::clone(&name)));
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Sends one answer for each read. Clients wait for the answer before they send the next request.
pub async fn serve_connection(mut stream: impl AsyncRead + AsyncWrite + Unpin, name: Arc<str>) {
    let answer = protocol::answer(&name);
    let mut request = [0; 2048];
    while let Ok(1..) = stream.read(&mut request).await {
        if stream.write_all(answer.as_bytes()).await.is_err() {
            return;
        }
    }
}

/// Answers like [`serve_connection`], and also serves the transfers of [`protocol`].
async fn serve_with_transfers(mut stream: net::TcpStream, name: Arc<str>) -> io::Result<()> {
    let answer = protocol::answer(&name);
    let mut buffer = [0; 2048];
    let mut is_download = false;
    loop {
        let length = tokio::select! {
            length = protocol::read(&stream, &mut buffer) => length?,
            () = sleep(BLOCK_INTERVAL), if is_download => {
                stream.write_all(&BLOCK).await?;
                continue;
            }
        };
        match buffer[..length] {
            [] => return Ok(()),
            [DOWNLOAD] => is_download = true,
            [DOWNLOAD, PING] => {
                is_download = true;
                stream.write_all(answer.as_bytes()).await?;
            }
            [LARGE_PING] => {
                stream.write_all(&vec![FILLER; 1 << 16]).await?;
                stream.write_all(answer.as_bytes()).await?;
            }
            [.., FILLER] => stream.write_all(&[FILLER]).await?,
            _ => stream.write_all(answer.as_bytes()).await?,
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
