//! Finds the interfaces that a file, which all directors share, means on this machine.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use nix::net::if_::{if_indextoname, if_nametoindex};

use super::address::Addresses;
use super::state::{InterfaceAddress, KernelState};
use crate::config::{Config, Interface, Vip};

/// Replaces alternative names and `auto` in the VIPs by the kernel's names. A name that is not found stays, and counts as missing.
///
/// `active` are the VIPs of the running daemon.
#[must_use]
pub fn resolve(mut config: Config, active: &[Vip]) -> Config {
    let Ok(kernel) = Addresses::open().and_then(|mut addresses| addresses.read()) else { return config };
    let resolver = Resolver::new(&config, &kernel);
    for vip in &mut config.vips {
        let former = active
            .iter()
            .find(|known| known.name == vip.name && known.declared_interface == vip.declared_interface);
        vip.interface =
            resolver.of_vip(vip, former.map_or(&vip.declared_interface, |known| &known.interface));

        let of_routes = vip.routes.iter_mut().map(|route| &mut route.interface);
        let of_snat = vip.snat.iter_mut().filter_map(|snat| snat.traffic.out.as_mut());
        for name in of_routes.chain(of_snat) {
            if *name == vip.declared_interface {
                name.clone_from(&vip.interface);
            } else if let Some(found) = resolver.by_name(name) {
                *name = found;
            }
        }
    }
    config
}

/// The interfaces that [`resolve`] would now select in place of those in `config`.
#[must_use]
pub fn changed(config: &Config, kernel: &KernelState) -> Vec<Interface> {
    let is_plain =
        |vip: &Vip| vip.interface == vip.declared_interface && kernel.links.contains_key(&vip.interface);
    if config.is_witness || config.vips.iter().all(is_plain) {
        return Vec::new();
    }
    let resolver = Resolver::new(config, kernel);
    let found = config.vips.iter().map(|vip| (vip, resolver.of_vip(vip, &vip.interface)));
    found.filter(|(vip, interface)| vip.interface != *interface).map(|(_, interface)| interface).collect()
}

struct Resolver<'a> {
    kernel: &'a KernelState,
    /// The addresses that stay on this machine, except those on `lo`.
    own: Vec<&'a InterfaceAddress>,
}

impl<'a> Resolver<'a> {
    fn new(config: &Config, kernel: &'a KernelState) -> Self {
        let vips: BTreeSet<IpAddr> = config.vip_addresses().collect();
        let loopback = kernel.loopback();
        let is_own = |address: &&InterfaceAddress| {
            !vips.contains(&address.net.addr()) && Some(&address.interface) != loopback
        };
        Self { kernel, own: kernel.addresses.iter().filter(is_own).collect() }
    }

    /// A VIP keeps its `present` interface while no other is found, for example while DHCP replaces the machine's address.
    fn of_vip(&self, vip: &Vip, present: &Interface) -> Interface {
        let mut found = self.by_name(&vip.declared_interface);
        if found.is_none() && vip.declared_interface.is_auto() {
            found = vip.addresses.iter().find_map(|net| self.by_network(*net, present));
        }
        found.unwrap_or_else(|| present.clone())
    }

    fn by_name(&self, name: &Interface) -> Option<Interface> {
        if self.kernel.links.contains_key(name) {
            return Some(name.clone());
        }
        let primary = if_nametoindex(name.as_str()).and_then(if_indextoname).ok()?;
        Interface::new(primary.to_str().ok()?)
    }

    /// Of several interfaces in the network, the longest prefix wins, then the interface that has the VIP, and then the first name.
    fn by_network(&self, net: IpNet, present: &Interface) -> Option<Interface> {
        let candidates = self.own.iter().rev().filter(|own| own.net.contains(&net.addr()));
        let best = candidates.max_by_key(|own| {
            let has_vip =
                self.kernel.has_address(&InterfaceAddress { interface: own.interface.clone(), net });
            (own.net.prefix_len(), own.interface == *present, has_vip)
        });
        best.map(|own| own.interface.clone())
    }
}
