//! What the cluster thread needs of the operating system: a clock, a timer, polling, wake-ups and real-time scheduling.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use failover::BootTime;
use nix::errno::Errno;
use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout};
use nix::sys::eventfd::{EfdFlags, EventFd};
use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use support::heap;

use super::memory_lock::lock_memory;

/// The lowest of the 99 real-time priorities: above all ordinary threads, below the kernel's own real-time threads.
const PRIORITY: u8 = 1;

/// The time by `CLOCK_BOOTTIME`, which includes suspend and cannot be set.
#[must_use]
pub fn now() -> BootTime {
    BootTime::now()
}

/// A timerfd that becomes readable at a given [`BootTime`].
pub(super) struct Timer {
    timer: TimerFd,
    at: Option<BootTime>,
}

impl Timer {
    pub(super) fn new() -> nix::Result<Self> {
        let flags = TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC;
        let timer = TimerFd::new(ClockId::CLOCK_BOOTTIME, flags)?;
        Ok(Self { timer, at: None })
    }

    pub(super) fn set(&mut self, at: BootTime) -> nix::Result<()> {
        if self.at == Some(at) {
            return Ok(());
        }
        // An expiry time of zero would disarm the timerfd.
        let time = TimeSpec::from_duration(at.since_origin().max(Duration::from_nanos(1)));
        self.timer.set(Expiration::OneShot(time), TimerSetTimeFlags::TFD_TIMER_ABSTIME)?;
        self.at = Some(at);
        Ok(())
    }
}

impl AsFd for Timer {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.timer.as_fd()
    }
}

/// Wakes the cluster thread from [`poll`]. All clones wake the same thread.
#[derive(Clone, Debug)]
pub(crate) struct Waker(Arc<EventFd>);

impl Waker {
    pub(super) fn new() -> nix::Result<Self> {
        let flags = EfdFlags::EFD_NONBLOCK | EfdFlags::EFD_CLOEXEC;
        Ok(Self(Arc::new(EventFd::from_flags(flags)?)))
    }

    pub(super) fn wake(&self) {
        // The write fails only if the eventfd's counter is full, and then the thread wakes anyway.
        let _ = self.0.write(1);
    }

    /// Clears the eventfd. The thread must read its queues after this, or it can miss a wake-up.
    pub(super) fn reset(&self) {
        let _ = self.0.read();
    }
}

impl AsFd for Waker {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Waits until at least one file descriptor is readable. Returns the readiness of each descriptor.
pub(super) fn poll(fds: &[&dyn AsFd]) -> io::Result<Vec<bool>> {
    let mut fds: Vec<PollFd<'_>> = fds.iter().map(|fd| PollFd::new(fd.as_fd(), PollFlags::POLLIN)).collect();
    match nix::poll::poll(&mut fds, PollTimeout::NONE) {
        // A descriptor with an error counts as readable: the next read returns the error.
        Ok(_) | Err(Errno::EINTR) => Ok(fds.iter().map(|fd| fd.any() != Some(false)).collect()),
        Err(errno) => Err(errno.into()),
    }
}

/// Gives the calling thread a real-time priority, and locks the memory of the process, so that neither other
/// threads nor swapping delay heartbeats. Returns a description of each step that is not permitted.
pub(super) fn use_realtime() -> Vec<String> {
    let mut denied = Vec::new();
    // The thread that reads the program would inherit the priority.
    let locked = lock_memory();
    if let Err(error) = raise_priority() {
        denied.push(format!(
            "lvsd has no real-time priority for heartbeats, so they can be late; give it CAP_SYS_NICE \
             ({error})"
        ));
    }
    if let Err(error) = locked {
        denied.push(format!(
            "lvsd's memory can be swapped out, so a takeover may wait for the disk; give it CAP_IPC_LOCK \
             ({error})"
        ));
    }
    denied
}

/// Gives the calling thread a real-time priority.
#[expect(unsafe_code, reason = "nix has no function for this")]
pub(super) fn raise_priority() -> Result<(), String> {
    // SAFETY: `sched_param` has only integers, of which musl has more than glibc. The thread and the parameters outlive the call.
    let errno = unsafe {
        let mut parameters: libc::sched_param = std::mem::zeroed();
        parameters.sched_priority = PRIORITY.into();
        libc::pthread_setschedparam(libc::pthread_self(), libc::SCHED_RR, &raw const parameters)
    };
    if errno != 0 {
        return Err(Errno::from_raw(errno).to_string());
    }
    heap::allocate_first();
    Ok(())
}
