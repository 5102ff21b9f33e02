//! Finds the service and the realserver of a connection. The kernel lists only its addresses.

use std::collections::HashMap;
use std::net::IpAddr;

use ipvs::{ConnectionEntry, Endpoint, ServiceId};
use lvsd::director::NamedDestination;
use lvsd::kernel::connection_table::template_mark;

/// Ranges are indexed in blocks of this many ports. This limits both the keys of a wide range and the ranges that share a key.
const BLOCK: u16 = 256;

/// The destinations for each address of a realserver and each key, with their rank, best first.
pub(super) struct Index<'a>(HashMap<(IpAddr, Key), Vec<Candidate<'a>>>);

struct Candidate<'a> {
    /// Decides between destinations that fit equally well. The lowest rank wins.
    rank: usize,
    destination: &'a NamedDestination,
}

/// What a connection tells about its service.
#[derive(PartialEq, Eq, Hash)]
enum Key {
    Port(IpAddr, u16),
    Block(IpAddr, u16),
    Template(ServiceId),
    /// A firewall mark that an operator sets can stand for any packet.
    Mark,
}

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
    /// Several destinations fit equally well if services with firewall marks share a realserver. Then the first preferred one counts.
    pub(super) fn new(
        destinations: &'a [NamedDestination],
        is_preferred: impl Fn(&NamedDestination) -> bool,
    ) -> Self {
        let (preferred, others): (Vec<_>, Vec<_>) =
            destinations.iter().partition(|destination| is_preferred(destination));
        let mut index = HashMap::<_, Vec<_>>::new();
        for (rank, destination) in preferred.into_iter().chain(others).enumerate() {
            for key in keys(destination) {
                index
                    .entry((destination.address.ip(), key))
                    .or_default()
                    .push(Candidate { rank, destination });
            }
        }
        Self(index)
    }

    /// The destination that fits best.
    pub(super) fn find(&self, entry: &ConnectionEntry<'_>) -> Option<&'a NamedDestination> {
        let address = entry.virtual_.address();
        // Only the persistence template of a firewall mark has no protocol.
        if entry.protocol().is_none() {
            let (_, candidate) = self.first_fit(Key::Template(template_mark(address)?), entry)?;
            return Some(candidate.destination);
        }

        let port = vip(entry).port();
        let keys =
            [Key::Port(address, port), Key::Block(address, port / BLOCK), Key::Port(address, 0), Key::Mark];
        let fitting = keys.into_iter().filter_map(|key| self.first_fit(key, entry));
        let (_, best) = fitting.min_by_key(|(fit, candidate)| (*fit, candidate.rank))?;
        Some(best.destination)
    }

    fn first_fit(&self, key: Key, entry: &ConnectionEntry<'_>) -> Option<(Fit, &Candidate<'a>)> {
        for candidate in self.0.get(&(entry.destination.address(), key))? {
            if let Some(fit) = fit(candidate.destination, entry) {
                return Some((fit, candidate));
            }
        }
        None
    }
}

fn keys(destination: &NamedDestination) -> Vec<Key> {
    let template = Key::Template(destination.ipvs_service);
    let Some(group) = &destination.ports else { return vec![template, Key::Mark] };
    let mut keys = vec![template];
    for range in &group.ports.ranges {
        let first = *range.start();
        let last = *range.end();
        if first == last {
            keys.push(Key::Port(group.address, first));
        } else {
            keys.extend((first / BLOCK..=last / BLOCK).map(|block| Key::Block(group.address, block)));
        }
    }
    keys
}

/// The persistence templates of port 21 have port 0 (`ip_vs_sched_persist`).
fn vip(entry: &ConnectionEntry<'_>) -> Endpoint {
    if entry.virtual_.port() == 0 { entry.virtual_.with_port(21) } else { entry.virtual_ }
}

fn fit(destination: &NamedDestination, entry: &ConnectionEntry<'_>) -> Option<Fit> {
    let configured_port = destination.address.port();
    let entry_port = entry.destination.port();
    let ports_match = configured_port == entry_port || configured_port == 0 || entry_port == 0;
    if !ports_match {
        return None;
    }
    let Some(protocol) = entry.protocol() else {
        let has_mark = template_mark(entry.virtual_.address()) == Some(destination.ipvs_service);
        return has_mark.then_some(Fit::Exact);
    };
    let Some(group) = &destination.ports else { return Some(Fit::Mark) };
    if !group.contains(protocol, vip(entry)) {
        return None;
    }
    if group.ports.first() == 0 { Some(Fit::AnyPort) } else { Some(Fit::Exact) }
}

#[cfg(test)]
mod tests {
    use ipvs::{Family, Protocol};
    use lvsd::config::PortGroup;
    use lvsd::status::usage::ForwardingRole;

    use super::*;

    fn destination(mark: u32, ports: Option<PortGroup>) -> NamedDestination {
        NamedDestination {
            service: mark.to_string(),
            realserver: "a".to_owned(),
            ipvs_service: ServiceId::Mark { mark: mark.try_into().unwrap(), family: Family::V4 },
            ports,
            address: "10.0.0.1:0".parse().unwrap(),
            role: ForwardingRole::Owner,
        }
    }

    fn port(port: u16) -> PortGroup {
        PortGroup::single(Protocol::Tcp, Endpoint::new([192, 0, 2, 1].into(), port).unwrap())
    }

    #[test]
    fn the_best_fit_counts_before_the_preference() {
        let ranges = "tcp 192.0.2.1 21,8000-9000".parse().unwrap();
        let groups = [None, None, Some(port(0)), Some(ranges), Some(port(8000))];
        let all: Vec<_> = (1..).zip(groups).map(|(mark, ports)| destination(mark, ports)).collect();
        let index = Index::new(&all, |it| it.service == "2");
        let table = [
            ("TCP", "C0000201", 0, "4"),
            ("TCP", "C0000201", 8000, "4"),
            ("TCP", "C0000201", 9000, "4"),
            ("TCP", "C0000201", 9001, "3"),
            ("UDP", "C0000201", 8000, "2"),
            ("IP", "00000001", 0, "1"),
        ];
        for (protocol, vip, port, service) in table {
            let line = format!("{protocol} C6336401 0000 {vip} {port:04X} 0A000001 {port:04X} NONE 60");
            let found = index.find(&ConnectionEntry::parse(&line).unwrap());
            assert_eq!(found.unwrap().service, service, "{line}");
        }
    }

    #[test]
    fn further_services_of_a_realserver_add_no_candidates() {
        let all: Vec<_> = (1..1000_u16).map(|it| destination(it.into(), Some(port(it)))).collect();
        assert!(Index::new(&all, |_| true).0.values().all(|it| it.len() == 1));
    }
}
