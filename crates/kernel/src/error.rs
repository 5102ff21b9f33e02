//! The error of all operations on the kernel.

use std::error::Error;
use std::{io, iter};

use support::format::error_text;

/// The kernel cannot be read, or has refused a change. Errors can be compared, so that a lasting error is reported once.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct KernelError {
    text: String,
    /// The errno of the failed system call or netlink request. `None` if lvsd itself has detected the fault.
    pub errno: Option<i32>,
}

impl KernelError {
    pub(crate) fn new(error: impl Error + 'static) -> Self {
        let errno = iter::successors(Some(&error as &dyn Error), |&cause| cause.source()).find_map(|cause| {
            let of_ipvs = cause.downcast_ref().map(ipvs::Refusal::errno);
            of_ipvs.or_else(|| cause.downcast_ref::<io::Error>()?.raw_os_error())
        });
        Self { text: error_text(&error), errno }
    }

    pub(crate) fn other(text: impl Into<String>) -> Self {
        Self { text: text.into(), errno: None }
    }

    /// Returns a conversion for `map_err` that names the failed action before the error.
    pub(crate) fn during<E: Error + 'static>(action: &str) -> impl Fn(E) -> Self + Copy {
        move |error| Self { text: format!("cannot {action}: {}", error_text(&error)), ..Self::new(error) }
    }
}

#[cfg(test)]
mod tests {
    use nix::libc::{EPERM, ESRCH};

    use super::*;

    #[test]
    fn the_errno_is_kept() {
        let socket = ipvs::Error::Socket { attempt: "send", source: io::Error::from_raw_os_error(EPERM) };
        let error = KernelError::during("list")(socket);
        assert_eq!(error.to_string(), "cannot list: cannot send: Operation not permitted (os error 1)");
        assert_eq!(error.errno, Some(EPERM));
        assert_eq!(KernelError::new(ipvs::Refusal::NoService).errno, Some(ESRCH));
        assert_eq!(KernelError::new(ipvs::Error::Overrun).errno, None);
    }
}
