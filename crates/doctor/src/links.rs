//! Warns about link addresses that DHCP or a router advertisement can change. `lvsd cluster init` and `join` print the same warning.

use std::net::IpAddr;

use kernel::address::Addresses;

/// A warning for each of this machine's `links` whose address has a limited lifetime. Empty if the addresses cannot be read.
#[must_use]
pub fn dynamic_links(links: &[IpAddr]) -> Vec<String> {
    let dynamic = Addresses::open().and_then(|mut addresses| addresses.dynamic()).unwrap_or_default();
    let warning = |link| {
        format!(
            "The link address {link} has a limited lifetime, as from DHCP, and heartbeats stop if it changes or expires. Make it a \
             static address of this machine."
        )
    };
    links.iter().filter(|link| dynamic.contains(link)).map(warning).collect()
}
