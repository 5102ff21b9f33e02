//! Transfers all conntrack entries of a VIP at its handover, as releases before format level 5 do.

use std::collections::{BTreeSet, HashSet};
use std::net::SocketAddr;

use config::IpProtocol;
use failover::VipId;
use ipvs::sync::Fields;
use kernel::nat::conntrack::transfer::{self, ServiceFlow};

use crate::peers::PeerError;
use crate::sync::Context;

/// Lists the conntrack entries of services with `source_nat` at these VIPs.
pub(in crate::sync) async fn list(context: &Context, vips: &BTreeSet<VipId>) -> Vec<ServiceFlow> {
    if !context.inputs.borrow().has_source_nat {
        return Vec::new();
    }
    let addresses = context.settings.addresses(vips);
    let flows = tokio::task::spawn_blocking(move || transfer::list(&addresses)).await;
    flows.unwrap_or_else(|error| Err(error.into())).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot transfer the conntrack entries of services with source_nat");
        Vec::new()
    })
}

/// Adds conntrack entries of another director to the kernel.
pub(in crate::sync) async fn receive(
    context: &Context,
    mut flows: Vec<ServiceFlow>,
) -> Result<(), PeerError> {
    if !flows.iter().all(|flow| flow.is_valid(&context.addresses)) {
        return Err(PeerError::Malformed);
    }
    // After a handover that timed out, a new connection may already use the port of a closed flow, and must keep its entry.
    let served = context.settings.addresses(&context.owned());
    let is_served =
        |flow: &ServiceFlow| served.contains(&flow.service.ip()) || served.contains(&flow.source.ip());
    flows.retain(|flow| !(flow.is_closed && is_served(flow)));
    let added = tokio::task::spawn_blocking(move || transfer::add(&flows)).await;
    if let Err(error) = added.unwrap_or_else(|error| Err(error.into())) {
        tracing::warn!(%error, "cannot add the conntrack entries of services with source_nat");
    }
    Ok(())
}

/// The client and the service of each TCP flow with source NAT that the next owner has got.
///
/// Conntrack entries move with the VIP, but half-open IPVS connections follow. If the client repeats its SYN in between, the next owner can
/// choose web2 while conntrack expects the answer from web1, and the client would wait until it gives up. The kernel can delete the
/// conntrack entry together with the overruled connection. The client's next SYN then creates a new entry.
#[derive(Default)]
pub(in crate::sync) struct TransferredFlows(HashSet<(SocketAddr, SocketAddr)>);

impl TransferredFlows {
    pub(in crate::sync) fn add(&mut self, open: &[ServiceFlow]) {
        let tcp = open.iter().filter(|flow| flow.protocol == IpProtocol::Tcp.number());
        self.0.extend(tcp.filter(|flow| flow.source != flow.client).map(|flow| (flow.client, flow.service)));
    }

    /// Makes the handshake of a transferred flow overrule the next owner's choice. Other handshakes can have completed with that choice.
    pub(in crate::sync) fn pin<'a>(&self, fields: Fields<'a>) -> Fields<'a> {
        let is_handshake = fields.is_tcp() && fields.is_half_open();
        if is_handshake && self.0.contains(&(fields.client, fields.virtual_)) {
            fields.into_active()
        } else {
            fields
        }
    }
}
