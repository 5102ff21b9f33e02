//! Connections with source NAT whose client or realserver is a director.
//!
//! A standby has conntrack entries of its own with their tuples, and defers the copies until a takeover. Even then, IPVS drops the packets of
//! an inherited connection to a local address (`ip_vs_nat_xmit`). Such a connection counts as lost, and its client gets a reset.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use failover::{BootTime, VipId};
use ipvs::sync::{Fields, Messages};
use ipvs::{Protocol, TcpState};
use kernel::mirror::Established;
use kernel::nat::conntrack::transfer::{FlowKey, ServiceFlow};
use support::threads;

use super::mirror_key;
use super::services::SourceKind;
use crate::sync::mirror::{Mirror, STEP, Tally, Target};
use crate::sync::{Context, Inputs};

/// The record of a closed connection whose packets go to this machine's TCP: `IP_VS_CONN_F_LOCALNODE | IP_VS_CONN_F_INACTIVE`.
const LOCAL_AND_INACTIVE: u32 = 0x101;
/// The timeout of [`TcpState::Close`] in seconds.
const CLOSE_TIMEOUT: u32 = 10;

/// Whether a program on the owner has connected from the VIP. If this director is the realserver, a copy would rewrite its answers.
pub(in crate::sync) fn is_from_vip(context: &Context, inputs: &Inputs, fields: &Fields<'_>) -> bool {
    fields.client.ip() == fields.virtual_.ip() && context.translations.source_kind(inputs, fields).is_some()
}

/// This director's addresses, if any service has source NAT.
pub(in crate::sync) struct OwnServers(BTreeSet<IpAddr>);

impl OwnServers {
    pub(in crate::sync) fn new(inputs: &Inputs) -> Self {
        if !inputs.has_source_nat {
            return Self(BTreeSet::new());
        }
        Self(inputs.kernel.own_addresses().into_iter().collect())
    }

    /// Whether the kernel must not get the copies of a target. Each datagram would renew such a copy, and be dropped.
    pub(in crate::sync) fn withhold(&self, context: &Context, inputs: &Inputs, target: &Target) -> bool {
        target.group.is_connection
            && target.group.protocol == Some(Protocol::Udp)
            && self.contain(context, inputs, target)
    }

    /// Whether only their realserver keeps the connections of a target from continuing here.
    pub(in crate::sync) fn contain(&self, context: &Context, inputs: &Inputs, target: &Target) -> bool {
        self.0.contains(&target.realserver.ip())
            && threads::lock(&context.translations.services)
                .source_kind(inputs, target)
                .is_some_and(|kind| kind != SourceKind::Masqueraded)
    }
}

/// The number of copies whose realserver is this director.
pub(in crate::sync) fn count(context: &Context, vips: &BTreeSet<VipId>) -> Tally {
    if !context.inputs.borrow().has_source_nat {
        return Tally::default();
    }
    let vip_filter = context.own_connections(vips);
    let inputs = context.inputs.borrow();
    let servers = OwnServers::new(&inputs);
    let mut targets = context.feed.mirror().targets();
    targets
        .retain(|target, _| vip_filter.contains(&target.group) && servers.contain(context, &inputs, target));
    targets.into_iter().map(|(target, count)| target.group.tally(count.into())).sum()
}

/// Removes the deferred flows whose connections have ended.
pub(super) async fn remove_ended(context: &Context) {
    let keys: Vec<_> = context.translations.deferred().keys().copied().collect();
    for step in keys.chunks(STEP) {
        remove_if_ended(context, step);
        tokio::task::yield_now().await;
    }
}

fn remove_if_ended(context: &Context, keys: &[FlowKey]) {
    let mirror = context.feed.mirror();
    let now = BootTime::now();
    let mut deferred = context.translations.deferred();
    for key in keys {
        if deferred.get(key).is_some_and(|flow| !is_open(&mirror, flow, now)) {
            deferred.remove(key);
        }
    }
}

fn is_open(mirror: &Mirror, flow: &ServiceFlow, now: BootTime) -> bool {
    let Some(entry) = mirror.get(&mirror_key(flow.key()), now) else { return false };
    !entry.fields().has_ended() && entry.target().realserver == flow.realserver
}

/// Takes the deferred flows of these VIPs whose realserver is another machine.
pub(super) fn take_clients(context: &Context, vips: &BTreeSet<VipId>) -> Vec<ServiceFlow> {
    let servers = OwnServers::new(&context.inputs.borrow());
    take(context, vips, |flow| !servers.0.contains(&flow.realserver.ip()))
}

/// Ends the inherited connections to this director's own servers. Returns the TCP clients.
pub(super) async fn end_connections(
    context: &Context,
    vips: &BTreeSet<VipId>,
) -> io::Result<Vec<Established>> {
    let servers = OwnServers::new(&context.inputs.borrow());
    let now = BootTime::now();
    let mut messages = Messages::default();
    let mut clients = Vec::new();
    for flow in take(context, vips, |flow| servers.0.contains(&flow.realserver.ip())) {
        let key = mirror_key(flow.key());
        if key.is_tcp() {
            let refused = Fields {
                flags: LOCAL_AND_INACTIVE,
                state: TcpState::Close as u16,
                timeout: CLOSE_TIMEOUT,
                ..key
            };
            context.feed.mirror().insert(&refused, now, now);
            // Only an active record replaces the inherited entry. The second record then makes the new entry inactive.
            messages.push(&refused.into_active());
            messages.push(&refused);
            clients.extend(Established::of(&key));
        }
    }
    context.backup().await?.deliver(messages).await?;
    Ok(clients)
}

fn take(
    context: &Context,
    vips: &BTreeSet<VipId>,
    is_wanted: impl Fn(&ServiceFlow) -> bool,
) -> Vec<ServiceFlow> {
    let mirror = context.feed.mirror();
    let now = BootTime::now();
    let addresses = context.settings.addresses(vips);
    let mut deferred = context.translations.deferred();
    let taken = deferred.extract_if(|key, flow| addresses.contains(&key.service.ip()) && is_wanted(flow));
    taken.map(|(_, flow)| flow).filter(|flow| is_open(&mirror, flow, now)).collect()
}
