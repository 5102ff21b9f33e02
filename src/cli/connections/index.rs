//! Finds the service and the realserver of a connection. The kernel lists only its addresses.

use std::collections::HashMap;
use std::net::IpAddr;

use ipvs::ConnectionEntry;

use crate::director::NamedDestination;
use crate::kernel::connection_table::template_mark;

/// The destinations at each address of a realserver.
pub(super) struct Index<'a>(HashMap<IpAddr, Vec<&'a NamedDestination>>);

/// How well a destination fits a connection, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Exact,
    /// The service has port 0, and so gets the ports that no other service has.
    AnyPort,
    /// Only the operator's firewall rules know the packets of the service.
    Mark,
}

impl<'a> Index<'a> {
    pub(super) fn new(destinations: &'a [NamedDestination]) -> Self {
        let mut index = HashMap::<_, Vec<_>>::new();
        for destination in destinations {
            index.entry(destination.address.ip()).or_default().push(destination);
        }
        Self(index)
    }

    /// The destinations that fit best. There are several if services with firewall marks share a realserver.
    pub(super) fn find(&self, entry: &ConnectionEntry<'_>) -> impl Iterator<Item = &'a NamedDestination> {
        let candidates = self.0.get(&entry.destination.address()).into_iter().flatten().copied();
        let best = candidates.clone().filter_map(|it| fit(it, entry)).min();
        candidates.filter(move |it| best.is_some() && fit(it, entry) == best)
    }
}

fn fit(destination: &NamedDestination, entry: &ConnectionEntry<'_>) -> Option<Fit> {
    let ports = [destination.address.port(), entry.destination.port()];
    if ports[0] != ports[1] && !ports.contains(&0) {
        return None;
    }
    let Some(protocol) = entry.protocol() else {
        return (template_mark(entry.virtual_.address()) == Some(destination.ipvs_service))
            .then_some(Fit::Exact);
    };
    let Some(group) = &destination.ports else { return Some(Fit::Mark) };
    // The persistence templates of port 21 have port 0 (`ip_vs_sched_persist`).
    let vip = if entry.virtual_.port() == 0 { entry.virtual_.with_port(21) } else { entry.virtual_ };
    group.contains(protocol, vip).then(|| if group.ports.first() == 0 { Fit::AnyPort } else { Fit::Exact })
}
