//! Limits the requests to a netfilter module that the kernel may lack.
//!
//! Each request to a missing module waits while the kernel runs `modprobe` (`nfnetlink_rcv_msg` in `net/netfilter/nfnetlink.c`).

use std::io;
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use nix::libc::{EINVAL, EPROTONOSUPPORT};
use support::threads;

use super::netlink;

/// How often the kernel may try to load a missing module. A module that the operator loads is used at once.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// A module without which lvsd still works.
pub(super) struct OptionalModule {
    name: &'static str,
    state: Mutex<State>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Unknown,
    Present,
    Missing { retry_at: Instant },
}

impl OptionalModule {
    pub(super) const fn new(name: &'static str) -> Self {
        Self { name, state: Mutex::new(State::Unknown) }
    }

    /// Whether the module has answered a request.
    pub(super) fn is_present(&self) -> bool {
        *threads::lock(&self.state) == State::Present
    }

    /// Runs `request`, unless a recent request has found the module missing. The module itself must never answer `request` with `EINVAL`.
    pub(super) fn request<T>(&self, now: Instant, request: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let is_paused = matches!(*threads::lock(&self.state), State::Missing { retry_at } if now < retry_at);
        if is_paused && !Path::new("/sys/module").join(self.name).exists() {
            return Err(self.missing_error());
        }
        match request() {
            Ok(answer) => {
                *threads::lock(&self.state) = State::Present;
                Ok(answer)
            }
            Err(error) if is_missing(&error) => {
                *threads::lock(&self.state) = State::Missing { retry_at: now + RETRY_INTERVAL };
                Err(self.missing_error())
            }
            Err(error) => Err(error),
        }
    }

    fn missing_error(&self) -> io::Error {
        let text = format!("the kernel lacks a module; load it with `modprobe {}`", self.name);
        io::Error::new(io::ErrorKind::Unsupported, text)
    }
}

/// The kernel answers a request with `EINVAL` without its subsystem, and with `EPROTONOSUPPORT` without nfnetlink itself.
pub(super) fn is_missing(error: &io::Error) -> bool {
    netlink::is(error, &[EINVAL, EPROTONOSUPPORT])
}

#[cfg(test)]
mod tests {
    use nix::libc::EBUSY;

    use super::*;

    #[test]
    fn only_a_missing_module_pauses_the_requests() {
        for (errno, pauses) in [(EINVAL, true), (EPROTONOSUPPORT, true), (EBUSY, false)] {
            let module = OptionalModule::new("absent");
            let start = Instant::now();
            let error = module.request::<()>(start, || Err(io::Error::from_raw_os_error(errno))).unwrap_err();
            assert_eq!(error.to_string().contains("`modprobe absent`"), pauses, "{error}");
            assert!(!module.is_present());
            let early = module.request(start + RETRY_INTERVAL / 2, || Ok(()));
            assert_eq!(early.is_err(), pauses, "errno {errno}");
            assert!(module.request(start + RETRY_INTERVAL, || Ok(())).is_ok());
            assert!(module.is_present());
        }
    }
}
