//! The routes and rules that the configuration gives each VIP. `vip_routes` keeps them in the kernel.

use config::{Config, Name, VipRule};
use kernel::{InterfaceAddress, RoutingEntry};

/// The entries of one VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct VipRouting {
    pub(super) name: Name,
    pub(super) addresses: Vec<InterfaceAddress>,
    pub(super) entries: Vec<RoutingEntry>,
}

impl VipRouting {
    pub(super) fn rules(&self) -> impl Iterator<Item = &VipRule> {
        self.entries.iter().filter_map(|entry| match entry {
            RoutingEntry::Rule(rule) => Some(rule),
            RoutingEntry::Route(_) => None,
        })
    }
}

/// The VIPs that have routes or rules.
pub(super) fn of_config(config: &Config) -> Vec<VipRouting> {
    let mut all = Vec::new();
    for vip in config.vips.iter().filter(|vip| !vip.routes.is_empty() || !vip.rules.is_empty()) {
        let address = |&net| InterfaceAddress { interface: vip.interface.clone(), net };
        let routes = vip.routes.iter().cloned().map(RoutingEntry::Route);
        let rules = vip.rules.iter().cloned().map(RoutingEntry::Rule);
        all.push(VipRouting {
            name: vip.name.clone(),
            addresses: vip.addresses.iter().map(address).collect(),
            entries: routes.chain(rules).collect(),
        });
    }
    all
}
