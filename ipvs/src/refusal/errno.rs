//! Translates the errno of a failed request into a `Refusal`. The meaning of an errno depends on the request.

use nix::libc::{EAFNOSUPPORT, EEXIST, EINVAL, ENODEV, ENOENT, ENOMEM, EPERM, ERANGE, ESRCH};

use super::Refusal;
use crate::Op;
use crate::wire::Request;

impl Refusal {
    /// The errno with which the kernel has refused the request. `ERANGE` counts as `EINVAL`.
    #[must_use]
    pub const fn errno(&self) -> i32 {
        match self {
            Self::Permission => EPERM,
            Self::NoMemory => ENOMEM,
            Self::NoFamily => EAFNOSUPPORT,
            Self::ServiceExists | Self::DestinationExists | Self::DaemonRuns => EEXIST,
            Self::NoDaemon | Self::NoService => ESRCH,
            Self::NoEngine { .. } | Self::NoScheduler(_) | Self::NoDestination => ENOENT,
            Self::NoInterface(_) => ENODEV,
            Self::Invalid(_) => EINVAL,
            Self::Other(errno) => *errno,
        }
    }

    #[must_use]
    pub fn new(request: &Request<'_>, errno: i32) -> Self {
        match (errno, request) {
            (EPERM, _) => Self::Permission,
            (ENOMEM, _) => Self::NoMemory,
            (EAFNOSUPPORT, _) => Self::NoFamily,
            (EEXIST, Request::Change(Op::AddService(..))) => Self::ServiceExists,
            (EEXIST, Request::Change(Op::AddDestination { .. })) => Self::DestinationExists,
            (EEXIST, Request::StartDaemon(_)) => Self::DaemonRuns,
            (ESRCH, Request::StopDaemon(_)) => Self::NoDaemon,
            (
                ESRCH,
                Request::Change(_) | Request::Service(_) | Request::Destinations(_) | Request::Zero(_),
            ) => Self::NoService,
            (ENOENT, Request::Change(Op::AddService(_, service) | Op::EditService(_, service))) => {
                let scheduler = service.scheduler.clone();
                match service.persistence.as_ref().and_then(|persistence| persistence.engine.clone()) {
                    Some(engine) => Self::NoEngine { engine, scheduler },
                    None => Self::NoScheduler(scheduler),
                }
            }
            (ENOENT, Request::Change(Op::EditDestination { .. } | Op::DeleteDestination { .. })) => {
                Self::NoDestination
            }
            (ENODEV, Request::StartDaemon(daemon)) => Self::NoInterface(daemon.interface.clone()),
            (EINVAL | ERANGE, request) => Self::Invalid(hint(request)),
            (errno, _) => Self::Other(errno),
        }
    }
}

/// The likely reason why the kernel refused an IPVS request with `EINVAL` or `ERANGE`.
fn hint(request: &Request<'_>) -> &'static str {
    const UNKNOWN: &str = "the kernel considers it invalid";
    match request {
        Request::Change(op) => op.invalid_reason().unwrap_or_else(|| match op {
            Op::AddDestination { service, endpoint, .. } if service.family() != endpoint.family() => {
                "a destination of another address family than its service excludes the synchronisation daemon"
            }
            Op::AddDestination { .. } => {
                "the destination's address is link-local, or loopback was never up in this network namespace"
            }
            _ => UNKNOWN,
        }),
        Request::StartDaemon(_) => {
            "the synchronisation daemon excludes destinations of another address family than their service, \
             and its interface needs an address of the multicast group's family"
        }
        Request::SetTimeouts(_) => "a timeout is too long for the kernel",
        _ => UNKNOWN,
    }
}
