//! Decides which problems have the same root cause.

use std::net::{IpAddr, SocketAddr};

use rustc_hash::FxHashMap;

use crate::status::cluster::Node;
use crate::status::{Finding, Realserver, Service, ServiceState, Status, Topic};
use crate::support::object::Object;

/// A realserver with its service.
pub(super) type Member<'a> = (&'a Service, &'a Realserver);

pub(super) fn members(status: &Status) -> impl Iterator<Item = Member<'_>> {
    status.services.iter().flat_map(|service| service.realservers.iter().map(move |it| (service, it)))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Root<'a> {
    Quorum,
    /// A silent node.
    Node(&'a str),
    /// Hosts that fail in the same services with the same codes, as after a bad deployment. The number identifies the group.
    Hosts(usize),
    /// The realservers of a service that do not answer through its VIP.
    Paths(&'a str),
    /// A heartbeat network, by its number.
    Link(u8),
    /// A node with another file, from which its other differences follow.
    File(&'a str),
    /// A problem that stands alone, by its position in the status.
    Own(usize),
}

pub(super) struct Roots<'a> {
    status: &'a Status,
    /// The realservers whose checks fail, by the names of service and realserver.
    failed: FxHashMap<(&'a str, &'a str), (Member<'a>, Root<'a>)>,
    /// For each service whose state follows from failed checks: the root of its latest failure.
    services: FxHashMap<&'a str, Root<'a>>,
    /// For each VIP with such services: the root of the first one.
    vips: FxHashMap<&'a str, Root<'a>>,
}

impl<'a> Roots<'a> {
    pub(super) fn new(status: &'a Status) -> Self {
        let mut hosts: FxHashMap<Option<IpAddr>, Vec<Member<'_>>> = FxHashMap::default();
        for member @ (_, it) in members(status) {
            if it.has_failed() {
                hosts.entry(it.address.parse().ok().as_ref().map(SocketAddr::ip)).or_default().push(member);
            }
        }
        let mut roots = Self {
            status,
            failed: FxHashMap::default(),
            services: FxHashMap::default(),
            vips: FxHashMap::default(),
        };
        let mut groups = FxHashMap::default();
        for (host, members) in hosts {
            let failures =
                members.iter().map(|&(service, it)| (&service.name, it.failed_check().map(|it| &it.code)));
            let next = Root::Hosts(groups.len());
            // A director can be a realserver, too.
            let root = roots
                .lost_node(|node| {
                    node.links.iter().any(|link| link.address.parse().is_ok_and(|it| Some(it) == host))
                })
                .unwrap_or_else(|| *groups.entry(failures.collect::<Vec<_>>()).or_insert(next));
            roots.failed.extend(members.into_iter().map(|it| ((&*it.0.name, &*it.1.name), (it, root))));
        }
        // A service that is down although realservers have weights has reached its thresholds.
        let is_full = |it: &Service| {
            it.state == ServiceState::Down && it.realservers.iter().any(|it| it.effective_weight > 0)
        };
        for service in status.services.iter().filter(|it| it.state != ServiceState::Up && !is_full(it)) {
            let failed =
                service.realservers.iter().filter_map(|it| roots.failed.get(&(&*service.name, &*it.name)));
            if let Some((_, root)) = failed.max_by_key(|((_, it), _)| it.since) {
                roots.services.insert(&service.name, *root);
                for vip in service.vips() {
                    roots.vips.entry(vip).or_insert(*root);
                }
            }
        }
        roots
    }

    /// The problems of each root, in the order of the status.
    pub(super) fn groups(&self) -> Vec<(Root<'a>, Vec<&'a Finding>)> {
        let mut groups = FxHashMap::default();
        for (position, problem) in self.status.problems.iter().enumerate() {
            let root = self.of(problem).unwrap_or(Root::Own(position));
            groups.entry(root).or_insert_with(|| (position, Vec::new())).1.push(problem);
        }
        let mut groups = Vec::from_iter(groups);
        groups.sort_by_key(|(_, (first, _))| *first);
        groups.into_iter().map(|(root, (_, problems))| (root, problems)).collect()
    }

    /// The realserver whose failed checks are this problem.
    pub(super) fn member(&self, problem: &'a Finding) -> Option<Member<'a>> {
        let Object::Realserver(service, name) = &problem.object else { return None };
        self.failed.get(&(&**service, &**name)).map(|it| it.0)
    }

    pub(super) fn members(&self, problems: &[&'a Finding]) -> Vec<Member<'a>> {
        problems.iter().filter_map(|it| self.member(it)).collect()
    }

    fn of(&self, problem: &'a Finding) -> Option<Root<'a>> {
        match (problem.topic, &problem.object) {
            (Topic::Quorum, _) => Some(Root::Quorum),
            (Topic::SilentNode, Object::Node(name)) => self.lost_node(|node| node.name == *name),
            (Topic::Unowned, Object::Vip(name)) => self.lost_node(|node| {
                self.status.vips.iter().any(|vip| vip.name == *name && vip.was_lost_with(node))
            }),
            (Topic::Held | Topic::FailedChecks, Object::Realserver(service, name)) => {
                self.failed.get(&(&**service, &**name)).map(|it| it.1)
            }
            (Topic::Service, Object::Service(name)) => self.services.get(&**name).copied(),
            (Topic::Service, Object::Vip(name)) => self.vips.get(&**name).copied(),
            (Topic::Path, Object::Realserver(service, _)) => Some(Root::Paths(service)),
            (Topic::Link, Object::Link(number, _)) => Some(Root::Link(*number)),
            (Topic::FileDiffers, Object::Node(name)) => Some(Root::File(name)),
            _ => None,
        }
    }

    /// The root for the first silent node that passes `test`.
    fn lost_node(&self, test: impl Fn(&Node) -> bool) -> Option<Root<'a>> {
        let cluster = self.status.cluster.as_ref()?;
        let node = cluster.nodes.iter().find(|node| node.is_lost() && test(node))?;
        Some(if cluster.quorate { Root::Node(&node.name) } else { Root::Quorum })
    }
}
