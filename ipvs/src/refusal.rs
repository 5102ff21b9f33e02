//! Why the kernel refuses an IPVS request.

#[cfg(feature = "io")]
mod errno;
#[cfg(test)]
mod tests;

use crate::{EngineName, Interface, Scheduler};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the service already exists")]
    ServiceExists,
    #[error("there is no such service")]
    NoService,
    #[error("the destination already exists")]
    DestinationExists,
    #[error("the service has no such destination")]
    NoDestination,
    #[error("the kernel has no scheduler {0} (module ip_vs_{0})")]
    NoScheduler(Scheduler),
    /// The persistence engine or the scheduler is missing: the kernel returns ENOENT in both cases.
    #[error(
        "the kernel has no persistence engine {engine} (module ip_vs_pe_{engine}) \
         or no scheduler {scheduler} (module ip_vs_{scheduler})"
    )]
    NoEngine { engine: EngineName, scheduler: Scheduler },
    #[error("the synchronisation daemon already runs")]
    DaemonRuns,
    #[error("the synchronisation daemon does not run")]
    NoDaemon,
    #[error("there is no interface {0}")]
    NoInterface(Interface),
    /// The kernel refuses the request as invalid. The text is the likely reason.
    #[error("{0}")]
    Invalid(&'static str),
    #[error("the kernel has no support for the address family")]
    NoFamily,
    #[error("permission denied; IPVS needs CAP_NET_ADMIN in the initial user namespace, even to read")]
    Permission,
    #[error("the kernel is out of memory")]
    NoMemory,
    #[error("errno {0}")]
    Other(i32),
}

impl Refusal {
    /// Whether the kernel's error suggests that another program has changed the IPVS table in the meantime.
    #[must_use]
    pub fn is_race(&self) -> bool {
        matches!(self, Self::ServiceExists | Self::NoService | Self::DestinationExists | Self::NoDestination)
    }
}
