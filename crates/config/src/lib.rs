//! Parses and validates the configuration file `lvsd.toml`. This crate is internal to lvsd and has no stable API.
//!
//! Loading a file yields either a valid `Config` or a `Report` that lists all errors at once:
//!
//! 1. `text` decodes the bytes, and `source` parses the TOML while keeping the span of every value.
//! 2. `size` refuses a file that would expand to too many IPVS entries or checks, before anything is expanded.
//! 3. Each table has a module (`cluster`, `vip`, `pool`, `service`, `alert`, ...) with its type, its keys and their readers, built on
//!    `section` and `value`. A reader adds each error to `Problems` and returns `Reported` instead of the value, so that the other keys are
//!    still checked. serde is not used for this because it stops at the first error.
//!
//! Host names and files that list realservers are not resolved here. The daemon looks them up and calls `Config::with_discovered`, which
//! parses the same text again and takes secrets, keys and programs from the `FileCache` of the original load.
//!
//! # Threads
//!
//! Loading blocks on the disk and on user lookups, so the daemon runs a reload on its `config` thread; after an error, the previous
//! configuration stays active. The only threads that this crate starts are the short-lived `users` threads of `program::users`.
//!
//! # Secrets
//!
//! Logs, events and alerts are public. Passwords and the text of the file are therefore wrapped in `Secret`, which has no `Display`, and
//! the `Display` of a `Report` quotes nothing from the file.

mod alert;
mod certificate;
mod cluster;
mod credentials;
mod diagnostic;
mod difference;
mod director_monitor;
mod discovered;
pub mod edit;
mod event_kind;
mod file_cache;
mod files;
mod forwarding;
mod host;
mod monitor;
mod name;
pub mod names;
mod nat;
mod node;
mod period;
mod policy;
mod pool;
mod ports;
mod program;
mod realservers;
mod report;
mod routed_vip;
mod sandbox;
mod scheduling;
mod secret;
mod section;
mod service;
mod size;
mod source;
mod source_nat;
mod status_page;
mod sync;
#[cfg(test)]
mod tests;
pub mod text;
mod tokens;
mod value;
mod vip;
mod warnings;
mod witness;

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ipnet::IpNet;

use files::Directory;
use monitor::MonitorContext;
use pool::{RealserverReader, Sources};
use report::{Problems, Reported};
use section::{Schema, Section};

pub use alert::{Action, After, Alert, Compare, Mail, Occasion, Webhook, WebhookFormat};
pub use certificate::{CertificateError, CertificateFiles};
pub use cluster::{Cluster, DEFAULT_PORT, Ping, TieBreak};
pub use diagnostic::{Diagnostic, Location, Place, Severity, Span};
pub use difference::{Change, Difference};
pub use director_monitor::{VipMonitor, describe_monitor};
pub use discovered::{Discovered, ListLine, Preference, Server, Source};
pub use event_kind::Kind;
pub use failover::{NoQuorumPolicy, Role};
pub use file_cache::FileCache;
pub use files::{read_keys, read_limited};
pub use healthcheck::Secret;
pub use host::Host;
pub use name::{Interface, Name};
pub use nat::{IpProtocol, Snat, Traffic, port_text};
pub use node::Node;
pub use period::{Period, PeriodError};
pub use policy::Dependency;
pub use ports::{MAX_UNMARKED_PORTS, Marks, PortGroup, Ports};
pub use program::{Program, check_program};
pub use realservers::{Fallback, Realserver};
pub use report::Report;
pub use routed_vip::RoutedVip;
pub use sandbox::HIDDEN_BY_UNIT;
pub use secret::Purpose;
pub use service::{VirtualService, has_address};
pub use size::MAX_ENTRIES;
pub use source::MAX_BYTES;
pub use source_nat::DirectServers;
pub use status_page::StatusPage;
pub use tokens::{Token, TokenDigest, TokenRole, read_tokens};
pub use value::parse_duration;
pub use vip::{Verification, Vip, VipProgram, VipRoute, VipRule, all_addresses};
pub use warnings::{QuorumRisk, SeparateGateway, VipNetworks};
pub use witness::{checksum, reduce_for_witness};

const FILE: Schema = Schema {
    title: "the file",
    help: "",
    keys: &["cluster", "vip", "pool", "service", "alert", "downtime", "host", "sync", "status"],
};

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
    /// Reads and validates a configuration file, with all the secret files that it names.
    pub fn load(path: &Path) -> Result<Self, Report> {
        Self::load_for(&Purpose::Any, path)
    }

    /// Reads and validates a configuration file, with only the secret files that `purpose` needs.
    pub fn load_for(purpose: &Purpose, path: &Path) -> Result<Self, Report> {
        Self::parse_for(purpose, path, &source::read(path)?)
    }

    /// Parses the content of the file at `path`, without looking up realservers.
    pub fn parse(path: &Path, bytes: &[u8]) -> Result<Self, Report> {
        Self::parse_for(&Purpose::Any, path, bytes)
    }

    /// Parses the content of a file, and reads only the secrets that this purpose needs.
    pub fn parse_for(purpose: &Purpose, path: &Path, bytes: &[u8]) -> Result<Self, Report> {
        Self::parse_with(purpose, path, bytes, &Discovered::new(), &FileCache::default())
    }

    /// Parses the stored text again with newly discovered realservers. Other files come from the cache, not from the disk.
    pub fn with_discovered(&self, discovered: &Discovered) -> Result<Self, Report> {
        Self::parse_with(&self.purpose, &self.path, self.text.expose(), discovered, &self.files)
    }

    fn parse_with(
        purpose: &Purpose,
        path: &Path,
        bytes: &[u8],
        known: &Discovered,
        files: &FileCache,
    ) -> Result<Self, Report> {
        let text = &*text::decode(bytes);
        let problems = Problems::default();
        match Self::read(purpose, path, text, known, files, &problems) {
            Ok(config) if problems.is_empty() => {
                if let Some(page) = config.status.as_ref().filter(|_| *purpose != Purpose::Description) {
                    files.0.page_warnings.get_or_init(|| page.examine(&config.services));
                }
                let first_secret = problems.first_secret(text);
                let line_warnings = problems.into_warnings(text);
                Ok(Self {
                    text: Secret::new(bytes.to_owned()),
                    path: path.to_owned(),
                    line_warnings,
                    first_secret,
                    ..config
                })
            }
            _ => Err(problems.into_report(path, text.to_owned())),
        }
    }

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

    /// Builds the configuration from the decoded text. The caller sets [`Config::text`] and [`Config::path`].
    fn read(
        purpose: &Purpose,
        path: &Path,
        text: &str,
        known: &Discovered,
        files: &FileCache,
        problems: &Problems,
    ) -> Result<Self, Reported> {
        let file = &source::document(text, problems)?;
        let is_reduced = witness::is_reduced(text);
        let is_witness = match purpose {
            // A witness's host name can differ from its name in the cluster.
            Purpose::Node(name) => node::role(file, name).map_or(is_reduced, |role| role == Role::Witness),
            Purpose::Any | Purpose::Description => false,
        };
        if is_reduced && !is_witness {
            let what = "this file was reduced for a witness, and lacks the services";
            return Err(problems.add_to_file(what, "copy the full lvsd.toml from a director"));
        }
        let directory = Directory {
            base: path.parent().unwrap_or_else(|| Path::new("")),
            cache: &files.0,
            problems,
            has_secrets: !is_witness && *purpose != Purpose::Description,
            is_witness,
        };
        let root = Section::new(&FILE, Span { start: 0, end: 0 }, file, problems, directory);
        let monitors = MonitorContext::default();
        let sources = Sources::new(directory, known);
        size::check(&root, &sources)?;
        let (cluster, cluster_context) = cluster::cluster(&root, &monitors);
        let (vips, vip_index) = vip::vips(&root, &cluster_context, &monitors);
        let realservers = RealserverReader { vips: &vip_index, monitors: &monitors, sources: &sources };
        let services = service::services(&root, &realservers);
        let has_vip_monitors = vips.iter().flat_map(|it| &it.owned).any(|vip| !vip.monitors.is_empty());
        let alerts = alert::alerts(&root, services.as_deref().ok(), has_vip_monitors);
        let downtime_log = alert::downtime_log(&root);
        let host = host::host(&root);
        // A witness also serves the status page, so even a witness needs the page's password file.
        let status = status_page::status_page(&root, *purpose != Purpose::Description);
        if !is_reduced && root.get("vip").is_none() && root.get("service").is_none() {
            problems.add_to_file("nothing is configured", "add a [[vip]] and a [[service]]");
        }
        let (cluster, vips) = (cluster?, vips?);
        if let Some(cluster) = &cluster {
            cluster::check_cib_size(&root, cluster, &vips.owned)?;
        }
        let services = services?;
        Ok(Self {
            sync: sync::sync(&root, cluster.as_ref(), &services)?,
            cluster,
            vips: vips.owned,
            routed_vips: vips.routed,
            services,
            alerts: alerts?,
            downtime_log: downtime_log?,
            host: host?,
            status: status?,
            discovered: sources.into_used(),
            purpose: purpose.clone(),
            files: files.clone(),
            ..Self::default()
        })
    }

    /// The realservers of all services.
    pub fn realservers(&self) -> impl Iterator<Item = (&VirtualService, &Realserver)> {
        self.services.iter().flat_map(|service| service.realservers.iter().map(move |it| (service, it)))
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

    /// Warns about a director that is a realserver by another method than direct routing.
    fn combined_warning(&self, service: &VirtualService) -> Option<Diagnostic> {
        let is_routed = self.routed_vips.iter().any(|vip| vip.has_service(service));
        let servers =
            service.servers().filter(|_| !service.ids.is_empty() && !service.source_nat && !is_routed);
        let mut others = servers.filter(|(_, destination)| destination.forward != ipvs::Forward::Route);
        let (server, node) =
            others.find_map(|(it, _)| Some((it.address(), self.director_at(it.address())?)))?;
        let what = format!(
            "{server} is the director {}, which lvsd prepares as a realserver only for forward = \"dr\"; without that, \
             its clients may hang while another director owns the vip",
            node.name
        );
        Some(service.warning(what, ""))
    }

    /// Returns a one-line warning for each setting that is valid but may be unintended. Reads no file.
    #[must_use]
    pub fn warnings(&self) -> Vec<Diagnostic> {
        let mut warnings = Vec::new();
        if let Some(cluster) = &self.cluster {
            warnings.extend(cluster.warnings());
            warnings.extend(self.vips.iter().filter_map(|vip| vip.warning(&cluster.nodes)));
            warnings.extend(self.services.iter().filter_map(|service| self.combined_warning(service)));
            warnings.extend(self.separate_gateways().iter().map(SeparateGateway::warning));
            warnings.extend(self.source_nat_warnings());
            warnings.extend(sync::warning(&self.services).filter(|_| self.sync.is_none()));
        }
        let unknown = self.discovered.iter().filter(|(_, servers)| servers.is_empty());
        let unknown = unknown.map(|(source, _)| format!("the realservers of {source} are unknown"));
        warnings.extend(unknown.map(|what| Diagnostic::warning(Place::File, what, "")));
        warnings.extend(self.services.iter().flat_map(VirtualService::warnings));
        warnings.extend(self.services.iter().flat_map(VirtualService::mistakes));
        warnings.extend(self.routed_vips.iter().flat_map(|vip| vip.warnings(&self.services)));
        if self.status.is_some() {
            warnings.extend(self.files.0.page_warnings.get().into_iter().flatten().cloned());
        }
        warnings.extend(self.line_warnings.iter().cloned());
        warnings
    }

    /// Warns if the file contains a secret and is world-readable. Group access is accepted, because a witness needs it.
    #[must_use]
    pub fn permission_warning(&self) -> Option<Diagnostic> {
        fs::metadata(&self.path).ok().filter(|file| file.is_file() && file.mode() & 0o004 != 0)?;
        let path = self.path.to_string_lossy();
        let help =
            format!("run `chmod o= {}`, or keep secrets in files of their own", text::shell_word(&path));
        Some(Diagnostic::warning(Place::Line(self.first_secret?), "all users can read this secret", help))
    }

    /// Whether this director synchronises its IPVS connection entries with the other directors.
    #[must_use]
    pub fn syncs_connections(&self) -> bool {
        // Routed VIPs need no connection sync: all directors select the same realserver for a connection independently.
        let is_useful = !self.vips.is_empty() || self.routed_vips.is_empty();
        self.cluster.is_some()
            && self.sync.unwrap_or_else(|| is_useful && sync::mixed_service(&self.services).is_none())
    }

    /// Keeps only what concerns a witness, which serves and checks nothing.
    #[must_use]
    pub fn for_witness(self) -> Self {
        Self {
            cluster: self.cluster.map(|cluster| Cluster { ping: None, monitors: Vec::new(), ..cluster }),
            vips: self
                .vips
                .into_iter()
                .map(|vip| Vip {
                    snat: Vec::new(),
                    on_acquire: None,
                    retry: false,
                    verify: None,
                    on_release: None,
                    routes: Vec::new(),
                    rules: Vec::new(),
                    arp_probe: true,
                    new_keys: Vec::new(),
                    ..vip
                })
                .collect(),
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
}
