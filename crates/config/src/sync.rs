//! `[sync]`: whether directors replicate connections.

use ipvs::ServiceId;

use crate::cluster::Cluster;
use crate::report::Reported;
use crate::section::{Schema, Section};
use crate::service::VirtualService;
use crate::{Diagnostic, Place, value};

const SYNC: Schema =
    Schema { title: "[sync]", help: "write [sync], with its keys on the lines below", keys: &["enabled"] };

/// Reads `enabled`.
pub(crate) fn sync(
    root: &Section<'_>,
    cluster: Option<&Cluster>,
    services: &[VirtualService],
) -> Result<Option<bool>, Reported> {
    let Some(section) = root.table("sync", &SYNC)? else { return Ok(None) };
    let enabled = section.optional_at("enabled", value::boolean)?;
    let Some(at) = enabled.filter(|at| at.value) else { return Ok(enabled.map(|at| at.value)) };
    if cluster.is_none() {
        let what = "there is no other director with which to synchronise connections";
        return Err(root.problems.add(at.span, what, "add a [cluster], or take [sync] out"));
    }
    if let Some(VirtualService { name, .. }) = services.iter().find(|service| has_mixed_families(service)) {
        let what =
            format!("the kernel synchronises no connections while {name} has realservers of another family");
        let help = "use realservers of the service's address family, or write enabled = false";
        return Err(root.problems.add(at.span, what, help));
    }
    Ok(Some(true))
}

/// Whether the kernel can synchronise the connections of these services.
pub(crate) fn is_possible(services: &[VirtualService]) -> bool {
    !services.iter().any(has_mixed_families)
}

/// Whether a service has an IPv4 address and an IPv6 realserver, or the other way round. The kernel refuses such realservers while it
/// synchronises connections.
fn has_mixed_families(service: &VirtualService) -> bool {
    let is_mixed = |id: &ServiceId| {
        let fallback =
            service.fallback.filter(|fallback| fallback.serves(*id)).map(|fallback| fallback.endpoint);
        let mut endpoints = service.realservers_of(*id).map(|realserver| realserver.endpoint).chain(fallback);
        endpoints.any(|endpoint| endpoint.family() != id.family())
    };
    service.ids.iter().any(is_mixed)
}

/// The warning for a cluster in which mixed address families implicitly disable connection synchronisation.
pub(crate) fn warning(services: &[VirtualService]) -> Option<Diagnostic> {
    let VirtualService { name, .. } = services.iter().find(|service| has_mixed_families(service))?;
    let what = format!(
        "connections break when a vip moves: the kernel does not synchronise them while service {name} has realservers of \
         another address family"
    );
    Some(Diagnostic::warning(Place::File, what, "write enabled = false in [sync] if that is intended"))
}
