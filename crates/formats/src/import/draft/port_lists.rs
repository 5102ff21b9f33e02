//! Joins the services for the ports of a group into one service with a list of ports.

use std::collections::HashMap;

use ipvs::ServiceId;
use itertools::Itertools;

use super::Service;

/// Joins services from the same directive that differ only in their port. `vips` has the services that are for a whole VIP.
pub(super) fn join(services: &mut Vec<Service>, vips: &HashMap<ServiceId, String>) {
    let mut lists = HashMap::new();
    for service in std::mem::take(services) {
        if service.max_ports > 1 && keeps_port(&service) {
            let vip = service.id.and_then(|id| vips.get(&id));
            let protocol = ipvs::Protocol::ALL.map(|protocol| service.is(protocol));
            let key = (service.at.to_string(), service.pool.clone(), service.address(), protocol, vip);
            if let Some(first) = lists.get(&key).and_then(|index: &usize| services.get_mut(*index))
                && first.more_ports.len() + 1 < first.max_ports
                && has_same_servers(first, &service)
            {
                name_checked_ports(first, &service);
                first.more_ports.push(service.port());
                continue;
            }
            lists.insert(key, services.len());
        }
        services.push(service);
    }

    // A list that is its whole group needs no pool, and takes the name of the group.
    let users = services.iter().filter_map(|service| service.pool.clone()).counts();
    for list in services.iter_mut().filter(|service| !service.more_ports.is_empty()) {
        list.name = list.pool.take_if(|pool| users.get(pool) == Some(&1));
    }
}

/// Whether packets reach all servers at the one port of the service, and need no translation for FTP.
fn keeps_port(service: &Service) -> bool {
    let mut servers = service
        .realservers
        .iter()
        .map(|realserver| realserver.endpoint)
        .chain(service.fallback.map(|(endpoint, _)| endpoint));
    service.port() != 0
        && !service.is_ftp_by_nat()
        && servers.all(|endpoint| endpoint.port() == service.port())
}

/// The servers of a group's ports can differ after the files of several directors are merged.
fn has_same_servers(a: &Service, b: &Service) -> bool {
    let [a, b] = [a, b].map(|service| {
        service.realservers.iter().map(|server| (server.endpoint.address(), server.destination))
    });
    a.eq(b)
}

/// Writes the `port` that the monitors of a `list` only imply, so that they do not depend on the order of its ports.
fn name_checked_ports(list: &mut Service, other: &Service) {
    let pairs = list.realservers.iter_mut().zip(&other.realservers);
    for (own, other) in pairs.flat_map(|(own, other)| own.monitors.iter_mut().zip(&other.monitors)) {
        own.set_if_some("port", other.get("port").cloned());
    }
}
