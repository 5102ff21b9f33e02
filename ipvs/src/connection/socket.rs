//! A generic netlink socket that detects lost answers.

use std::fmt;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use neli::consts::socket::{Msg, NlFamily};
use neli::socket::NlSocket;
use neli::utils::Groups;
use nix::errno::Errno;
use nix::sys::socket::{setsockopt, sockopt};
use nix::sys::time::TimeVal;

/// The size of the read buffer in bytes: twice the largest datagram of a netlink dump.
const BUFFER: usize = 64 * 1024;

/// The size of the socket's receive buffer in bytes, enough for the answers to many batches.
const RECEIVE_BUFFER: usize = 1024 * 1024;

/// The receive timeout. The kernel answers before `send` returns, so a timeout means that an answer was lost.
const TIMEOUT: TimeVal = TimeVal::new(2, 0);

pub(super) struct Socket {
    inner: NlSocket,
    port: u32,
    buffer: Box<[u8]>,
}

impl Socket {
    pub(super) fn open() -> io::Result<Self> {
        // neli sets `SOCK_CLOEXEC`, and the kernel chooses the port ID.
        let inner = NlSocket::connect(NlFamily::Generic, None, Groups::empty())?;
        let socket = Self { port: inner.pid()?, inner, buffer: vec![0; BUFFER].into() };
        setsockopt(&socket, sockopt::ReceiveTimeout, &TIMEOUT)?;
        // SO_RCVBUFFORCE needs CAP_NET_ADMIN, as every IPVS request does. The first request reports a missing capability.
        let _ = setsockopt(&socket, sockopt::RcvBufForce, &RECEIVE_BUFFER);
        Ok(socket)
    }

    /// The netlink port ID of the socket.
    pub(super) fn port(&self) -> u32 {
        self.port
    }

    pub(super) fn send(&self, bytes: &[u8]) -> io::Result<()> {
        loop {
            match self.inner.send(bytes, Msg::empty()) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result.map(drop),
            }
        }
    }

    /// Receives the next datagram. `None` after a receive buffer overrun, a timeout or truncation.
    pub(super) fn receive(&mut self) -> io::Result<Option<&[u8]>> {
        let length = loop {
            match self.read(Msg::empty()) {
                Ok(length) => break length,
                Err(Errno::EINTR) => {}
                Err(Errno::ENOBUFS | Errno::EAGAIN) => return Ok(None),
                Err(errno) => return Err(errno.into()),
            }
        };
        // With MSG_TRUNC, the length of a truncated datagram exceeds the buffer, which yields `None`.
        Ok(self.buffer.get(..length))
    }

    /// Discards all datagrams queued on the netlink socket. After an overrun, the kernel drops answers until the socket is empty.
    pub(super) fn drain(&mut self) {
        while matches!(self.read(Msg::DONTWAIT), Ok(_) | Err(Errno::EINTR | Errno::ENOBUFS)) {}
    }

    /// Reads a netlink datagram and returns its full length, even if it was truncated.
    fn read(&mut self, flags: Msg) -> Result<usize, Errno> {
        match self.inner.recv(&mut *self.buffer, flags | Msg::TRUNC) {
            Ok((length, _)) => Ok(length),
            Err(error) => Err(Errno::try_from(error).unwrap_or(Errno::EIO)),
        }
    }
}

impl AsFd for Socket {
    #[expect(unsafe_code, reason = "`NlSocket` does not implement `AsFd`")]
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: `NlSocket` owns the descriptor and closes it only on drop, which the borrow of `self` prevents.
        unsafe { BorrowedFd::borrow_raw(self.inner.as_raw_fd()) }
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socket").field("port", &self.port).finish_non_exhaustive()
    }
}
