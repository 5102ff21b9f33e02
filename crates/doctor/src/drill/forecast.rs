//! Finds settings that work in normal operation but break connections when a VIP moves.

#[cfg(test)]
mod tests;

use std::net::IpAddr;

use config::{Config, Vip, VirtualService};
use failover::Score;
use failover::cib::Cib;
use ipvs::Forward;

/// Why clients would lose connections if this VIP moved to another director without the other VIPs.
#[must_use]
pub fn obstacle(config: &Config, cib: &Cib, name: &str) -> Option<String> {
    let vip = config.vips.iter().find(|vip| vip.name.as_str() == name)?;
    let mut services = config
        .services
        .iter()
        .filter(|service| vip.addresses.iter().any(|net| service.has_address(net.addr())));
    services.find_map(|service| service_obstacle(config, cib, vip, service))
}

/// Why the answers of a service's NAT realservers would not reach the next owner of `vip`.
fn service_obstacle(config: &Config, cib: &Cib, vip: &Vip, service: &VirtualService) -> Option<String> {
    let nat_servers = service.servers().filter(|(_, destination)| destination.forward == Forward::Masquerade);
    let mut servers = nat_servers.map(|(server, _)| server.address()).filter(|server| !server.is_loopback());
    let shares_network = |vip: &Vip, server| vip.addresses.iter().any(|net| net.contains(&server));
    let has_source =
        |server: IpAddr| service.source_addresses.iter().any(|source| source.is_ipv4() == server.is_ipv4());
    let server = servers.find(|server| !shares_network(vip, *server) && !has_source(*server))?;

    if service.source_nat {
        return Some(format!(
            "with `source_nat`, the realservers of {} see an address that does not move with the VIP; \
             name a VIP in `source_addresses`",
            service.name
        ));
    }
    let gateway = config.vips.iter().find(|other| shares_network(other, server))?;
    if follows(cib, gateway.name.as_str(), vip.name.as_str()) {
        return None;
    }
    Some(gateway_stays(service, gateway, vip.name.as_str()))
}

fn follows(cib: &Cib, gateway: &str, vip: &str) -> bool {
    cib.declaration.group_of(vip).any(|member| member == gateway)
        || cib
            .colocations()
            .any(|(_, rule)| rule.vip == gateway && rule.with == vip && rule.score == Score::INFINITY)
}

fn gateway_stays(service: &VirtualService, gateway: &Vip, vip: &str) -> String {
    format!(
        "the realservers of {} answer through vip {1}, which would stay behind; add with = \"{vip}\" to the [[vip]] {1} in lvsd.toml",
        service.name, gateway.name
    )
}
