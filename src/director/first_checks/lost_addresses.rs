//! Finds the addresses that clients or realservers use, and that a configuration takes away.
//!
//! No check would notice these losses. A realserver even keeps a removed gateway in its ARP cache, under traffic until the next failover.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipvs::{Family, Forward};

use super::changed_services::{Successor, addresses, candidates, fails, families, family_name, label};
use crate::config::{Config, VipNetworks};
use crate::kernel::KernelState;
use crate::realservers::health::HealthTracker;

pub(super) struct LostGateway {
    pub(super) address: IpAddr,
    /// Whether no other address is a likely gateway. lvsd cannot read the routes of realservers.
    pub(super) is_only_one: bool,
}

pub(super) struct LostAddresses<'a> {
    config: &'a Config,
    active: &'a Config,
    vips: BTreeSet<IpAddr>,
    former_vips: BTreeSet<IpAddr>,
    /// The addresses of the active file's owned VIPs, at their positions in `networks`.
    gateways: Vec<IpAddr>,
    networks: VipNetworks,
}

impl<'a> LostAddresses<'a> {
    pub(super) fn new(config: &'a Config, active: &'a Config) -> Self {
        let nets = || active.vips.iter().flat_map(|vip| &vip.addresses).copied();
        Self {
            config,
            active,
            vips: config.vip_addresses().collect(),
            former_vips: active.vip_addresses().collect(),
            gateways: nets().map(|net| net.addr()).collect(),
            networks: VipNetworks::new(nets().map(std::iter::once)),
        }
    }

    /// Describes the VIPs that lose a whole address family, unless another VIP takes these addresses.
    pub(super) fn of_vips(&self) -> impl Iterator<Item = String> {
        self.config.vips.iter().filter_map(|vip| {
            let old = vip.predecessor(&self.active.vips)?;
            let keeps_family =
                |address: &IpAddr| vip.addresses.iter().any(|net| net.addr().is_ipv4() == address.is_ipv4());
            let mut former = old.addresses.iter().map(ipnet::IpNet::addr);
            let lost = former.find(|address| !self.vips.contains(address) && !keeps_family(address))?;
            Some(format!(
                "vip {} would lose {lost}, and have no {} address",
                vip.name,
                family_name(lost.into())
            ))
        })
    }

    /// Describes why the clients of a service, or those of one family, would find no address.
    pub(super) fn of_service(
        &self,
        successor: &Successor<'_>,
        health: &HealthTracker,
        kernel: &KernelState,
    ) -> Option<String> {
        let Successor { old, new, family } = *successor;
        let name = label(&new.name, family);
        let address = addresses(new, family).next()?;
        let is_absent = |address| {
            !self.vips.contains(&address)
                && (self.former_vips.contains(&address) || !kernel.is_local(address))
        };
        if addresses(old, family).any(|address| self.former_vips.contains(&address))
            && addresses(new, family).all(is_absent)
        {
            return Some(format!("service {name} would be unreachable: no VIP has its address {address}"));
        }

        let lost: Family = *families(old).difference(&families(new)).next()?;
        let was_served = candidates(old, Some(lost), health).any(|(_, status)| !fails(status));
        let mut offered = self.config.services.iter().flat_map(|service| &service.first_ids);
        let has_moved = offered.any(|id| id.family() == lost && old.first_ids.contains(id));
        (was_served && !has_moved)
            .then(|| format!("service {name} would have no {} address", family_name(lost)))
    }

    /// A removed address of a VIP, if each working realserver needs a gateway and loses such an address in its network.
    pub(super) fn gateway_of(
        &self,
        successor: &Successor<'_>,
        health: &HealthTracker,
    ) -> Option<LostGateway> {
        let Successor { old, new, family } = *successor;
        if new.ids.is_empty() || new.source_nat || old.source_nat {
            return None;
        }
        let mut lost = None;
        let mut keeps_neighbour = false;
        for (realserver, _) in candidates(new, family, health).filter(|(_, status)| !fails(*status)) {
            if realserver.destination.forward != Forward::Masquerade {
                return None;
            }
            let neighbours = || {
                let positions = self.networks.gateways_of(realserver.endpoint.address());
                positions.filter_map(|position| self.gateways.get(position).copied())
            };
            lost = Some(neighbours().find(|address| !self.vips.contains(address))?);
            keeps_neighbour |= neighbours().any(|address| self.vips.contains(&address));
        }

        let address = lost?;
        // The gateway of a cluster must move, but that of a single director can be its own address.
        let may_be_only_for_clients = self.active.cluster.is_none()
            && self.active.services.iter().any(|service| service.has_address(address));
        Some(LostGateway { address, is_only_one: !keeps_neighbour && !may_be_only_for_clients })
    }
}
