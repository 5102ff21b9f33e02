//! Finds settings that work in normal operation but break connections when a VIP moves.

#[cfg(test)]
mod tests;

use std::net::IpAddr;

use failover::Score;
use failover::cib::Cib;
use ipvs::Forward;

use crate::config::{Config, Vip, VirtualService};

/// Why clients would lose connections if this VIP moved to another director without the other VIPs.
pub(crate) fn obstacle(config: &Config, cib: &Cib, name: &str) -> Option<String> {
    let vip = config.vips.iter().find(|vip| vip.name.as_str() == name)?;
    let mut services =
        config.services.iter().filter(|it| vip.addresses.iter().any(|net| it.has_address(net.addr())));
    services.find_map(|service| {
        let by_nat = service.servers().filter(|(_, destination)| destination.forward == Forward::Masquerade);
        let mut servers = by_nat.map(|(server, _)| server.address()).filter(|it| !it.is_loopback());
        let is_near = |vip: &Vip, server| vip.addresses.iter().any(|net| net.contains(&server));
        let has_source = |server: IpAddr| {
            service.source_addresses.iter().any(|source| source.is_ipv4() == server.is_ipv4())
        };
        let server = servers.find(|server| !is_near(vip, *server) && !has_source(*server))?;
        if service.source_nat {
            return Some(format!(
                "with `source_nat`, the realservers of {} see an address that stays on this owner",
                service.name
            ));
        }
        let gateway = config.vips.iter().find(|other| is_near(other, server))?;
        (!follows(cib, gateway.name.as_str(), name)).then(|| gateway_stays(service, gateway, name))
    })
}

fn follows(cib: &Cib, gateway: &str, vip: &str) -> bool {
    cib.declaration.group_of(vip).any(|it| it == gateway)
        || cib.colocations().any(|(_, it)| it.vip == gateway && it.with == vip && it.score == Score::INFINITY)
}

fn gateway_stays(service: &VirtualService, gateway: &Vip, vip: &str) -> String {
    format!(
        "the realservers of {} answer through vip {1}, which would stay behind; add with = \"{vip}\" to the [[vip]] {1} in lvsd.toml",
        service.name, gateway.name
    )
}
