//! Decides who answers for an address that the files of two nodes give to different VIPs.
//!
//! Leases exclude a second owner of a VIP, not of an address. For example, lb1 owns `web` and lb2 owns `mail`, and an operator moves an
//! address from `web` to `mail`, but reloads only lb2. Both directors then have a lease for that address. The committed document
//! decides: lb2 yields the address until the document has the change, and from then on lb1 yields it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::Core;
use crate::cib::Declaration;
use crate::format_level::Feature;
use crate::placement::file_digest;
use crate::types::VipId;

/// How the addresses in this node's file differ from those in the committed document.
#[derive(Debug, Default)]
pub(super) struct AddressConflicts {
    /// The addresses in the file that the document gives to another VIP, each with that VIP.
    other_vips: BTreeMap<IpAddr, VipId>,
    lacks_committed_address: bool,
}

impl AddressConflicts {
    pub(super) fn new(local: &Declaration, committed: &Declaration) -> Self {
        let local = vips_by_address(local);
        let mut conflicts = Self::default();
        for (address, vip) in vips_by_address(committed) {
            if local.get(&address) == Some(&vip) {
                continue;
            }
            conflicts.lacks_committed_address = true;
            if local.contains_key(&address) {
                conflicts.other_vips.insert(address, vip);
            }
        }
        conflicts
    }
}

fn vips_by_address(declaration: &Declaration) -> BTreeMap<IpAddr, VipId> {
    let mut vips = BTreeMap::new();
    for vip in &declaration.vips {
        let id = VipId::of(&vip.name);
        for address in vip.addresses.iter().filter_map(|net| without_prefix_length(net)) {
            vips.insert(address, id);
        }
    }
    vips
}

fn without_prefix_length(net: &str) -> Option<IpAddr> {
    net.split('/').next()?.parse().ok()
}

impl Core {
    /// The addresses for which this node must not answer, even with a lease on the VIP that has them in its file.
    #[must_use]
    pub fn yielded_addresses(&self) -> BTreeSet<IpAddr> {
        let conflicts = self.address_conflicts.other_vips.iter();
        let yielded = conflicts.filter(|(_, vip)| self.is_served_as_committed(**vip));
        yielded.map(|(address, _)| *address).collect()
    }

    /// Whether a peer may have or want this VIP with the addresses of the document. This node gives an address only to such a peer;
    /// otherwise nobody would serve it.
    fn is_served_as_committed(&self, vip: VipId) -> bool {
        if !self.compares_addresses() {
            return false;
        }
        // The DC can hear an owner that this node does not hear, and whose file is therefore unknown.
        let alive = self.membership.alive(&self.env);
        if self.placements.owner(vip).is_some_and(|owner| !alive.contains(owner)) {
            return true;
        }
        let mut heartbeats =
            self.env.settings.others().filter_map(|node| self.membership.heartbeat(&self.env, node));
        heartbeats.any(|heartbeat| {
            // A peer with the same file has no conflict with this node, but can already know a later document.
            let has_other_file =
                file_digest(heartbeat.status.config_digest) != file_digest(self.status.config_digest);
            has_other_file
                && heartbeat.lease_requests.contains(&vip)
                && !heartbeat.status.lacks_committed_address
        })
    }

    fn compares_addresses(&self) -> bool {
        self.membership.format_level(&self.env).has(Feature::CommittedAddresses)
    }

    /// See [`NodeStatus::lacks_committed_address`](crate::message::NodeStatus::lacks_committed_address).
    pub(super) fn lacks_committed_address(&self) -> bool {
        self.address_conflicts.lacks_committed_address && self.compares_addresses()
    }

    pub(super) fn update_address_conflicts(&mut self) {
        let reported = self.lacks_committed_address();
        let committed = &self.replica.committed().cib().declaration;
        self.address_conflicts = AddressConflicts::new(&self.env.settings.declaration, committed);
        self.out.urgent |= self.lacks_committed_address() != reported;
    }
}
