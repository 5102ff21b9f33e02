use super::*;
use crate::fake::ethernet;

fn interface(name: &str) -> Interface {
    Interface::new(name).unwrap()
}

/// The interface and the source of the path to `gateway`. The VIP 192.0.2.205 is on `eth1`.
fn path(
    addresses: &[(&str, &str)],
    routes: &[(&str, &str)],
    unplugged: &str,
    gateway: &str,
) -> Option<String> {
    let link = |(index, name): (u32, &str)| {
        let carrier = name != unplugged;
        let link = Link { carrier, ..ethernet(index, [2; 6]) };
        (interface(name), link)
    };
    let address = |(name, net): &(&str, &str)| InterfaceAddress {
        interface: interface(name),
        net: net.parse().unwrap(),
    };
    let gateways: Vec<_> = routes.iter().map(|(name, via)| (interface(name), via.parse().unwrap())).collect();
    let networks = Networks {
        links: &(1..).zip(["eth0", "eth1"]).map(link).collect(),
        own_addresses: &addresses.iter().chain(&[("eth1", "192.0.2.205/24")]).map(address).collect(),
        vips: &["192.0.2.205".parse().unwrap()].into(),
        vip_interfaces: &[interface("eth1")].into(),
        gateways: &gateways,
    };
    let path = networks.path_to(gateway.parse().unwrap())?;
    Some(format!("{} {}", path.interface, path.request.source))
}

#[test]
fn the_interface_of_the_vips_is_preferred_while_it_has_a_carrier() {
    let both = [("eth0", "192.0.2.31/24"), ("eth1", "192.0.2.21/24")];
    assert_eq!(path(&both, &[], "", "192.0.2.1").unwrap(), "eth1 192.0.2.21");
    assert_eq!(path(&both, &[], "eth1", "192.0.2.1").unwrap(), "eth0 192.0.2.31");
}

#[test]
fn a_path_needs_an_own_address_and_a_network_or_a_route() {
    assert_eq!(path(&[], &[("eth1", "192.0.2.1")], "", "192.0.2.1"), None);
    let single = [("eth0", "198.51.100.7/32")];
    assert_eq!(path(&single, &[], "", "172.31.1.1"), None);
    assert_eq!(path(&single, &[("eth0", "172.31.1.1")], "", "172.31.1.1").unwrap(), "eth0 198.51.100.7");
}

#[test]
fn a_link_local_gateway_is_asked_only_in_its_own_network() {
    let both = [("eth0", "fe80::31/64"), ("eth0", "2001:db8::31/64"), ("eth1", "fe80::21/64")];
    assert_eq!(path(&both, &[("eth0", "fe80::1")], "eth0", "fe80::1").unwrap(), "eth0 fe80::31");
    assert_eq!(path(&both, &[], "", "fe80::1").unwrap(), "eth1 fe80::21");
    assert_eq!(path(&both, &[], "", "2001:db8::1").unwrap(), "eth0 fe80::31");
}
