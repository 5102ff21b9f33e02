//! `Config`, the whole of a valid file, and what follows from several of its tables.
//!
//! `load` builds it, after `size` has refused a file that would expand to too many IPVS entries or checks. `source_nat` derives the source
//! addresses of services, and `witness` the reduced file for a witness.

mod load;
pub(crate) mod size;
pub(crate) mod source_nat;
pub(crate) mod witness;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;

use failover::Role;
use healthcheck::Secret;
use ipnet::IpNet;
use ipvs::Timeouts;

use crate::diagnostic::Diagnostic;
use crate::files::cache::FileCache;
use crate::reading::secret::Purpose;
use crate::tables::alert::Alert;
use crate::tables::cluster::Cluster;
use crate::tables::host::Host;
use crate::tables::node::Node;
use crate::tables::service::VirtualService;
use crate::tables::service::discovered::Discovered;
use crate::tables::service::ports::Marks;
use crate::tables::service::realservers::Realserver;
use crate::tables::status_page::StatusPage;
use crate::tables::sync;
use crate::tables::vip::routed::RoutedVip;
use crate::tables::vip::{Vip, VipHook};
use witness::checksum;

/// A valid configuration. Lists are in the order of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// The cluster whose directors share the VIPs; `None` for a standalone director.
    pub cluster: Option<Cluster>,
    /// The failover VIPs: each is active on one director at a time.
    pub vips: Vec<Vip>,
    pub routed_vips: Vec<RoutedVip>,
    pub services: Vec<VirtualService>,
    pub alerts: Vec<Alert>,
    /// The file to which a line is written for each outage.
    pub downtime_log: Option<PathBuf>,
    pub host: Host,
    /// The explicit setting for IPVS connection synchronisation, if any. See [`Config::syncs_connections`].
    pub sync: Option<bool>,
    pub status: Option<StatusPage>,
    /// The realservers that were found by host name or in files.
    pub discovered: Discovered,
    /// Warnings that refer to a line of the file or to a file that it names, for example about the permissions of a program.
    pub line_warnings: Vec<Diagnostic>,
    /// The number of the first line that contains a secret inline instead of naming a secret file.
    pub first_secret: Option<usize>,
    /// Whether the configuration has been reduced [for a witness](Self::for_witness).
    pub is_witness: bool,
    /// The purpose for which the file was loaded, which decides which secret files were read.
    pub purpose: Purpose,
    /// The raw content of the configuration file.
    pub text: Secret<Vec<u8>>,
    /// The path of the configuration file.
    pub path: PathBuf,
    pub files: FileCache,
}

impl Config {
    /// The addresses of all VIPs, owned and routed.
    pub fn vip_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let routed = self.routed_vips.iter().flat_map(|vip| vip.addresses.iter().copied());
        self.vips.iter().flat_map(|vip| vip.addresses.iter().map(IpNet::addr)).chain(routed)
    }

    /// The addresses of the VIPs with `arp_probe = false`.
    #[must_use]
    pub fn unprobed_addresses(&self) -> BTreeSet<IpAddr> {
        let vips = self.vips.iter().filter(|vip| !vip.arp_probe);
        vips.flat_map(|vip| &vip.addresses).map(IpNet::addr).collect()
    }

    /// The realservers of all services.
    pub fn realservers(&self) -> impl Iterator<Item = (&VirtualService, &Realserver)> {
        self.services
            .iter()
            .flat_map(|service| service.realservers.iter().map(move |realserver| (service, realserver)))
    }

    /// The firewall marks that lvsd sets for all services.
    #[must_use]
    pub fn marks(&self) -> Marks {
        self.services.iter().flat_map(|service| service.marks.clone()).collect()
    }

    /// The director of the cluster that has this address in its `links`.
    #[must_use]
    pub fn director_at(&self, address: IpAddr) -> Option<&Node> {
        let mut nodes = self.cluster.iter().flat_map(|cluster| &cluster.nodes);
        nodes.find(|node| node.role == Role::Director && node.links.contains(&address))
    }

    /// Whether the file cannot be applied without IPVS.
    #[must_use]
    pub fn needs_ipvs(&self) -> bool {
        let host = &self.host;
        let has_sysctls = host.conntrack == Some(true)
            || host.expire_nodest_conn == Some(true)
            || host.conn_reuse_mode.is_some();
        !self.services.is_empty() || has_sysctls || host.timeouts != Timeouts::default()
    }

    /// Whether this director synchronises its IPVS connection entries with the other directors.
    #[must_use]
    pub fn syncs_connections(&self) -> bool {
        // Routed VIPs need no connection sync: all directors select the same realserver for a connection independently.
        let is_useful = !self.vips.is_empty() || self.routed_vips.is_empty();
        self.cluster.is_some()
            && self.sync.unwrap_or_else(|| is_useful && sync::mixed_service(&self.services).is_none())
    }

    /// Whether lvsd sets `net.ipv4.vs.conntrack`, which applies to all IPVS services of the machine.
    #[must_use]
    pub fn tracks_connections(&self) -> bool {
        self.host.conntrack == Some(true)
            || self.services.iter().any(|service| service.source_nat || service.ftp)
    }

    /// Whether direct routing and tunnels bypass conntrack. This is not always on, because a firewall that accepts only `ct state new`
    /// drops untracked packets.
    #[must_use]
    pub fn bypasses_conntrack(&self) -> bool {
        self.host.notrack.unwrap_or_else(|| self.tracks_connections())
    }

    /// Whether plain NAT is exempt from other programs' source NAT. Files with only `source_nat` may rely on such a rule.
    #[must_use]
    pub fn keeps_source(&self) -> bool {
        self.host.keep_source.or(self.host.conntrack) == Some(true)
    }

    /// Keeps only what concerns a witness, which serves and checks nothing.
    #[must_use]
    pub fn for_witness(self) -> Self {
        Self {
            cluster: self.cluster.map(|cluster| Cluster { ping: None, monitors: Vec::new(), ..cluster }),
            vips: self.vips.into_iter().map(vip_for_witness).collect(),
            routed_vips: Vec::new(),
            services: Vec::new(),
            discovered: Discovered::new(),
            alerts: Vec::new(),
            host: Host::default(),
            sync: Some(false),
            line_warnings: Vec::new(),
            is_witness: true,
            ..self
        }
    }

    /// Returns the [`checksum`] of the file, which nodes compare to detect differing configurations.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        checksum(self.text.expose())
    }

    /// Whether a director has reduced this configuration for a witness.
    #[must_use]
    pub fn is_reduced(&self) -> bool {
        self.is_witness && witness::full_checksum(self.text.expose()).is_some()
    }
}

/// Removes the settings that only the owner of a VIP uses.
fn vip_for_witness(vip: Vip) -> Vip {
    Vip {
        snat: Vec::new(),
        on_acquire: Vec::new(),
        retry: false,
        verify: None,
        on_release: Vec::new(),
        on_fault: VipHook::AsRelease,
        on_stop: VipHook::AsRelease,
        routes: Vec::new(),
        rules: Vec::new(),
        arp_probe: true,
        redundancy_timeout: None,
        new_keys: Vec::new(),
        ..vip
    }
}
