//! Limits the requests to a netfilter module that the kernel may lack.
//!
//! Each request to a missing module waits while the kernel runs `modprobe` (`nfnetlink_rcv_msg` in `net/netfilter/nfnetlink.c`).

use std::io;
use std::time::{Duration, Instant};

use nix::libc::{EINVAL, EPROTONOSUPPORT};

use super::netlink;

/// A module that the operator loads later is used after at most this time.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// A module without which lvsd still works.
#[derive(Default)]
pub(crate) struct OptionalModule {
    retry_at: Option<Instant>,
}

impl OptionalModule {
    /// Runs `request`, unless a recent request has found the module missing.
    pub(crate) fn request<T>(
        &mut self,
        now: Instant,
        request: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        if self.retry_at.is_some_and(|retry_at| now < retry_at) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let result = request();
        // The kernel answers `EINVAL` without the subsystem, and `EPROTONOSUPPORT` without nfnetlink itself.
        if result.as_ref().is_err_and(|error| netlink::is(error, &[EINVAL, EPROTONOSUPPORT])) {
            self.retry_at = Some(now + RETRY_INTERVAL);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use nix::libc::EBUSY;

    use super::*;

    #[test]
    fn only_a_missing_module_pauses_the_requests() {
        for (errno, pauses) in [(EINVAL, true), (EPROTONOSUPPORT, true), (EBUSY, false)] {
            let mut module = OptionalModule::default();
            let start = Instant::now();
            let error = module.request::<()>(start, || Err(io::Error::from_raw_os_error(errno))).unwrap_err();
            assert_eq!(error.raw_os_error(), Some(errno));
            assert_eq!(
                module.request(start + RETRY_INTERVAL / 2, || Ok(())).is_err(),
                pauses,
                "errno {errno}"
            );
            assert!(module.request(start + RETRY_INTERVAL, || Ok(())).is_ok());
        }
    }
}
