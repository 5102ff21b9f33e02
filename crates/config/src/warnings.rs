//! Warnings about a configuration that is valid, but may not do what the operator intends.
//!
//! `Config::warnings` collects them. `cluster` has those about unsafe or unreliable clusters, `service` and `gateway` those about services
//! that cannot work, and `source_nat` those about connections that cannot move. `sandbox` looks at the disk, and is called separately.

mod cluster;
mod gateway;
pub(crate) mod sandbox;
mod service;
mod source_nat;

use std::fs;
use std::os::unix::fs::MetadataExt;

use crate::config::Config;
use crate::diagnostic::{Diagnostic, Place};
use crate::tables::cluster::TieBreak;
use crate::tables::service::VirtualService;
use crate::tables::sync;
use crate::tables::vip::Vip;
use crate::text;

pub use cluster::QuorumRisk;
pub use gateway::{SeparateGateway, VipNetworks};

impl Config {
    /// Returns a one-line warning for each setting that is valid but may be unintended. Reads no file.
    #[must_use]
    pub fn warnings(&self) -> Vec<Diagnostic> {
        let mut warnings = Vec::new();
        if let Some(cluster) = &self.cluster {
            warnings.extend(cluster.warnings());
            if let (Some(TieBreak::Gateway(gateway)), 2) = (cluster.tie_break, cluster.nodes.len()) {
                warnings.extend(self.gateway_warnings(gateway));
            }
            warnings.extend(self.vips.iter().filter_map(|vip| vip.warning(&cluster.nodes)));
            warnings.extend(self.vips.iter().filter_map(Vip::stopped_program_warning));
            warnings.extend(
                self.services.iter().filter_map(|service| self.director_as_realserver_warning(service)),
            );
            warnings.extend(self.separate_gateways().iter().map(SeparateGateway::warning));
            warnings.extend(self.source_nat_warnings());
            if self.sync.is_none() {
                warnings.extend(sync::warning(&self.services));
            }
        }

        for (source, servers) in &self.discovered {
            if servers.is_empty() {
                let what = format!("the realservers of {source} are unknown");
                warnings.push(Diagnostic::warning(Place::File, what, ""));
            }
        }
        warnings.extend(self.services.iter().flat_map(VirtualService::warnings));
        warnings.extend(self.services.iter().flat_map(VirtualService::mistakes));
        warnings.extend(self.routed_vips.iter().flat_map(|vip| vip.warnings(&self.services)));
        if self.status.is_some()
            && let Some(page_warnings) = self.files.entries.page_warnings.get()
        {
            warnings.extend_from_slice(page_warnings);
        }
        warnings.extend(self.line_warnings.iter().cloned());
        warnings
    }

    /// Warns about a director that is a realserver by another method than direct routing.
    fn director_as_realserver_warning(&self, service: &VirtualService) -> Option<Diagnostic> {
        let is_routed = self.routed_vips.iter().any(|vip| vip.has_service(service));
        if service.ids.is_empty() || service.source_nat || is_routed {
            return None;
        }

        let (server, node) = service
            .servers()
            .filter(|(_, destination)| destination.forward != ipvs::Forward::Route)
            .map(|(endpoint, _)| endpoint.address())
            .find_map(|address| Some((address, self.director_at(address)?)))?;
        let what = format!(
            "{server} is the director {}, which lvsd prepares as a realserver only for forward = \"dr\"; \
             otherwise its clients may hang while another director owns the VIP",
            node.name
        );
        Some(service.warning(what, ""))
    }

    /// Warns if the file contains a secret and is world-readable. Group access is accepted, because a witness needs it.
    #[must_use]
    pub fn permission_warning(&self) -> Option<Diagnostic> {
        let metadata = fs::metadata(&self.path).ok()?;
        let is_world_readable = metadata.is_file() && metadata.mode() & 0o004 != 0;
        if !is_world_readable {
            return None;
        }
        let path = self.path.to_string_lossy();
        let help =
            format!("run `chmod o= {}`, or keep secrets in files of their own", text::shell_word(&path));
        Some(Diagnostic::warning(Place::Line(self.first_secret?), "all users can read this secret", help))
    }
}
