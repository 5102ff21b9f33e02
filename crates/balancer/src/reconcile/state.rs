//! The state file: what lvsd owns in the kernel, and which values it has replaced. It survives restarts of the daemon.
//!
//! The `State` is saved before the kernel is changed, so that lvsd still owns everything after a crash in between. A reboot empties the
//! kernel, so only the overrides, standby and the cluster's format level survive it.
//!
//! `Store` locks the state directory, which also holds the health of realservers and the discovered realservers. Each file has a writer
//! thread, so saving never blocks the director. A reload awaits `Store::flushed` before it changes the kernel; meanwhile the director
//! handles other events.

mod error;
mod file;
mod lock;
mod store;
mod sysctls;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use config::{Marks, VirtualService};
use failover::{BootTime, FormatLevel};
use ipvs::{Endpoint, Forward, ServiceId};
use kernel::nat::ServiceSource;
use kernel::{InterfaceAddress, Sysctl, sysctl};
use serde::{Deserialize, Serialize};
use serde_with::{DisplayFromStr, MapSkipError, VecSkipError, serde_as};

use crate::realservers::overrides::bindings::Binding;
use crate::realservers::overrides::{self, Overrides};

pub use error::StoreError;
pub use store::{Found, Store, peek, read_discovered, read_health};

/// The weights by which the scheduler `mh` counts quiesced realservers in its lookup table, 0 for those without a share. The kernel does
/// not report them.
pub(crate) type HashWeights = BTreeMap<ServiceId, BTreeMap<Endpoint, u32>>;

/// The firewall marks assigned to checks through VIPs, by a description of the check's destination.
pub type PathSlots = BTreeMap<String, PathSlot>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathSlot {
    /// The index of the check's firewall mark and source ports, see [`healthcheck::ProbeMark`].
    pub number: u16,
    /// When IPVS will have forgotten the last check connection with this firewall mark. `None` while a check uses the mark.
    pub free_at: Option<BootTime>,
}

/// Everything that lvsd owns in the kernel.
///
/// After a downgrade, fields of the later release are kept for the next upgrade, until the machine restarts. Unknown entries of known
/// fields are lost, so new kinds of objects need a field of their own.
#[serde_as]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    #[serde_as(as = "MapSkipError<DisplayFromStr, _>")]
    pub services: BTreeMap<ServiceId, OwnedService>,
    /// The deleted realservers that have connections on the owner of their VIP. Their drains here have begun, and go on without
    /// connections. Not saved, since the owner reports them again.
    #[serde(skip)]
    pub shared_drains: Arc<BTreeMap<(ServiceId, Endpoint), Forward>>,
    /// The addresses that lvsd has added.
    #[serde_as(as = "BTreeSet<DisplayFromStr>")]
    pub addresses: BTreeSet<InterfaceAddress>,
    /// The addresses of the cluster's VIPs, which the cluster thread may have added.
    #[serde(default)]
    #[serde_as(as = "BTreeSet<DisplayFromStr>")]
    pub cluster_addresses: BTreeSet<InterfaceAddress>,
    /// The former values of the sysctls that lvsd has changed.
    #[serde(flatten, with = "sysctls")]
    pub sysctls: BTreeMap<Sysctl, sysctl::Value>,
    #[serde_as(as = "MapSkipError<DisplayFromStr, BTreeMap<DisplayFromStr, _>>")]
    #[serde(default)]
    pub hash_weights: HashWeights,
    #[serde_as(as = "Arc<_>")]
    #[serde(default, skip_serializing_if = "PathSlots::is_empty")]
    pub path_slots: Arc<PathSlots>,
    /// The services with rules for their source address, including deleted services that still drain.
    #[serde_as(as = "Arc<VecSkipError<_>>")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Arc<Vec<ServiceSource>>,
    /// The firewall marks that lvsd sets, including those of deleted services that still drain.
    #[serde_as(as = "Arc<MapSkipError<DisplayFromStr, DisplayFromStr>>")]
    #[serde(default, skip_serializing_if = "Marks::is_empty")]
    pub marks: Arc<Marks>,
    /// The routes and policy rules of VIPs that lvsd may have added, in the words of `ip`.
    #[serde_as(as = "Arc<_>")]
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub vip_routes: Arc<BTreeSet<String>>,
    /// The realserver overrides that only this director has. They also survive a reboot.
    #[serde(flatten, with = "overrides::state_file")]
    pub overrides: Overrides,
    /// The realservers to which the overrides of this director and of its cluster apply. They also survive a reboot.
    #[serde_as(as = "VecSkipError<_>")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub override_bindings: Vec<Binding>,
    /// Whether an operator has put this director into standby. Directors of a cluster have this in their replicated document instead. Also
    /// survives a restart of the machine.
    #[serde(default)]
    pub standby: bool,
    /// The format level of the cluster when heartbeats last arrived from all nodes. Also survives a restart of the machine.
    #[serde(default)]
    pub cluster_format_level: FormatLevel,
    /// Unknown fields that later releases have added, kept for the next upgrade.
    #[serde(flatten)]
    pub extensions: serde_json::Map<String, serde_json::Value>,
}

/// An IPVS service that lvsd owns. The first releases reject unknown fields here, so new fields belong in [`State`].
#[serde_as]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedService {
    pub name: String,
    /// How long connections may continue after their realserver was removed.
    pub drain_timeout: Duration,
    #[serde_as(as = "Arc<BTreeSet<DisplayFromStr>>")]
    pub realservers: Arc<BTreeSet<Endpoint>>,
    /// The draining realservers, each with the deadline of its drain.
    #[serde_as(as = "BTreeMap<DisplayFromStr, _>")]
    pub draining: BTreeMap<Endpoint, BootTime>,
}

impl OwnedService {
    /// Whether the service has this realserver and is not draining it.
    #[must_use]
    pub fn has(&self, realserver: Endpoint) -> bool {
        self.realservers.contains(&realserver) && !self.draining.contains_key(&realserver)
    }
}

impl State {
    /// Whether a service has a realserver at `endpoint` that is not draining. Also true if lvsd owns none of its IPVS services yet.
    #[must_use]
    pub fn has_realserver(&self, service: &VirtualService, endpoint: Endpoint) -> bool {
        let mut owns_any_service = false;
        for (id, destination) in service.destinations(endpoint) {
            let Some(owned) = self.services.get(&id) else { continue };
            if owned.has(destination) {
                return true;
            }
            owns_any_service = true;
        }
        !owns_any_service
    }

    /// Whether a configured or a draining service has source NAT, which `ftp` also uses.
    #[must_use]
    pub fn has_source_nat(&self) -> bool {
        self.sources.iter().any(ServiceSource::is_translated)
    }

    /// Whether the kernel may have objects of lvsd.
    #[must_use]
    pub fn has_objects(&self) -> bool {
        !(self.services.is_empty()
            && self.addresses.is_empty()
            && self.cluster_addresses.is_empty()
            && self.vip_routes.is_empty()
            && self.sysctls.is_empty())
    }

    /// The addresses in `present` that belong to the cluster, whatever their prefix length.
    pub fn of_cluster<'a>(
        &self,
        present: impl IntoIterator<Item = &'a InterfaceAddress>,
    ) -> impl Iterator<Item = &'a InterfaceAddress> {
        present.into_iter().filter(|address| address.is_in_with_any_prefix(&self.cluster_addresses))
    }
}

#[cfg(test)]
mod tests;
