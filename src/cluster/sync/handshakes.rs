//! Keeps IPVS and conntrack on the next owner in agreement about the realserver of a TCP handshake with source NAT.
//!
//! Conntrack entries move with the VIP, but half-open IPVS connections follow after a scan. If the client repeats its SYN in between, the
//! next owner can choose web2 while conntrack expects the answer from web1, and the client would wait until it gives up.
//! The kernel can delete the conntrack entry together with the overruled connection. The client's next SYN then creates a new entry.

use std::collections::HashSet;
use std::net::SocketAddr;

use ipvs::sync::{append, append_active, records};

use crate::config::IpProtocol;
use crate::kernel::nat::conntrack::transfer::ServiceFlow;

/// The client and the service of each TCP flow with source NAT that the next owner has got.
#[derive(Default)]
pub(super) struct TransferredFlows(HashSet<(SocketAddr, SocketAddr)>);

impl TransferredFlows {
    pub(super) fn add(&mut self, open: &[ServiceFlow]) {
        let tcp = open.iter().filter(|it| it.protocol == IpProtocol::Tcp.number());
        self.0.extend(tcp.filter(|it| it.source != it.client).map(|it| (it.client, it.service)));
    }

    /// Returns the scanned records, changed so that the handshakes of transferred flows overrule the next owner's choice. Other handshakes
    /// can have completed with that choice.
    pub(super) fn pin_handshakes(&self, scanned: &[u8]) -> Vec<u8> {
        let mut pinned = Vec::with_capacity(scanned.len());
        for record in records(scanned).flatten() {
            if record.handshake().is_some_and(|it| self.0.contains(&it)) {
                append_active(&mut pinned, record);
            } else {
                append(&mut pinned, record);
            }
        }
        pinned
    }
}
