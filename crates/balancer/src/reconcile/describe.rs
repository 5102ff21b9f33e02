//! Describes changes for events and summaries.

use std::collections::BTreeMap;
use std::fmt;

use ipvs::{Destination, Endpoint, Op, Service, ServiceId, Table};
use kernel::{InterfaceAddress, KernelChange, KernelState, is_path_check};
use support::format::listed;

/// How many realservers of one service are named in the description of a change.
const MAX_NAMES: usize = 3;

/// A kernel object that differs from its desired state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Difference {
    /// The kernel object that differs: `tcp 192.0.2.10:80`, `192.0.2.10/24 on eth0`, `net.ipv4.ip_forward`.
    pub object: KernelObject,
    /// A description of the observed state, such as `was missing`.
    pub found: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KernelObject {
    /// A virtual service.
    Service(ServiceId),
    MissingAddress(InterfaceAddress),
    /// A sysctl, a route, an interface, or an address that exists.
    Host(String),
}

/// Describes how the kernel differs from the desired state, with one entry for each object that `changes` repair.
#[must_use]
pub(super) fn differences(changes: &[KernelChange], observed: &KernelState) -> Vec<Difference> {
    let mut services: BTreeMap<ServiceId, ServiceDifference> = BTreeMap::new();
    let mut differences = Vec::new();
    for change in changes {
        match change {
            KernelChange::Table(ops) => {
                for op in ops {
                    services.entry(op.service()).or_default().note(op, &observed.table);
                }
            }
            KernelChange::Sysctl(sysctl, value) => {
                let found = observed.sysctls.get(sysctl).map_or_default(|current| format!("{current}, "));
                differences.push(of_host(sysctl, &format!("the sysctl was {found}not {value}")));
            }
            KernelChange::Withdraw(to) => {
                differences.push(of_host(to, "the route was advertised, but should not be"))
            }
            KernelChange::Advertise(to) => differences.push(of_host(to, "the route was not advertised")),
            KernelChange::AddLocalRoute(to) => {
                differences.push(of_host(to, "the address had no local route"))
            }
            KernelChange::RemoveLocalRoute(to) => {
                differences.push(of_host(to, "the address had a local route that is not needed"))
            }
            KernelChange::RemoveInterface(name) => {
                differences.push(of_host(name, "the interface was not needed"))
            }
            KernelChange::RemoveAddress(address) => differences.push(of_unwanted_address(address)),
            KernelChange::AddAddress(address) => differences.push(of_missing_address(address)),
            KernelChange::ReplaceAddress { old, new } if old == new => {
                differences
                    .push(of_host(old, "the VIP came before this machine's own address on the interface"));
            }
            KernelChange::ReplaceAddress { old, new } => {
                differences.push(of_unwanted_address(old));
                differences.push(of_missing_address(new));
            }
        }
    }
    for (id, service) in services {
        differences.push(Difference { object: KernelObject::Service(id), found: service.to_string() });
    }
    differences
}

fn of_unwanted_address(address: &InterfaceAddress) -> Difference {
    of_host(address, "the address was not in the configuration")
}

fn of_missing_address(address: &InterfaceAddress) -> Difference {
    Difference {
        object: KernelObject::MissingAddress(address.clone()),
        found: "the address was missing".into(),
    }
}

fn of_host(object: impl fmt::Display, found: &str) -> Difference {
    Difference { object: KernelObject::Host(object.to_string()), found: found.into() }
}

/// How an IPVS service differs from its desired state.
#[derive(Default)]
struct ServiceDifference {
    service: Option<String>,
    realservers: BTreeMap<Endpoint, RealserverDifference>,
}

/// The observed and the desired destination of a realserver. `None` means that the realserver is absent.
struct RealserverDifference {
    found: Option<Destination>,
    wanted: Option<Destination>,
}

impl ServiceDifference {
    fn note(&mut self, op: &Op, observed: &Table) {
        let present = observed.get(&op.service());
        let mut note_realserver = |endpoint: &Endpoint, wanted| {
            let found = present.and_then(|entry| entry.destinations.get(endpoint)).copied();
            self.realservers.insert(*endpoint, RealserverDifference { found, wanted });
        };
        match op {
            Op::AddService(..) => self.service = Some("the service was missing".into()),
            Op::DeleteService(_) => self.service = Some("the service was not in the configuration".into()),
            Op::EditService(_, wanted) => {
                self.service = present.map(|entry| difference_of_services(&entry.service, wanted));
            }
            Op::AddDestination { endpoint, destination, .. }
            | Op::EditDestination { endpoint, destination, .. } => {
                note_realserver(endpoint, Some(*destination));
            }
            Op::DeleteDestination { endpoint, .. } => note_realserver(endpoint, None),
        }
    }
}

impl fmt::Display for ServiceDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut missing = Vec::new();
        let mut surplus = Vec::new();
        let mut changed = Vec::new();
        for (endpoint, realserver) in &self.realservers {
            match (&realserver.found, &realserver.wanted) {
                (None, _) => missing.push(endpoint),
                (_, None) => surplus.push(endpoint),
                (Some(found), Some(wanted)) if found == wanted => {}
                (Some(found), Some(wanted)) => {
                    changed.push(format!("{endpoint} {}", difference_of_destinations(found, wanted)));
                }
            }
        }

        let lists = [
            named("the service lacked ", &missing),
            named("the configuration does not have ", &surplus),
            named("", &changed),
        ];
        let parts: Vec<String> = self.service.iter().cloned().chain(lists.into_iter().flatten()).collect();
        if parts.is_empty() {
            // Only the `mh` table differs: realservers were added in another order, or had other weights before being quiesced.
            return f.write_str("the service had another lookup table for its scheduler");
        }
        f.write_str(&parts.join("; "))
    }
}

fn named(title: &str, items: &[impl fmt::Display]) -> Option<String> {
    (!items.is_empty()).then(|| format!("{title}{}", listed(items, MAX_NAMES)))
}

fn difference_of_services(found: &Service, wanted: &Service) -> String {
    if found.scheduler == wanted.scheduler {
        "the service had different persistence, flags or one-packet mode".into()
    } else {
        format!("the service had the scheduler {}, not {}", found.scheduler, wanted.scheduler)
    }
}

fn difference_of_destinations(found: &Destination, wanted: &Destination) -> String {
    if found.forward != wanted.forward {
        "had another forwarding method".into()
    } else if found.weight == wanted.weight {
        "had different thresholds".into()
    } else {
        format!("had weight {}, not {}", found.weight, wanted.weight)
    }
}

/// Summarises changes to the kernel: `2 services and 12 realservers added, 1 realserver removed`.
#[must_use]
pub fn summary(changes: &[KernelChange]) -> String {
    let mut counts: BTreeMap<(Verb, &str), usize> = BTreeMap::new();
    for change in changes {
        let mut count = |verb, noun| *counts.entry((verb, noun)).or_default() += 1;
        match change {
            KernelChange::Sysctl(sysctl, _) if sysctl.is_timeout() => count(Verb::Changed, "timeout"),
            KernelChange::Sysctl(..) => count(Verb::Changed, "sysctl"),
            KernelChange::AddAddress(_) => count(Verb::Added, "address"),
            KernelChange::ReplaceAddress { .. } => {
                count(Verb::Removed, "address");
                count(Verb::Added, "address");
            }
            KernelChange::RemoveAddress(_) => count(Verb::Removed, "address"),
            KernelChange::Advertise(_) | KernelChange::AddLocalRoute(_) => count(Verb::Added, "route"),
            KernelChange::Withdraw(_) | KernelChange::RemoveLocalRoute(_) => count(Verb::Removed, "route"),
            KernelChange::RemoveInterface(_) => count(Verb::Removed, "interface"),
            KernelChange::Table(ops) => {
                for ((id, endpoint), verb) in verbs_by_object(ops) {
                    match endpoint {
                        None if is_path_check(id) => count(verb, "check through the VIP"),
                        Some(_) if is_path_check(id) => {}
                        None => count(verb, "service"),
                        Some(_) => count(verb, "realserver"),
                    }
                }
            }
        }
    }
    if counts.is_empty() {
        return "nothing to change".into();
    }
    let parts: Vec<_> = counts
        .into_iter()
        .map(|((verb, noun), count)| format!("{} {verb}", with_count(count, noun)))
        .collect();
    parts.join(", ")
}

/// What `ops` do to each service, whose key has no endpoint, and to each destination.
fn verbs_by_object(ops: &[Op]) -> BTreeMap<(ServiceId, Option<&Endpoint>), Verb> {
    let mut verbs = BTreeMap::new();
    for op in ops {
        let (endpoint, verb) = match op {
            Op::AddService(..) => (None, Verb::Added),
            Op::EditService(..) => (None, Verb::Changed),
            Op::DeleteService(_) => (None, Verb::Removed),
            Op::AddDestination { endpoint, .. } => (Some(endpoint), Verb::Added),
            Op::EditDestination { endpoint, .. } => (Some(endpoint), Verb::Changed),
            Op::DeleteDestination { endpoint, .. } => (Some(endpoint), Verb::Removed),
        };
        // With several operations on one object, the first decides, except that a deletion and re-addition count as a change.
        let object = (op.service(), endpoint);
        let combined_verb = match verbs.get(&object) {
            None => verb,
            Some(Verb::Removed) => Verb::Changed,
            Some(&first) => first,
        };
        verbs.insert(object, combined_verb);
    }
    verbs
}

/// A number and a phrase whose first word takes the plural: `2 checks through the VIP`.
fn with_count(count: usize, phrase: &str) -> String {
    if count == 1 {
        return format!("1 {phrase}");
    }
    let (noun, rest) = phrase.split_at(phrase.find(' ').unwrap_or(phrase.len()));
    let plural = if noun.ends_with('s') { "es" } else { "s" };
    format!("{count} {noun}{plural}{rest}")
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::Display)]
#[strum(serialize_all = "lowercase")]
enum Verb {
    Added,
    Changed,
    Removed,
}
