//! Reads several datagrams with one system call.

use std::io::{self, IoSliceMut};
use std::os::fd::AsRawFd;

use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, MultiHeaders, recvmmsg};

/// The maximum datagram size in bytes. Neither nodes nor the kernel's sync daemon send longer ones, which would be truncated.
const MAX_DATAGRAM: usize = 2048;
/// The number of datagrams to read from a socket at once.
pub(super) const BATCH: usize = 16;

/// The buffers for a batch of datagrams.
#[derive(Debug)]
pub(super) struct Batch([Vec<u8>; BATCH]);

impl Batch {
    pub(super) fn new() -> Self {
        Self(std::array::from_fn(|_| vec![0; MAX_DATAGRAM]))
    }

    /// Passes a batch of datagrams to `handle`, without blocking. Returns whether more may be waiting.
    pub(super) fn receive(
        &mut self,
        socket: &impl AsRawFd,
        mut handle: impl FnMut(&[u8]),
    ) -> io::Result<bool> {
        // The headers cannot be kept, because they are not `Send`.
        let mut headers = MultiHeaders::<()>::preallocate(BATCH, None);
        let mut slices = self.0.each_mut().map(|buffer| [IoSliceMut::new(buffer)]);
        match recvmmsg(socket.as_raw_fd(), &mut headers, &mut slices, MsgFlags::MSG_DONTWAIT, None) {
            Ok(datagrams) => {
                let mut count = 0;
                for datagram in datagrams {
                    handle(datagram.iovs().next().unwrap_or_default());
                    count += 1;
                }
                Ok(count == BATCH)
            }
            Err(Errno::EAGAIN) => Ok(false),
            Err(errno) => Err(errno.into()),
        }
    }
}
