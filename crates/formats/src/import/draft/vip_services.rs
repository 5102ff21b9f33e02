//! Finds services that all addresses of a VIP have in common.

use std::collections::{HashMap, HashSet};

use ipvs::{Endpoint, ServiceId};

use super::Service;
use super::group::Vip;

/// Collapses services that are equal on all addresses of a VIP into one service. Returns the VIP's name for each such service.
pub(super) fn merge(services: &mut Vec<Service>, vips: &[Vip]) -> HashMap<ServiceId, String> {
    let by_id: HashMap<_, _> = services.iter().filter_map(|service| Some((service.id?, service))).collect();
    let by_first: HashMap<_, _> =
        vips.iter().filter_map(|vip| Some((vip.addresses.first()?.addr(), vip))).collect();
    let mut merged = HashMap::new();
    let mut superfluous = HashSet::new();
    for service in services.iter() {
        let Some(first_id @ ServiceId::Address { protocol, endpoint }) = service.id else { continue };
        let Some(vip) = by_first.get(&endpoint.address()) else { continue };
        let ids = vip.addresses.iter().skip(1).map(|address| {
            // Do not merge across IPv4 and IPv6: each address would use only the realservers of its own family.
            let other_endpoint = Endpoint::new(address.addr(), endpoint.port()).ok()?;
            if other_endpoint.family() != endpoint.family() {
                return None;
            }
            let id = ServiceId::Address { protocol, endpoint: other_endpoint };
            by_id.get(&id).is_some_and(|other| is_same(service, other)).then_some(id)
        });
        if let Some(ids) = ids.collect::<Option<Vec<_>>>() {
            merged.insert(first_id, vip.name.clone());
            superfluous.extend(ids);
        }
    }
    services.retain(|service| service.id.is_none_or(|id| !superfluous.contains(&id)));
    merged
}

fn is_same(a: &Service, b: &Service) -> bool {
    (&a.name, &a.settings, &a.fallback, a.quiesces, &a.alerts, a.realservers.len())
        == (&b.name, &b.settings, &b.fallback, b.quiesces, &b.alerts, b.realservers.len())
        && a.realservers.iter().zip(&b.realservers).all(|(a, b)| a.is_same(b))
}
