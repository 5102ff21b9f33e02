//! Finds the services that can share a pool.

use std::collections::BTreeMap;

use itertools::Itertools;

use super::{Realserver, Service};

/// Services with the same realservers.
pub(super) struct Pool<'a> {
    pub(super) first: &'a Service,
    /// The port to omit from the pool's realservers: the first service's port, if every realserver uses the port of its own service.
    pub(super) implied_port: Option<u16>,
}

/// The realserver pools of the imported configuration whose services all have the same realservers.
pub(super) fn shared(services: &[Service]) -> BTreeMap<&str, Pool<'_>> {
    let members =
        services.iter().filter_map(|service| Some((service.pool.as_deref()?, service))).into_group_map();
    members.into_iter().filter_map(|(name, members)| Some((name, pool(&members)?))).collect()
}

/// Returns the pool that the services in `members` can share, or `None` if their realservers differ.
fn pool<'a>(members: &[&'a Service]) -> Option<Pool<'a>> {
    let first = *members.first()?;
    let has_own_port = |service: &&Service| {
        service.realservers.iter().all(|realserver| realserver.endpoint.port() == service.port())
    };
    let implies_port = members.iter().all(has_own_port);
    // If all realservers of a service have equal monitors, the monitors go into the service and need not match across the pool.
    let is_uniform =
        |service: &&Service| service.realservers.iter().map(|realserver| &realserver.monitors).all_equal();
    let are_uniform = members.iter().all(is_uniform);

    let is_same = |(a, b): (&Realserver, &Realserver)| {
        a.name == b.name
            && a.endpoint.address() == b.endpoint.address()
            && a.destination == b.destination
            && (implies_port || a.endpoint == b.endpoint)
            && (are_uniform || a.monitors == b.monitors)
    };
    let is_shared = members.iter().all(|service| {
        service.realservers.len() == first.realservers.len()
            && service.realservers.iter().zip(&first.realservers).all(is_same)
    });
    if !is_shared {
        return None;
    }
    Some(Pool { first, implied_port: implies_port.then(|| first.port()) })
}
