//! Who has opened a connection, according to the kernel.

use tokio::net::{TcpStream, UnixStream};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    /// A process with uid 0 on the control socket (`SO_PEERCRED`).
    Root,
    Other,
}

pub(super) trait Connection {
    fn caller(&self) -> Caller;
}

impl Connection for UnixStream {
    fn caller(&self) -> Caller {
        if self.peer_cred().is_ok_and(|peer| peer.uid() == 0) { Caller::Root } else { Caller::Other }
    }
}

impl Connection for TcpStream {
    fn caller(&self) -> Caller {
        Caller::Other
    }
}
