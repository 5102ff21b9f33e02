//! Recognises the errors that mean that this machine lacks sockets, ports, processes or memory. Such an error says nothing about a
//! realserver.

use std::io::{Error, ErrorKind};

use nix::errno::Errno;

/// The kind that all errors from a lack of resources get. The standard library has no kinds for most of their numbers.
pub(crate) const SHORTAGE: ErrorKind = ErrorKind::QuotaExceeded;

/// The kind of an error, which is [`SHORTAGE`] for any lack of resources.
pub(crate) fn kind(error: &Error) -> ErrorKind {
    use Errno::{EADDRINUSE, EAGAIN, EMFILE, ENFILE, ENOBUFS, ENOMEM};
    match error.raw_os_error().map(Errno::from_raw) {
        // `EAGAIN` comes from `fork` at the limit of tasks, and from `connect` if no UDP port is free.
        Some(EADDRINUSE | EAGAIN | EMFILE | ENFILE | ENOBUFS | ENOMEM) => SHORTAGE,
        _ => error.kind(),
    }
}
