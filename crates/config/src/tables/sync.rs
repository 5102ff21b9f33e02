//! `[sync]`: whether directors replicate connections.

use ipvs::Forward;

use super::cluster::Cluster;
use super::service::VirtualService;
use crate::diagnostic::{Diagnostic, Place};
use crate::reading::section::{Schema, Section};
use crate::reading::value;
use crate::report::Reported;

const SYNC: Schema =
    Schema { title: "[sync]", help: "write [sync], with its keys on the lines below", keys: &["enabled"] };

/// Reads the `enabled` key of `[sync]`, which switches IPVS connection synchronisation on or off.
pub(crate) fn sync(
    root: &Section<'_>,
    cluster: Option<&Cluster>,
    services: &[VirtualService],
) -> Result<Option<bool>, Reported> {
    let Some(section) = root.table("sync", &SYNC)? else { return Ok(None) };
    let Some(enabled) = section.optional_at("enabled", value::boolean)? else { return Ok(None) };
    if !enabled.value {
        return Ok(Some(false));
    }

    if cluster.is_none() {
        let what = "there is no other director with which to synchronise connections";
        return Err(root.problems.add(enabled.span, what, "add a [cluster], or remove [sync]"));
    }
    if let Some(VirtualService { name, .. }) = mixed_service(services) {
        let what =
            format!("the kernel synchronises no connections while {name} has realservers of another family");
        let help = "use realservers of the service's address family, or write enabled = false";
        return Err(root.problems.add(enabled.span, what, help));
    }
    Ok(Some(true))
}

/// The first service with an IPv4 address and an IPv6 realserver, or the other way round. The kernel refuses such realservers while it
/// synchronises connections.
pub(crate) fn mixed_service(services: &[VirtualService]) -> Option<&VirtualService> {
    services.iter().find(|service| {
        let mut tunnelled =
            service.servers().filter(|(_, destination)| matches!(destination.forward, Forward::Tunnel(_)));
        tunnelled.any(|(endpoint, _)| service.ids.iter().any(|id| id.family() != endpoint.family()))
    })
}

/// The warning for a cluster in which mixed address families implicitly disable connection synchronisation.
pub(crate) fn warning(services: &[VirtualService]) -> Option<Diagnostic> {
    let VirtualService { name, .. } = mixed_service(services)?;
    let what = format!(
        "connections break when a VIP moves, because the kernel does not synchronise them while service \
         {name} has realservers of another address family"
    );
    Some(Diagnostic::warning(Place::File, what, "write enabled = false in [sync] if that is intended"))
}
