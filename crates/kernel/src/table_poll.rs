//! The slow part of looking for changes of the IPVS table. It needs no lock, so a failed realserver can be removed meanwhile.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ipvs::{Connection, Listing};
use support::threads;

use super::error::KernelError;
use super::ipvs_changes::Version;

/// One poll of the IPVS table, from [`Kernel::begin_poll`](super::Kernel::begin_poll) to [`Kernel::has_changed`](super::Kernel::has_changed).
pub struct TablePoll {
    pub(super) ipvs: Arc<Mutex<Connection>>,
    /// The version that needs no listing. `None` for an audit.
    pub(super) cached: Option<Version>,
    /// The version according to the kprobes. Without them, the poll compares the table's text.
    pub(super) counted: Option<Version>,
    /// The number of lvsd's own commands before the poll.
    pub(super) writes: u64,
    /// How long it took to read the table's text.
    pub(super) text_time: Duration,
    /// `None` if the table has the cached version.
    pub(super) result: Result<Option<Dump>, KernelError>,
}

/// A listing of the whole IPVS table.
pub(super) struct Dump {
    pub(super) listing: Listing,
    /// The table's version before the listing, if it is known.
    pub(super) version: Option<Version>,
    /// Whether the table's text was different after the listing.
    pub(super) has_text_changed: bool,
    pub(super) start: Instant,
    pub(super) elapsed: Duration,
}

impl Dump {
    pub(super) fn read(ipvs: &mut Connection, version: Option<Version>) -> Result<Self, KernelError> {
        let start = Instant::now();
        let listing = ipvs.list().map_err(KernelError::new)?;
        let elapsed = start.elapsed();
        tracing::debug!(services = listing.services.len(), ?elapsed, "read the whole table");
        Ok(Self { listing, version, has_text_changed: false, start, elapsed })
    }
}

impl TablePoll {
    pub(super) fn run(&mut self) {
        self.result = self.dump();
    }

    fn dump(&mut self) -> Result<Option<Dump>, KernelError> {
        let version = self.version()?;
        if self.cached == Some(version) {
            return Ok(None);
        }
        let dump = Dump::read(&mut threads::lock(&self.ipvs), Some(version))?;
        Ok(Some(Dump { has_text_changed: self.version()? != version, ..dump }))
    }

    fn version(&mut self) -> Result<Version, KernelError> {
        if let Some(version) = self.counted {
            return Ok(version);
        }
        let start = Instant::now();
        let version = Version::of_text(self.writes);
        self.text_time = start.elapsed();
        version.map_err(KernelError::during("look for changes of the IPVS table"))
    }
}
