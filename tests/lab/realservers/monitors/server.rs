//! A server whose behaviour can change at any time.

use std::{
    io,
    net::{Ipv6Addr, TcpListener, UdpSocket},
    sync::{Arc, Mutex},
    time::Duration,
};

use harness::network::Node;
use harness::responder::serve_connection;
use harness::runtime;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{self, TcpStream},
    task::JoinSet,
    time::sleep,
};
use tokio_rustls::TlsAcceptor;

/// How a server handles connections and datagrams.
#[derive(Clone)]
pub(crate) enum Behaviour {
    /// Answers HTTP requests with the node's name.
    Answer,
    /// The same over TLS.
    AnswerTls(TlsAcceptor),
    /// Reads a request, sends this and closes the connection.
    Send(&'static [u8]),
    /// Reads a request and sends the result of this function.
    Reply(fn(&[u8]) -> Vec<u8>),
    /// Sends an SMTP greeting and accepts all commands.
    Smtp(&'static [u8]),
    /// Reads a request, sends this and keeps the connection open.
    Stall(&'static [u8]),
    /// Sends a valid answer at one byte per second.
    SlowAnswer,
    /// Sends a body of 100 MB.
    LargeAnswer,
    /// Reads a request and resets the connection.
    Reset,
    /// Reads requests and never answers.
    Hang,
}

/// Serves a port over TCP and UDP, IPv4 and IPv6, until dropped.
pub(crate) struct Server {
    behaviour: Arc<Mutex<Behaviour>>,
    tasks: JoinSet<()>,
}

impl Server {
    pub(crate) fn start(node: &Node, port: u16, behaviour: Behaviour) -> Self {
        let _runtime = runtime().enter();
        let sockets = node.enter(|| listen(port));
        let (listener, socket) =
            sockets.unwrap_or_else(|error| panic!("port {port} of {}: {error}", node.name()));
        let listener = net::TcpListener::from_std(listener).expect("a listener for the runtime");
        let socket = net::UdpSocket::from_std(socket).expect("a socket for the runtime");
        let behaviour = Arc::new(Mutex::new(behaviour));
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(listener, Arc::clone(&behaviour), node.name().into()));
        tasks.spawn(serve_datagrams(socket, Arc::clone(&behaviour), node.name().into()));
        Self { behaviour, tasks }
    }

    /// Changes the behaviour for new connections and datagrams.
    pub(crate) fn set_behaviour(&self, behaviour: Behaviour) {
        *self.behaviour.lock().expect("the lock is not poisoned") = behaviour;
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        runtime().block_on(self.tasks.shutdown());
    }
}

fn listen(port: u16) -> io::Result<(TcpListener, UdpSocket)> {
    let any = (Ipv6Addr::UNSPECIFIED, port);
    let (listener, socket) = (TcpListener::bind(any)?, UdpSocket::bind(any)?);
    listener.set_nonblocking(true)?;
    socket.set_nonblocking(true)?;
    Ok((listener, socket))
}

async fn serve(listener: net::TcpListener, behaviour: Arc<Mutex<Behaviour>>, name: Arc<str>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => if let Ok((stream, _)) = accepted {
                let behaviour = behaviour.lock().expect("the lock is not poisoned").clone();
                let name = Arc::clone(&name);
                connections.spawn(async move {
                    // Clients may disconnect early.
                    let _ = handle(stream, behaviour, name).await;
                });
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn handle(mut stream: TcpStream, behaviour: Behaviour, name: Arc<str>) -> io::Result<()> {
    let mut request = [0; 2048];
    match behaviour {
        Behaviour::Answer => serve_connection(stream, name).await,
        Behaviour::AnswerTls(acceptor) => serve_connection(acceptor.accept(stream).await?, name).await,
        Behaviour::Send(answer) => {
            let _ = stream.read(&mut request).await?;
            stream.write_all(answer).await?;
        }
        Behaviour::Stall(beginning) => {
            let _ = stream.read(&mut request).await?;
            stream.write_all(beginning).await?;
            while stream.read(&mut request).await? > 0 {}
        }
        Behaviour::Reply(reply) => {
            let length = stream.read(&mut request).await?;
            stream.write_all(&reply(&request[..length])).await?;
        }
        Behaviour::Smtp(greeting) => {
            stream.write_all(greeting).await?;
            while stream.read(&mut request).await? > 0 {
                stream.write_all(b"250 yes\r\n").await?;
            }
        }
        Behaviour::SlowAnswer => {
            let _ = stream.read(&mut request).await?;
            for byte in b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n" {
                stream.write_all(&[*byte]).await?;
                sleep(Duration::from_secs(1)).await;
            }
        }
        Behaviour::LargeAnswer => {
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 100000000\r\n\r\n").await?;
            for _ in 0..10_000 {
                stream.write_all(&[b' '; 10_000]).await?;
            }
        }
        Behaviour::Reset => {
            let _ = stream.read(&mut request).await?;
            stream.set_zero_linger()?;
        }
        Behaviour::Hang => while stream.read(&mut request).await? > 0 {},
    }
    Ok(())
}

async fn serve_datagrams(socket: net::UdpSocket, behaviour: Arc<Mutex<Behaviour>>, name: Arc<str>) {
    let mut datagram = [0; 2048];
    loop {
        let Ok((length, from)) = socket.recv_from(&mut datagram).await else { continue };
        let answer = match *behaviour.lock().expect("the lock is not poisoned") {
            Behaviour::Answer => name.as_bytes().to_owned(),
            Behaviour::Send(answer) => answer.to_owned(),
            Behaviour::Reply(reply) => reply(&datagram[..length]),
            _ => continue,
        };
        // Errors of earlier datagrams are ignored.
        let _ = socket.send_to(&answer, from).await;
    }
}
