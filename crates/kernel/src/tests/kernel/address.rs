use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;

use config::Interface;
use ipnet::IpNet;

use super::eventually;
use crate::InterfaceAddress;
use crate::address::{Addresses, FOREVER};
use crate::rtnetlink::{Changes, Error, NetlinkMonitor};
use crate::test_network::{enter_new_network, interface, ip};

/// The addresses of an interface, as `ip` lists them.
fn listed(interface: &str) -> Vec<String> {
    let lines = ip(&format!("-o addr show dev {interface} scope global"));
    lines.lines().map(|line| line.split_whitespace().nth(3).unwrap().to_owned()).collect()
}

#[test]
#[ignore = "needs the lab's kernel"]
fn adding_and_removing_an_address_is_idempotent() {
    enter_new_network();
    ip("link add eth0 type dummy");
    ip("link set eth0 up");
    let eth0 = interface("eth0");
    let mut addresses = Addresses::open().unwrap();
    for net in ["192.168.71.205/24", "192.168.71.206/32", "2001:db8::205/64", "2001:db8::206/128"] {
        let net: IpNet = net.parse().unwrap();
        for attempt in ["first", "again"] {
            addresses.add(&eth0, net).unwrap();
            assert_eq!(listed("eth0"), [net.to_string()], "{attempt}");
        }
        let link_local = "fe80::/10".parse::<IpNet>().unwrap();
        let ours = addresses.list().unwrap().into_iter();
        let ours = ours.filter(|address| address.interface == eth0 && !link_local.contains(&address.net));
        let expected = InterfaceAddress { interface: eth0.clone(), net };
        assert_eq!(ours.collect::<Vec<_>>(), [expected]);
        for attempt in ["first", "again"] {
            addresses.remove(&eth0, net).unwrap();
            assert!(listed("eth0").is_empty(), "{attempt}");
        }
    }
}

#[test]
#[ignore = "needs the lab's kernel"]
fn a_replacement_that_outlasts_the_lease_leaves_nothing() {
    enter_new_network();
    ip("link add eth0 type dummy");
    ip("link set eth0 up");
    let eth0 = interface("eth0");
    let mut addresses = Addresses::open().unwrap();
    for net in ["192.168.71.205/24", "2001:db8::205/64"] {
        let net: IpNet = net.parse().unwrap();
        addresses.add(&eth0, net).unwrap();
        addresses.replace(&eth0, net, || None, |former| former == net).unwrap_err();
        assert_eq!(listed("eth0"), [net.to_string()], "without a lease, no replacement begins");

        let until_removal = || listed("eth0").contains(&net.to_string()).then_some(FOREVER);
        let result = addresses.replace(&eth0, net, until_removal, |former| former == net);
        assert!(matches!(result, Err(Error::LeaseExpired { .. })), "{result:?}");
        assert_eq!(listed("eth0"), [""; 0]);
        let routes = ip("route show table all");
        assert!(!routes.contains(&net.addr().to_string()), "{routes}");
    }
}

#[test]
#[ignore = "needs the lab's kernel"]
fn the_kernel_removes_an_address_after_its_lifetime() {
    enter_new_network();
    ip("link add eth0 type dummy");
    ip("link set eth0 up");
    let eth0 = interface("eth0");
    let mut addresses = Addresses::open().unwrap();
    for (own, net) in [("192.168.71.1/24", "192.168.71.205/24"), ("2001:db8::1/64", "2001:db8::205/64")] {
        ip(&format!("addr add {own} dev eth0"));
        let net: IpNet = net.parse().unwrap();
        for lifetime in [1000, FOREVER - 1, 1] {
            addresses.add_for(&eth0, net, lifetime).unwrap();
        }
        eventually("the kernel removes it", || !listed("eth0").contains(&net.to_string()));
        assert!(listed("eth0").contains(&own.to_owned()));
        let family = if net.addr().is_ipv4() { "-4" } else { "-6" };
        let route = ip(&format!("{family} route show {}", net.trunc()));
        assert!(route.contains("dev eth0") && !route.contains("expires"), "{route}");
    }
}

#[test]
#[ignore = "needs the lab's kernel"]
fn an_ipv6_address_is_usable_at_once() {
    enter_new_network();
    ip("link add eth0 type veth peer eth1");
    ip("link set eth0 up");
    ip("link set eth1 up");
    Addresses::open().unwrap().add(&interface("eth0"), "2001:db8::205/64".parse().unwrap()).unwrap();
    let line = ip("-o -6 addr show dev eth0 scope global");
    assert!(line.contains(" nodad ") && !line.contains("tentative"), "{line}");
    std::net::UdpSocket::bind("[2001:db8::205]:0").unwrap();
}

#[test]
#[ignore = "needs the lab's kernel"]
fn a_vip_does_not_become_the_source_address_of_the_host() {
    enter_new_network();
    ip("link add eth0 type dummy");
    ip("link set eth0 up");
    let table =
        [("192.0.2.1/24", "192.0.2.2/24", "192.0.2.9"), ("2001:db8::1/64", "2001:db8::2/64", "2001:db8::9")];
    for (own, vip, peer) in table {
        ip(&format!("addr add {own} dev eth0"));
        Addresses::open().unwrap().add(&interface("eth0"), vip.parse().unwrap()).unwrap();
        let way = ip(&format!("-o route get {peer}"));
        let source = format!(" src {} ", own.split('/').next().unwrap());
        assert!(way.contains(&source), "{way}");
    }
}

#[test]
#[ignore = "needs the lab's kernel"]
fn adding_an_address_to_a_missing_interface_fails() {
    enter_new_network();
    let net = "192.168.71.205/24".parse().unwrap();
    let mut addresses = Addresses::open().unwrap();
    addresses.remove(&interface("eth7"), net).unwrap();
    let error = addresses.add(&interface("eth7"), net).unwrap_err();
    assert!(matches!(error, Error::NoInterface { .. }), "{error:?}");

    ip("link add eth0 type dummy");
    ip("link property add dev eth0 altname eth7");
    let error = addresses.add(&interface("eth7"), net).unwrap_err();
    assert!(matches!(error, Error::NoInterface { .. }), "an alternative name: {error:?}");
}

#[test]
#[ignore = "needs the lab's kernel"]
fn the_error_says_that_ipv6_is_disabled() {
    enter_new_network();
    ip("link add eth0 type dummy");
    fs::write("/proc/sys/net/ipv6/conf/eth0/disable_ipv6", "1").unwrap();
    let net = "2001:db8::205/64".parse().unwrap();
    let error = Addresses::open().unwrap().add(&interface("eth0"), net).unwrap_err();
    assert!(matches!(error, Error::Ipv6Disabled { .. }), "{error:?}");
}

#[test]
#[ignore = "needs the lab's kernel"]
fn removing_a_primary_address_keeps_secondary_addresses() {
    enter_new_network();
    for promote in ["0", "1"] {
        ip("link add eth0 type dummy");
        ip("link set eth0 up");
        fs::write("/proc/sys/net/ipv4/conf/eth0/promote_secondaries", promote).unwrap();
        ip("addr add 192.0.2.1/24 dev eth0");
        ip("addr add 192.0.2.2/24 brd 192.0.2.255 dev eth0 label eth0:two");
        ip("addr add 192.0.2.3/24 dev eth0 valid_lft 4000 preferred_lft 3000");
        ip("addr add 192.0.2.4/32 dev eth0");
        ip("addr add 198.51.100.1/24 dev eth0");
        let mut addresses = Addresses::open().unwrap();
        let eth0 = interface("eth0");

        addresses.remove(&eth0, "192.0.2.1/24".parse().unwrap()).unwrap();
        let mut rest = listed("eth0");
        rest.sort();
        assert_eq!(rest, ["192.0.2.2/24", "192.0.2.3/24", "192.0.2.4/32", "198.51.100.1/24"], "{promote}");
        let two = ip("-o addr show dev eth0 to 192.0.2.2");
        assert!(two.contains("brd 192.0.2.255") && two.contains("eth0:two"), "{two}");
        assert!(!two.contains("secondary"), "{two}");
        let three = ip("addr show dev eth0 to 192.0.2.3");
        assert!(three.contains("secondary") && !three.contains("forever"), "{three}");
        assert!(ip("route get 192.0.2.77").contains("dev eth0 src 192.0.2.2"));

        addresses.remove(&eth0, "192.0.2.3/24".parse().unwrap()).unwrap();
        assert_eq!(listed("eth0").len(), 3, "{promote}");
        ip("link del eth0");
    }
}

#[test]
#[ignore = "needs the lab's kernel"]
fn routes_come_back_with_the_next_address_of_an_interface() {
    enter_new_network();
    ip("link add eth0 type dummy");
    ip("link set eth0 up");
    let eth0 = interface("eth0");
    let mut addresses = Addresses::open().unwrap();
    let [first, second, outside] =
        ["192.0.2.1/24", "192.0.2.2/24", "198.51.100.1/24"].map(|net| net.parse::<IpNet>().unwrap());
    addresses.add(&eth0, first).unwrap();
    addresses.add(&eth0, second).unwrap();
    ip("route add default via 192.0.2.254 metric 7");
    ip("route add 203.0.113.0/24 via 192.0.2.253 proto static");
    // A routing daemon adds its routes again by itself.
    ip("route add 203.0.114.0/24 via 192.0.2.253 proto bird");
    let configured = || (ip("route show default"), ip("route show 203.0.113.0/24"));
    let before = configured();
    assert!(!before.0.is_empty() && !before.1.is_empty());

    addresses.remove(&eth0, first).unwrap();
    assert_eq!(configured(), before, "the interface has another address");
    assert_eq!(fs::read_to_string("/proc/sys/net/ipv4/conf/eth0/promote_secondaries").unwrap().trim(), "0");
    addresses.remove(&eth0, second).unwrap();
    assert_eq!(ip("route"), "");
    addresses.add(&eth0, outside).unwrap();
    assert_eq!(configured(), Default::default(), "their routers are not reachable");
    addresses.add(&eth0, first).unwrap();
    assert_eq!(configured(), before);
    assert_eq!(ip("route show 203.0.114.0/24"), "");
}

#[test]
#[ignore = "needs the lab's kernel"]
fn an_address_is_removed_with_its_prefix_or_any_prefix() {
    enter_new_network();
    ip("link add eth0 type dummy");
    ip("link set eth0 up");
    let eth0 = interface("eth0");
    let mut addresses = Addresses::open().unwrap();
    // (removed address, existing addresses, remaining addresses)
    let cases = [
        ("192.0.2.1/24", &["192.0.2.1/32"][..], &[][..]),
        (
            "192.0.2.1/24",
            &["192.0.2.1/24", "192.0.2.2/24", "192.0.2.1/25", "192.0.2.3/25"],
            &["192.0.2.2/24", "192.0.2.3/25"],
        ),
        ("2001:db8::1/64", &["2001:db8::1/128", "2001:db8::2/64"], &["2001:db8::2/64"]),
    ];
    for (removed, there, stay) in cases {
        for net in there {
            ip(&format!("addr add {net} dev eth0"));
        }
        let removed: IpNet = removed.parse().unwrap();
        let others = there.iter().filter(|net| **net != removed.to_string()).count();
        addresses.remove(&eth0, removed).unwrap();
        assert_eq!(listed("eth0").len(), others, "{removed} of {there:?}, but none with another prefix");
        addresses.remove_any_prefix(&eth0, removed).unwrap();
        let mut rest = listed("eth0");
        rest.sort();
        assert_eq!(rest, stay, "{removed} of {there:?}");
        ip("addr flush dev eth0 scope global");
    }
}

#[test]
#[ignore = "needs the lab's kernel"]
fn links_are_described() {
    enter_new_network();
    ip("link add eth0 address 02:00:00:00:02:15 type veth peer eth1");
    ip("link set eth0 up");
    ip("link add vlan.7 link eth0 type vlan id 7");
    ip("link add tunnel type ipip remote 192.0.2.1");
    let mut addresses = Addresses::open().unwrap();
    let links = addresses.links().unwrap();
    let mac = Some([2, 0, 0, 0, 2, 0x15]);
    let described: BTreeMap<_, _> = links
        .iter()
        .map(|(name, link)| (name.as_str(), (link.mac == mac, link.up, link.carrier, link.loopback)))
        .collect();
    assert_eq!(described["lo"], (false, true, true, true));
    assert_eq!(described["eth0"], (true, true, false, false));
    assert_eq!(described["vlan.7"], (true, false, false, false));
    assert_eq!(described["tunnel"], (false, false, false, false));
    assert_eq!((links[&interface("lo")].mac, links[&interface("tunnel")].mac), (None, None));

    ip("link set eth1 up");
    let eth0 = addresses.links().unwrap()[&interface("eth0")];
    assert!(eth0.carrier);
    assert!(ip("-o link show eth0").starts_with(&format!("{}: eth0@", eth0.index)));
}

#[test]
#[ignore = "needs the lab's kernel"]
fn a_thousand_addresses_are_listed_completely() {
    enter_new_network();
    ip("link add eth0 type dummy");
    let eth0 = interface("eth0");
    let mut addresses = Addresses::open().unwrap();
    let nets = (0..1000_u32).map(|n| format!("10.{}.{}.1/24", n / 256, n % 256));
    let mut nets: Vec<_> = nets.collect();
    for net in &nets {
        addresses.add(&eth0, net.parse().unwrap()).unwrap();
    }
    let listed = addresses.list().unwrap();
    let of_eth0 = listed.iter().filter(|address| address.interface == eth0);
    let mut of_eth0: Vec<_> = of_eth0.map(|address| address.net.to_string()).collect();
    nets.sort();
    of_eth0.sort();
    assert_eq!(of_eth0, nets);
}

#[test]
#[ignore = "needs the lab's kernel"]
fn changes_are_noticed() {
    enter_new_network();
    let mut notices = NetlinkMonitor::open().unwrap();
    assert_eq!(notices.drain().unwrap(), Changes::default());
    let nothing = Changes::default();
    let links = Changes { links: true, ..nothing };
    let addresses = Changes { addresses: true, ..nothing };
    let routes = Changes { routes: true, ..nothing };
    let cases = [
        ("link add eth0 type dummy", links),
        ("addr add 192.0.2.1/24 dev eth0", Changes { routes: true, ..addresses }),
        ("addr del 192.0.2.1/24 dev eth0", Changes { routes: true, ..addresses }),
        ("route add 203.0.113.0/24 dev lo", routes),
        ("route del 203.0.113.0/24 dev lo", routes),
        ("rule add from 203.0.113.0/24 table 7", routes),
        ("nexthop add id 7 blackhole", routes),
        ("-6 route add 2001:db9::/64 dev lo", nothing),
        (
            "route add local 203.0.113.1/32 dev lo table local proto 108",
            Changes { local_routes: true, ..nothing },
        ),
        (
            "route add local 2001:db9::1/128 dev lo table local proto 108",
            Changes { local_routes: true, ..nothing },
        ),
        ("link del eth0", links),
    ];
    for (command, expected) in cases {
        ip(command);
        assert_eq!(notices.drain().unwrap(), expected, "{command}");
        assert_eq!(notices.drain().unwrap(), Changes::default(), "{command}, second read");
    }
    // This case is the last one, because the kernel's duplicate address detection sends a notice from a work queue, at any later time.
    ip("addr add 2001:db8::1/64 dev lo");
    let notices = RefCell::new(notices);
    eventually("the IPv6 address is noticed", || notices.borrow_mut().drain().unwrap() == addresses);
}

#[test]
#[ignore = "needs the lab's kernel"]
fn lost_notices_are_reported_as_changes_of_everything() {
    enter_new_network();
    ip("link add eth0 type dummy");
    let mut notices = NetlinkMonitor::open().unwrap();
    let mut addresses = Addresses::open().unwrap();
    for last in 1..250 {
        let net = format!("10.0.0.{last}/32").parse().unwrap();
        addresses.add(&interface("eth0"), net).unwrap();
        addresses.remove(&interface("eth0"), net).unwrap();
    }
    let everything =
        Changes { links: true, addresses: true, routes: true, local_routes: true, filters: true };
    assert_eq!(notices.drain().unwrap(), everything);
    assert_eq!(notices.drain().unwrap(), Changes::default());
}

#[test]
#[ignore = "needs the lab's kernel"]
fn the_egress_interface_of_an_address_is_found() {
    enter_new_network();
    for (name, v4, v6) in [
        ("wide", "10.0.0.1/8", "2001:db8::1/32"),
        ("narrow", "10.1.2.1/24", "2001:db8:1:2::1/64"),
        ("twin", "10.1.2.2/24", "fd00::1/64"),
        ("outside", "192.0.2.1/24", "fd01::1/64"),
        ("off", "172.16.0.1/12", "fd02::1/64"),
    ] {
        ip(&format!("link add {name} type dummy"));
        ip(&format!("link set dev {name} up"));
        ip(&format!("addr add {v4} dev {name}"));
        ip(&format!("addr add {v6} dev {name} nodad"));
    }
    ip("link set dev off down");
    ip("addr add 10.3.0.1/16 dev outside noprefixroute");
    ip("addr add 10.4.0.1 peer 10.4.9.0/24 dev outside");
    ip("route add default via 192.0.2.254");
    ip("-6 route add default via fd01::254");
    ip("route add blackhole 203.0.113.0/24");
    ip("route add unreachable 198.51.100.0/24");
    ip("-6 route add prohibit 2001:db9::/64");
    ip("route add default dev twin table 7");
    ip("rule add to 10.5.0.0/16 table 7");

    let cases = [
        ("connected", "10.200.0.7", Some("wide")),
        ("connected, IPv6", "2001:db8:ffff::7", Some("wide")),
        ("the longest of the connected", "2001:db8:1:2::7", Some("narrow")),
        ("between two, what the kernel says", "10.1.2.7", Some("narrow")),
        ("through a gateway", "8.8.8.8", Some("outside")),
        ("through a gateway, IPv6", "2001:4860::8", Some("outside")),
        ("connected by an interface that is down", "172.16.0.7", Some("outside")),
        ("connected, but without a route", "10.3.0.7", Some("wide")),
        ("around a peer", "10.4.9.7", Some("outside")),
        ("not around an address that has a peer", "10.4.0.7", Some("wide")),
        ("by a rule", "10.5.0.7", Some("twin")),
        ("our own", "10.1.2.1", None),
        ("our own, IPv6", "2001:db8::1", None),
        ("loopback", "127.0.0.2", None),
        ("loopback, IPv6", "::1", None),
        ("a black hole", "203.0.113.1", None),
        ("unreachable", "198.51.100.1", None),
        ("prohibited", "2001:db9::1", None),
        ("multicast", "224.0.0.81", None),
        ("unspecified", "0.0.0.0", None),
    ];
    let requested: Vec<IpAddr> = cases.iter().map(|(_, address, _)| address.parse().unwrap()).collect();
    let interfaces = Addresses::open().unwrap().egress_interfaces(&requested).unwrap();
    for ((name, address, expected), interface) in cases.iter().zip(interfaces) {
        assert_eq!(interface.as_ref().map(Interface::as_str), *expected, "{name}: {address}");
    }
    ip("route add 10.6.0.0/16 nexthop dev wide nexthop dev narrow");
    let requested: Vec<IpAddr> = (0..64).map(|host| IpAddr::from([10, 6, 0, host])).collect();
    let interfaces = Addresses::open().unwrap().egress_interfaces(&requested).unwrap();
    let interfaces: BTreeSet<_> = interfaces.into_iter().flatten().collect();
    assert_eq!(interfaces.len(), 2, "by a route with two next hops: {interfaces:?}");
}
