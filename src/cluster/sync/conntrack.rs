//! Tells conntrack about the connections with plain NAT that a new owner has inherited.
//!
//! A stateful firewall drops the packets of a realserver until conntrack knows their connection. The client's next packet would create the
//! entry, but a client that downloads sends nothing while it receives nothing. Unlike with source NAT, the entry follows from the IPVS
//! connection. The former owner therefore need not send anything, and may be dead. The VIP is served meanwhile.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use failover::VipId;
use ipvs::sync::{Record, records};
use ipvs::{Forward, Listing, ServiceId};

use super::Context;
use super::connections::Services;
use super::scan::{Scanned, Selection};
use crate::config::IpProtocol;
use crate::kernel::nat::conntrack::transfer::{self, ServiceFlow};

/// The lifetime in seconds of a UDP entry that gets no packet, as the default of `nf_conntrack_udp_timeout`.
const UDP_TIMEOUT: u32 = 30;
/// IPVS keeps a finished UDP flow for minutes. The flows of a busy DNS service would fill conntrack's table, which has at least 65,536
/// entries on a machine with more than 1 GB.
const MAX_UDP_FLOWS: usize = 16_384;

/// Adds the conntrack entries of each VIP that this director acquires.
pub(super) async fn run(context: Arc<Context>) -> anyhow::Result<()> {
    let mut owned = context.owned.clone();
    // The owned VIPs whose connections have their entries.
    let mut done = BTreeSet::new();
    loop {
        let vips: BTreeSet<VipId> = owned.borrow_and_update().keys().copied().collect();
        done.retain(|vip| vips.contains(vip));
        let pending = &vips - &done;
        // A change cancels the scan, so that VIPs which arrive together share the next scan.
        tokio::select! {
            changed = owned.changed() => changed?,
            () = context.repaired.notified() => done.clear(),
            result = add_entries(&context, &pending), if !pending.is_empty() => {
                if let Err(error) = result {
                    tracing::warn!(%error, "cannot add the conntrack entries of inherited connections");
                }
                done = vips;
            }
        }
    }
}

/// Ends with the first batch that has an error, which usually means that conntrack's table is full.
async fn add_entries(context: &Context, vips: &BTreeSet<VipId>) -> io::Result<()> {
    let sources = Arc::clone(&context.inputs.borrow().tracked_services);
    let untranslated = sources.iter().filter(|service| !service.is_translated());
    let tracked: BTreeSet<ServiceId> = untranslated.map(|service| service.id).collect();
    let listing = context.listings.latest();
    if !has_nat(&listing, &tracked) {
        return Ok(());
    }
    let services = Services::new(&listing, &context.inputs.borrow().marks);
    let is_tracked = |record: &Record<'_>| {
        services.destination_of(*record).is_some_and(|(service, _)| tracked.contains(&service))
    };
    let mut scan = context.scan(vips, Selection::Synchronised);
    let mut udp_flows = 0;
    while let Some(scanned) = scan.recv().await {
        let Scanned::Records(batch) = scanned else { continue };
        let mut flows = Vec::new();
        for entry in records(&batch).flatten().filter(is_tracked).filter_map(flow) {
            let is_udp = entry.protocol == IpProtocol::Udp.number();
            udp_flows += usize::from(is_udp);
            if !is_udp || udp_flows <= MAX_UDP_FLOWS {
                flows.push(entry);
            }
        }
        tokio::task::spawn_blocking(move || transfer::add_missing(&flows)).await??;
    }
    Ok(())
}

fn has_nat(listing: &Listing, tracked: &BTreeSet<ServiceId>) -> bool {
    let services = listing.services.iter().filter(|service| tracked.contains(&service.id));
    let mut realservers = services.flat_map(|service| &service.destinations);
    realservers.any(|realserver| realserver.destination.forward == Forward::Masquerade)
}

fn flow(record: Record<'_>) -> Option<ServiceFlow> {
    if !record.is_open_by_nat() {
        return None;
    }
    let protocol = if record.flow().is_some() { IpProtocol::Udp } else { IpProtocol::Tcp };
    Some(ServiceFlow {
        protocol: protocol.number(),
        client: record.client(),
        service: (record.virtual_address(), record.virtual_port()).into(),
        realserver: record.realserver()?.into(),
        source: record.client(),
        timeout: if protocol == IpProtocol::Udp { UDP_TIMEOUT } else { record.timeout() },
        is_closed: false,
        ftp: None,
    })
}
