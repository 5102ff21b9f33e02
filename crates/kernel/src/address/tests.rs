use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::{AddressEntry, AddressRanges, dependents};

#[test]
fn secondary_addresses_depend_on_the_primary_address() {
    let entry = |interface, net: &str, secondary| {
        let net: IpNet = net.parse().unwrap();
        let network = net.trunc();
        (AddressEntry { interface, net, network, secondary, dynamic: false }, Vec::new())
    };
    let entries = [
        entry(2, "192.0.2.1/24", false),
        entry(2, "192.0.2.2/24", true),
        entry(2, "192.0.2.3/24", true),
        entry(2, "192.0.2.4/25", false),
        entry(2, "192.0.2.5/25", true),
        entry(2, "fd00::1/64", false),
        entry(2, "fd00::2/64", false),
        entry(3, "192.0.2.6/24", false),
        entry(3, "192.0.2.7/24", true),
    ];
    for (interface, net, expected) in [
        (2, "192.0.2.1/24", &["192.0.2.2/24", "192.0.2.3/24"][..]),
        (2, "192.0.2.2/24", &[]),
        (2, "192.0.2.4/25", &["192.0.2.5/25"]),
        (3, "192.0.2.6/24", &["192.0.2.7/24"]),
        (2, "192.0.2.6/24", &[]),
        (2, "fd00::1/64", &[]),
    ] {
        let removed = dependents(&entries, interface, net.parse().unwrap());
        let removed: Vec<_> = removed.map(|(entry, _)| entry.net.to_string()).collect();
        assert_eq!(removed, expected, "{net} on {interface}");
    }
}

#[test]
fn addresses_of_a_range_are_in_the_same_prefixes() {
    let prefixes = ["10.0.0.0/8", "10.1.2.0/24", "10.1.2.7/32", "10.255.255.0/24", "2001:db8::/32"];
    let prefixes = prefixes.map(|prefix| prefix.parse::<IpNet>().unwrap());
    let ranges = AddressRanges::new(&prefixes);
    let addresses = [
        "9.255.255.255",
        "10.0.0.0",
        "10.1.1.255",
        "10.1.2.0",
        "10.1.2.6",
        "10.1.2.7",
        "10.1.2.8",
        "10.1.2.255",
        "10.1.3.0",
        "10.255.254.255",
        "10.255.255.0",
        "10.255.255.255",
        "11.0.0.0",
        "2001:db7::",
        "2001:db8::1",
    ];
    let addresses = addresses.map(|address| address.parse::<IpAddr>().unwrap());
    for one in addresses {
        for other in addresses {
            let differs = |prefix: &IpNet| prefix.contains(&one) != prefix.contains(&other);
            if ranges.range(one) == ranges.range(other) {
                assert!(!prefixes.iter().any(differs), "{one} and {other}");
            }
        }
    }
    let ranges: BTreeSet<_> = addresses.iter().map(|address| ranges.range(*address)).collect();
    assert_eq!(ranges.len(), 10);
}
