//! Lets the thread that looks for changes sleep until there may be one.

use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};

/// An epoll set of file descriptors that become readable when the kernel's network state changes. Clones share the set.
#[derive(Clone, Debug)]
pub struct Wakeups(Arc<Epoll>);

impl Wakeups {
    pub(super) fn new() -> nix::Result<Self> {
        Ok(Self(Arc::new(Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?)))
    }

    /// Adds a file descriptor to the epoll set, where it stays until it is closed.
    pub(super) fn add(&self, fd: impl AsFd) {
        if let Err(error) = self.0.add(fd, EpollEvent::new(EpollFlags::EPOLLIN, 0))
            && error != nix::Error::EEXIST
        {
            tracing::warn!(%error, "changes by other programs are noticed later");
        }
    }

    /// Waits until a file descriptor is readable. Returns `false` on timeout.
    pub(super) fn wait(&self, time: Duration) -> bool {
        self.0.wait(&mut [EpollEvent::empty()], EpollTimeout::try_from(time).unwrap_or(EpollTimeout::MAX))
            != Ok(0)
    }
}
