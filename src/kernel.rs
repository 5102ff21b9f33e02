//! Reads and changes the IPVS table, the addresses and the sysctls of this machine.

pub mod address;
mod bpf;
mod counters;
mod expiry;
#[cfg(test)]
pub mod fake;
pub mod host;
mod injector;
mod ipvs_changes;
pub mod lease_filter;
mod linux;
mod local_routes;
mod lost_routes;
pub mod nat;
pub mod neighbour;
pub(crate) mod netlink;
mod null;
pub mod rtnetlink;
mod state;
pub mod sysctl;
#[cfg(test)]
pub(crate) mod tests;
mod wakeups;
mod watched_file;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use ipvs::{Endpoint, ServiceId};
use tokio::sync::watch;

use crate::config::Interface;
use crate::support::watchdog::{Component, Liveness};

pub use counters::{Counters, DestinationCounters, ServiceCounters};
pub use expiry::connections;
pub use host::Host;
pub use injector::Injector;
pub use linux::{ADVERTISED_LIFETIME, Linux, OpenError};
pub use neighbour::conflicts::{probe_frame, who_has};
pub use null::NullKernel;
pub use rtnetlink::{Link, Route};
pub use state::{
    ADVERTISED_INTERFACE, InterfaceAddress, KernelChange, KernelState, ParseAddressError, Routes, advertised,
    is_path_check, mac_text, missing_interface,
};
pub use sysctl::Sysctl;
pub use wakeups::Wakeups;

/// How often the thread looks for changes that others made, at most.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Changes often come in series, so it waits at least this long after the first one.
const SERIES: Duration = Duration::from_millis(50);
/// How often it looks if nothing wakes it: the kernel does not notify of changed sysctls.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// Realservers, each with a service.
pub type Destinations = BTreeSet<(ServiceId, Endpoint)>;

/// The kernel as the director uses it.
pub trait Kernel: Send + 'static {
    /// Reads everything. Later calls of [`has_changed`](Self::has_changed) and [`apply`](Self::apply) read the same `sysctls`.
    fn observe(&mut self, sysctls: &BTreeSet<Sysctl>) -> Result<Arc<KernelState>, KernelError>;

    /// Reads some services.
    fn refresh(&mut self, services: &[ServiceId]) -> Result<Arc<KernelState>, KernelError>;

    /// Makes changes in this order until one fails, and reads what they may have affected.
    fn apply(&mut self, changes: &[KernelChange]) -> Applied;

    /// Ends the connections of all destinations that are not in the table, and waits for that. The clients of `destinations` get a reset
    /// even if they send nothing.
    fn expire_connections(&mut self, destinations: &Destinations) -> Result<(), KernelError>;

    /// Whether anything was changed by others since it was last read.
    fn has_changed(&mut self) -> Result<bool, KernelError>;

    /// What tells of changes. `None` if only frequent calls of [`has_changed`](Self::has_changed) find them.
    fn wakeups(&self) -> Option<Wakeups> {
        None
    }

    /// How packets of this machine get to these addresses, in the same order.
    fn routes(&mut self, to: &[IpAddr]) -> Result<Vec<Route<Interface>>, KernelError>;

    /// The settings that lvsd does not manage, also those of these interfaces.
    fn host(&self, _interfaces: &BTreeSet<&Interface>) -> Host {
        Host::default()
    }

    /// Looks for other hosts with these addresses, while this machine has them. [`has_changed`](Self::has_changed) finds them.
    fn detect_conflicts(&mut self, vips: BTreeSet<InterfaceAddress>);

    /// Tells the neighbours once that this machine has an address.
    fn announce(&mut self, address: &InterfaceAddress) -> Result<(), KernelError>;

    /// The counters of the IPVS table, when it was last read.
    fn counters(&self) -> Arc<Counters>;
}

/// The result of [`Kernel::apply`].
#[derive(Debug)]
pub struct Applied {
    /// The state after the changes.
    pub actual: Result<Arc<KernelState>, KernelError>,
    pub failures: Vec<Failure>,
}

/// A change that failed, with the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The kernel may no longer be as it was observed, so a new plan may succeed.
    #[error("{0}")]
    Raced(String),
    #[error("{0}")]
    Refused(String),
}

/// The kernel cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KernelError(pub String);

impl KernelError {
    fn new(error: impl std::error::Error) -> Self {
        Self(error_text(&error))
    }
}

/// Formats an error with its sources in one line.
#[must_use]
pub fn error_text(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

/// Cryptographically secure random bytes.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// A [`Kernel`] that the director shares with a thread that looks for changes by others.
///
/// The kernel's methods block until it has answered, so the director has a thread of its own.
pub struct Handle {
    kernel: Arc<Mutex<dyn Kernel>>,
    /// Notifies of changes that others made, and of failures to look for them.
    pub changes: watch::Receiver<()>,
    /// Until [`Self::watch`] gives it to the thread.
    notify: Option<watch::Sender<()>>,
}

/// Looks for changes by others until the handle is dropped.
fn poll(kernel: &Mutex<dyn Kernel>, notify: &watch::Sender<()>, liveness: &Liveness) {
    let mut wakeups: Option<Wakeups> = None;
    while !notify.is_closed() {
        liveness.report(Component::Kernel);
        let last_look = Instant::now();
        if wakeups.is_none_or(|wakeups| wakeups.wait(IDLE_INTERVAL)) {
            thread::sleep(POLL_INTERVAL.saturating_sub(last_look.elapsed()).max(SERIES));
        }
        let Ok(mut kernel) = kernel.lock() else { return };
        if kernel.has_changed() != Ok(false) {
            notify.send_replace(());
        }
        wakeups = kernel.wakeups();
    }
}

impl Handle {
    #[must_use]
    pub fn new(kernel: impl Kernel) -> Self {
        let (notify, changes) = watch::channel(());
        Self { kernel: Arc::new(Mutex::new(kernel)), changes, notify: Some(notify) }
    }

    /// Starts the thread that looks for changes by others. It ends after the handle was dropped.
    pub fn watch(&mut self, liveness: Liveness) -> Result<(), KernelError> {
        let Some(notify) = self.notify.take() else { return Ok(()) };
        let kernel = Arc::clone(&self.kernel);
        let thread = thread::Builder::new().name("kernel".into());
        thread
            .spawn(move || poll(&kernel, &notify, &liveness))
            .map(drop)
            .map_err(|error| KernelError(format!("start the thread that looks for changes: {error}")))
    }

    /// A panic of the thread does not make this fail: the director learns of it from [`changes`](Self::changes), and ends.
    pub fn lock(&self) -> MutexGuard<'_, dyn Kernel> {
        self.kernel.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
