//! Decides who answers for an address that the files of two nodes give to different VIPs.
//!
//! Leases exclude a second owner of a VIP, not of an address. For example, lb1 owns `web` and lb2 owns `mail`, and an operator moves an
//! address from `web` to `mail`, but reloads only lb2. Both directors then have a lease for that address. The committed document
//! decides: lb2 yields the address until the document has the change, and from then on lb1 yields it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::Core;
use crate::cib::Declaration;
use crate::placement::file_digest;
use crate::types::VipId;

/// The addresses in this node's file that the committed document gives to another VIP, each with that VIP.
#[derive(Debug)]
pub(super) struct AddressConflicts(BTreeMap<IpAddr, VipId>);

impl AddressConflicts {
    pub(super) fn new(local: &Declaration, committed: &Declaration) -> Self {
        let local = vips_by_address(local);
        let mut conflicts = vips_by_address(committed);
        conflicts.retain(|address, vip| local.get(address).is_some_and(|local_vip| local_vip != vip));
        Self(conflicts)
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
        let conflicts = self.address_conflicts.0.iter();
        let yielded = conflicts.filter(|(_, vip)| self.has_owner_with_other_file(**vip));
        yielded.map(|(address, _)| *address).collect()
    }

    /// Without such an owner, nobody else answers for the address, and yielding it would stop its clients.
    fn has_owner_with_other_file(&self, vip: VipId) -> bool {
        let Some(owner) = self.placements.owner(vip) else { return false };
        if owner == self.env.settings.me {
            return false;
        }
        let Some(heartbeat) = self.membership.last_heartbeat(owner) else { return true };
        file_digest(heartbeat.status.config_digest) != file_digest(self.status.config_digest)
    }

    pub(super) fn update_address_conflicts(&mut self) {
        let committed = &self.replica.committed().cib().declaration;
        self.address_conflicts = AddressConflicts::new(&self.env.settings.declaration, committed);
    }
}
