//! Finds the interfaces that a file, which all directors share, means on this machine.

use std::collections::BTreeSet;
use std::net::IpAddr;

use config::{Config, Interface, Vip};
use healthcheck::interface_index;
use ipnet::IpNet;
use nix::net::if_::if_indextoname;

use super::address::Addresses;
use super::state::{InterfaceAddress, KernelState};

/// Replaces alternative names and `auto` in the VIPs by the kernel's names. A name that is not found stays, and counts as missing.
///
/// `active` are the VIPs of the running daemon.
#[must_use]
pub fn resolve(mut config: Config, active: &[Vip]) -> Config {
    let Ok(kernel) = Addresses::open().and_then(|mut addresses| addresses.read()) else { return config };
    let resolver = Resolver::new(&config, &kernel);
    for vip in &mut config.vips {
        let former =
            active.iter().find(|running| running.name == vip.name && running.selects_same_interface(vip));
        vip.interface =
            resolver.of_vip(vip, former.map_or(&vip.declared_interface, |running| &running.interface));

        let route_interfaces = vip.routes.iter_mut().map(|route| &mut route.interface);
        let snat_interfaces = vip.snat.iter_mut().filter_map(|snat| snat.traffic.out.as_mut());
        for name in route_interfaces.chain(snat_interfaces) {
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
    let is_unresolved = |name: &&Interface| !kernel.links.contains_key(name);
    let is_plain =
        |vip: &Vip| vip.interface == vip.declared_interface && names(vip).all(|name| !is_unresolved(&name));
    let mut changed = Vec::new();
    if config.is_witness || config.vips.iter().all(is_plain) {
        return changed;
    }
    let resolver = Resolver::new(config, kernel);
    for vip in &config.vips {
        let interface = resolver.of_vip(vip, &vip.interface);
        if interface != vip.interface {
            changed.push(interface);
        }
        let further = names(vip).filter(|name| **name != vip.interface).filter(is_unresolved);
        changed.extend(further.filter_map(|name| resolver.by_name(name).filter(|found| found != name)));
    }
    changed
}

fn names(vip: &Vip) -> impl Iterator<Item = &Interface> {
    let route_interfaces = vip.routes.iter().map(|route| &route.interface);
    let snat_interfaces = vip.snat.iter().filter_map(|snat| snat.traffic.out.as_ref());
    route_interfaces.chain(snat_interfaces).chain([&vip.interface])
}

struct Resolver<'a> {
    kernel: &'a KernelState,
    /// The addresses of Ethernet interfaces that stay on this machine.
    own: Vec<&'a InterfaceAddress>,
}

impl<'a> Resolver<'a> {
    fn new(config: &Config, kernel: &'a KernelState) -> Self {
        let vips: BTreeSet<IpAddr> = config.vip_addresses().collect();
        let is_own = |address: &&InterfaceAddress| {
            !vips.contains(&address.net.addr())
                && kernel.links.get(&address.interface).is_some_and(|link| link.mac.is_some())
        };
        Self { kernel, own: kernel.addresses.iter().filter(is_own).collect() }
    }

    /// A VIP keeps its `present` interface while no other is found, for example while DHCP replaces the machine's address.
    fn of_vip(&self, vip: &Vip, present: &Interface) -> Interface {
        if let Some(named) = self.by_name(&vip.declared_interface) {
            return named;
        }
        if !vip.declared_interface.is_auto() {
            return present.clone();
        }
        // After a restart, only the VIP's addresses show the former choice.
        let present = if self.kernel.links.contains_key(present) {
            present
        } else {
            self.holder(vip).unwrap_or(present)
        };
        vip.addresses.iter().find_map(|net| self.by_network(*net, present)).unwrap_or_else(|| present.clone())
    }

    fn holder(&self, vip: &Vip) -> Option<&Interface> {
        let is_of_vip = |own: IpNet| vip.addresses.iter().any(|net| net.addr() == own.addr());
        let mut held = self.kernel.addresses.iter().filter(|address| is_of_vip(address.net));
        held.find(|address| Some(&address.interface) != self.kernel.loopback())
            .map(|address| &address.interface)
    }

    fn by_name(&self, name: &Interface) -> Option<Interface> {
        if self.kernel.links.contains_key(name) {
            return Some(name.clone());
        }
        let primary = interface_index(name.as_str()).and_then(if_indextoname).ok()?;
        Interface::new(primary.to_str().ok()?)
    }

    /// Of several interfaces in the network, the longest prefix wins, then the present interface, a carrier, and the first name.
    fn by_network(&self, net: IpNet, present: &Interface) -> Option<Interface> {
        // A wider network on another card, such as 10.0.0.0/8 for 10.7.0.50/24, is not the network of the VIP.
        let is_host = net.prefix_len() == net.max_prefix_len();
        let is_in_network =
            |own: IpNet| own.contains(&net.addr()) && (is_host || own.prefix_len() >= net.prefix_len());
        let candidates = self.own.iter().rev().filter(|own| is_in_network(own.net));
        let best = candidates.max_by_key(|own| {
            (own.net.prefix_len(), own.interface == *present, self.kernel.has_carrier(&own.interface))
        });
        best.map(|own| own.interface.clone())
    }
}
