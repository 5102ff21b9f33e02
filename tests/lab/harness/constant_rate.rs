//! A client that opens new connections at a constant rate.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

use super::background::BackgroundThread;
use super::network::Node;

/// Long enough for TCP to retransmit several times.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct ConstantRateClient(BackgroundThread<Results>);

#[derive(Debug, Default)]
pub(crate) struct Results {
    pub(crate) answered: usize,
    /// How often each error happened.
    pub(crate) failures: BTreeMap<String, usize>,
}

impl ConstantRateClient {
    /// Starts a client that sends a request over this many new connections in each second.
    pub(crate) fn start(client: &Node, server: &str, per_second: u32) -> Self {
        let (client, server) = (client.clone(), server.parse().expect("an address"));
        Self(BackgroundThread::start(move |stopped| client.enter(|| run(server, per_second, stopped))))
    }

    /// Waits for the last answers.
    pub(crate) fn stop(self) -> Results {
        self.0.stop()
    }
}

fn run(server: SocketAddr, per_second: u32, stopped: &AtomicBool) -> Results {
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let mut requests = JoinSet::new();
        let mut ticks = interval(Duration::from_secs(1) / per_second);
        while !stopped.load(Ordering::Relaxed) {
            ticks.tick().await;
            requests.spawn(request(server));
        }
        let mut results = Results::default();
        for result in requests.join_all().await {
            match result {
                Ok(()) => results.answered += 1,
                Err(error) => *results.failures.entry(error.to_string()).or_default() += 1,
            }
        }
        results
    })
}

async fn request(server: SocketAddr) -> io::Result<()> {
    timeout(TIMEOUT, async {
        let mut stream = TcpStream::connect(server).await?;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: lab\r\n\r\n").await?;
        match stream.read(&mut [0; 256]).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    })
    .await?
}
