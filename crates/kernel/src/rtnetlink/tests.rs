use std::error::Error as _;
use std::io;

use config::Interface;
use ipnet::IpNet;
use nix::libc;
use proptest::prelude::*;

use super::{
    AddressEntry, Changes, Error, Operation, address_body, is_multipath, link_body as get_link_body,
    parse_address, parse_destination, parse_link, parse_local_route, parse_mtu, parse_route, route_body,
};
use crate::address::FOREVER;
use crate::netlink::Answer;
use crate::netlink::tests::{DONE, ETH0_IPV4, ETH0_IPV6, SEQUENCE, message, unhex};

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + value.len()).unwrap();
    let mut attribute = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    attribute.resize(attribute.len().next_multiple_of(4), 0);
    attribute
}

fn address(hex: &str) -> AddressEntry {
    parse_address(&unhex(hex)).unwrap().unwrap()
}

fn link_body(kind: u16, flags: u32, name: &[u8], mac: &[u8]) -> Vec<u8> {
    let header = [&[0, 0][..], &kind.to_ne_bytes(), &2_u32.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 4]];
    [header.concat(), attribute(3, name), attribute(1, mac)].concat()
}

#[test]
fn addresses_are_parsed() {
    let net = |text: &str| text.parse::<IpNet>().unwrap();
    let peer = [
        unhex("021880fe02000000"),
        attribute(1, &[198, 51, 100, 9]),
        attribute(2, &[192, 0, 2, 2]),
        attribute(8, &0x201_u32.to_ne_bytes()),
    ];
    let peer = parse_address(&peer.concat()).unwrap().unwrap();
    // name, entry, address, network, secondary and dynamic
    let cases = [
        ("IPv4", address(ETH0_IPV4), "192.0.2.2/24", "192.0.2.0/24", false),
        ("IPv6", address(ETH0_IPV6), "fd00::2/64", "fd00::/64", false),
        ("peer, secondary, dynamic", peer, "192.0.2.2/24", "198.51.100.0/24", true),
    ];
    for (name, entry, address, network, flags) in cases {
        let expected = AddressEntry {
            interface: 2,
            net: net(address),
            network: net(network),
            secondary: flags,
            dynamic: flags,
        };
        assert_eq!(entry, expected, "{name}");
    }

    let other_family = unhex("1c00000002000000");
    assert_eq!(parse_address(&other_family).unwrap(), None);
    let nameless = unhex("0218800002000000");
    let too_long = [unhex("0221800002000000"), attribute(1, &[192, 0, 2, 2])].concat();
    let five_bytes = [unhex("0218800002000000"), attribute(1, &[192, 0, 2, 2, 1])].concat();
    for (name, body) in [("no address", nameless), ("prefix of 33", too_long), ("five bytes", five_bytes)] {
        assert_eq!(parse_address(&body).unwrap_err().kind(), io::ErrorKind::InvalidData, "{name}");
    }
}

#[test]
fn requests_have_the_expected_bytes() {
    let v4: IpNet = "192.168.71.205/24".parse().unwrap();
    let v6: IpNet = "2001:db8::205/64".parse().unwrap();
    let cases = [
        (
            "an IPv4 address for seven seconds",
            address_body(2, v4, 7),
            concat!(
                "0218000002000000",
                "08000200c0a847cd",
                "08000100c0a847cd",
                "1400060007000000070000000000000000000000",
            ),
        ),
        (
            "an IPv6 address, without a probe, valid forever and never preferred",
            address_body(2, v6, FOREVER),
            concat!(
                "0a40020002000000",
                "1400020020010db8000000000000000000000205",
                "1400010020010db8000000000000000000000205",
                "1400060000000000ffffffff0000000000000000",
            ),
        ),
        (
            "a route to an IPv4 address",
            route_body(v4.addr()),
            concat!("022000000000000000000000", "08000100c0a847cd"),
        ),
        (
            "an interface by its name",
            get_link_body(&Interface::new("eth0").unwrap()),
            concat!("00000000000000000000000000000000", "090003006574683000", "000000"),
        ),
    ];
    for (name, body, expected) in cases {
        assert_eq!(body, unhex(expected), "{name}");
    }
}

#[test]
fn links_are_parsed() {
    const ETHERNET: u16 = 1;
    const INFINIBAND: u16 = 32;
    const UP: u32 = 1;
    const LOWER_UP: u32 = 1 << 16;
    let mac = [2, 0, 0, 0, 2, 0x15];
    // name, body, (interface, MAC, up, carrier)
    let cases = [
        ("up", link_body(ETHERNET, UP | LOWER_UP, b"eth0\0", &mac), Some(("eth0", Some(mac), true, true))),
        ("no carrier", link_body(ETHERNET, UP, b"eth0\0", &mac), Some(("eth0", Some(mac), true, false))),
        ("not Ethernet", link_body(INFINIBAND, UP, b"ib0\0", &[0; 20]), Some(("ib0", None, true, false))),
        (
            "six bytes, but not Ethernet",
            link_body(772, 0, b"lo\0", &[0; 6]),
            Some(("lo", None, false, false)),
        ),
        ("no MAC address", link_body(ETHERNET, 0, b"tun0\0", &[]), Some(("tun0", None, false, false))),
        ("not UTF-8", link_body(ETHERNET, 0, b"\xff\xfe\0", &mac), None),
        ("with a blank", link_body(ETHERNET, 0, b"a b\0", &mac), None),
        ("no name", link_body(ETHERNET, 0, b"", &mac), None),
    ];
    for (name, body, expected) in cases {
        let link = parse_link(&body).unwrap();
        let link = link.as_ref().map(|(name, link)| (name.as_str(), link.mac, link.up, link.carrier));
        assert_eq!(link, expected, "{name}");
    }
}

#[test]
fn notices_are_mapped_to_changes() {
    let nothing = Changes::default();
    let links = Changes { links: true, ..nothing };
    let addresses = Changes { addresses: true, ..nothing };
    let routes = Changes { routes: true, ..nothing };
    let filters = Changes { filters: true, ..nothing };
    let all = Changes { links: true, addresses: true, routes: true, local_routes: true, filters: true };
    let notice = |kind| message(kind, 0, 0, &[0; 16]);
    for (name, datagram, expected) in [
        ("nothing", vec![], nothing),
        ("link", notice(libc::RTM_NEWLINK), links),
        ("link gone", notice(libc::RTM_DELLINK), links),
        ("address", notice(libc::RTM_NEWADDR), addresses),
        ("address gone", notice(libc::RTM_DELADDR), addresses),
        ("route", notice(libc::RTM_NEWROUTE), routes),
        ("rule", notice(libc::RTM_DELRULE), routes),
        ("qdisc gone", notice(libc::RTM_DELQDISC), filters),
        ("filter gone", notice(libc::RTM_DELTFILTER), filters),
        ("neighbour", notice(libc::RTM_NEWNEIGH), nothing),
        ("two", [notice(libc::RTM_NEWNEIGH), notice(libc::RTM_DELADDR)].concat(), addresses),
        ("cut short", notice(libc::RTM_NEWROUTE)[..20].to_vec(), all),
    ] {
        let mut changes = Changes::default();
        changes.add(&datagram);
        assert_eq!(changes, expected, "{name}");
    }
}

#[test]
fn errors_name_the_attempt_and_a_remedy() {
    let eth0 = Interface::new("eth0").unwrap();
    let v4 = Operation::Add("192.168.71.205/24".parse().unwrap(), eth0.clone());
    let v6 = Operation::Add("2001:db8::205/64".parse().unwrap(), eth0);
    for (attempt, errno, text) in [
        (v4.clone(), libc::ENOBUFS, "cannot add 192.168.71.205/24 to eth0"),
        (v4.clone(), libc::EPERM, "cannot add 192.168.71.205/24 to eth0: this needs CAP_NET_ADMIN"),
        (
            v4,
            libc::ENODEV,
            "cannot add 192.168.71.205/24 to eth0: there is no such interface; `ip link` lists the \
             existing ones",
        ),
        (
            v6,
            libc::EACCES,
            "cannot add 2001:db8::205/64 to eth0: IPv6 is disabled there; \
             `net/ipv6/conf/eth0/disable_ipv6` should be 0",
        ),
    ] {
        let error = Error::new(attempt, io::Error::from_raw_os_error(errno));
        assert_eq!(error.to_string(), text);
        assert_eq!(error.source().is_none(), errno == libc::ENODEV, "{text}");
    }
}

proptest! {
    #[test]
    fn kernel_messages_never_cause_a_panic(
        mut datagram in prop::sample::select(vec![
            message(libc::RTM_NEWADDR, 2, SEQUENCE, &unhex(ETH0_IPV4)),
            message(libc::RTM_NEWADDR, 2, SEQUENCE, &unhex(ETH0_IPV6)),
            message(libc::RTM_NEWLINK, 2, SEQUENCE, &link_body(1, 1, b"eth0\0", &[2; 6])),
            message(DONE, 0, SEQUENCE, &[0; 4]),
        ]),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        cut in any::<prop::sample::Index>(),
    ) {
        for (at, byte) in changes {
            *at.get_mut(&mut datagram) = byte;
        }
        let datagram = [datagram.clone(), datagram[..cut.index(datagram.len())].to_vec()].concat();
        for request in [libc::RTM_GETADDR, libc::RTM_GETLINK] {
            let mut answer = Answer::new(request, SEQUENCE);
            let _ = answer.take(&datagram);
            for body in answer.bodies.iter().map(Vec::as_slice).chain(datagram.get(16..)) {
                let _ = (parse_address(body), parse_link(body), parse_route(body), parse_destination(body));
                let _ = (parse_mtu(body), parse_local_route(body), is_multipath(body));
            }
        }
        Changes::default().add(&datagram);
    }
}
