//! Passes on the connections of machines that are not members. Such a connection begins with the magic of its [`Purpose`].

use std::collections::BTreeMap;
use std::net::{self, IpAddr};
use std::{fmt, io};

use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use super::stream::CONNECT_TIMEOUT;

/// How many connections may wait for the handler of one purpose. Further ones are closed.
const MAX_WAITING: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// `lvsd cluster join`.
    Join,
    /// A node asks whether it is still a member.
    Inquiry,
}

impl Purpose {
    /// The first bytes of the connection. The caller must send them in one write.
    #[must_use]
    pub(crate) const fn magic(self) -> [u8; 8] {
        match self {
            Self::Join => *b"lvsdjoin",
            Self::Inquiry => *b"lvsdwho?",
        }
    }
}

/// The connections with one purpose. Their magic has been read. They outlast new settings, so the handler must limit their number and time.
pub struct Strangers(mpsc::Receiver<net::TcpStream>);

impl Strangers {
    /// Waits for the next connection, and moves it to the runtime of the calling thread.
    pub async fn recv(&mut self) -> Option<TcpStream> {
        loop {
            if let Ok(stream) = TcpStream::from_std(self.0.recv().await?) {
                return Some(stream);
            }
        }
    }
}

struct Handler {
    admits: Box<dyn Fn(IpAddr) -> bool + Send + Sync>,
    queue: mpsc::Sender<net::TcpStream>,
}

impl fmt::Debug for Handler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handler").finish_non_exhaustive()
    }
}

/// Clones share their state.
#[derive(Clone, Debug, Default)]
pub(super) struct Handlers(watch::Sender<BTreeMap<Purpose, Handler>>);

impl Handlers {
    pub(super) fn register(
        &self,
        purpose: Purpose,
        admits: Box<dyn Fn(IpAddr) -> bool + Send + Sync>,
    ) -> Strangers {
        let (queue, streams) = mpsc::channel(MAX_WAITING);
        self.0.send_modify(|handlers| {
            handlers.insert(purpose, Handler { admits, queue });
        });
        Strangers(streams)
    }

    pub(super) fn admit(&self, from: IpAddr) -> bool {
        self.0.borrow().values().any(|handler| (handler.admits)(from))
    }

    /// Takes a connection that begins with a magic. Returns any other connection unread.
    pub(super) async fn dispatch(&self, mut stream: TcpStream) -> io::Result<Option<TcpStream>> {
        let from = stream.peer_addr()?.ip();
        let mut magic = [0; 8];
        timeout(CONNECT_TIMEOUT, stream.peek(&mut magic)).await??;
        let Some(purpose) =
            [Purpose::Join, Purpose::Inquiry].into_iter().find(|purpose| purpose.magic() == magic)
        else {
            return Ok(Some(stream));
        };
        stream.read_exact(&mut magic).await?;
        if let Some(handler) = self.0.borrow().get(&purpose)
            && (handler.admits)(from)
        {
            let _ = handler.queue.try_send(stream.into_std()?);
        }
        Ok(None)
    }
}
