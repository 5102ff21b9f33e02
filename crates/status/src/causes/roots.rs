//! Decides which problems have the same root cause.

use std::net::IpAddr;

use rustc_hash::FxHashMap;
use support::object::Object;

use crate::cluster::Node;
use crate::{Finding, Realserver, Service, ServiceState, Status, Topic};

/// A realserver with its service.
#[derive(Clone, Copy)]
pub(super) struct Member<'a> {
    pub(super) service: &'a Service,
    pub(super) realserver: &'a Realserver,
}

/// A realserver whose checks fail, and the root cause of that.
struct Failure<'a> {
    member: Member<'a>,
    root: Root<'a>,
}

pub(super) fn members(status: &Status) -> impl Iterator<Item = Member<'_>> {
    status
        .services
        .iter()
        .flat_map(|service| service.realservers.iter().map(move |realserver| Member { service, realserver }))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Root<'a> {
    /// This director reaches nobody.
    CutOff,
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
    Single(usize),
}

pub(super) struct Roots<'a> {
    status: &'a Status,
    /// The realservers whose checks fail, by the names of service and realserver.
    failed: FxHashMap<(&'a str, &'a str), Failure<'a>>,
    /// For each service whose state follows from failed checks: the root of its latest failure.
    services: FxHashMap<&'a str, Root<'a>>,
    /// For each VIP with such services: the root of the first one.
    vips: FxHashMap<&'a str, Root<'a>>,
}

impl<'a> Roots<'a> {
    pub(super) fn new(status: &'a Status) -> Self {
        let mut roots = Self {
            status,
            failed: FxHashMap::default(),
            services: FxHashMap::default(),
            vips: FxHashMap::default(),
        };
        roots.add_failed_realservers();
        roots.add_impaired_services();
        roots
    }

    fn add_failed_realservers(&mut self) {
        let mut hosts: FxHashMap<IpAddr, Vec<Member<'_>>> = FxHashMap::default();
        for member in members(self.status).filter(|member| member.realserver.has_failed()) {
            hosts.entry(member.realserver.address.ip()).or_default().push(member);
        }

        let mut roots_by_pattern = FxHashMap::default();
        for (host, members) in hosts {
            // A director can be a realserver, too.
            let lost_director = self.lost_node(|node| has_address(node, host));
            let answers = members
                .iter()
                .any(|member| member.realserver.failed_check().is_some_and(|check| check.is_answer));
            let root = if self.is_cut_off() && !answers {
                Root::CutOff
            } else if let Some(root) = lost_director {
                root
            } else {
                let new_root = Root::Hosts(roots_by_pattern.len());
                *roots_by_pattern.entry(failure_pattern(&members)).or_insert(new_root)
            };
            for member in members {
                let names = (member.service.name.as_str(), member.realserver.name.as_str());
                self.failed.insert(names, Failure { member, root });
            }
        }
    }

    /// Attributes the services that are not up, and their VIPs, to the roots of their failed realservers.
    fn add_impaired_services(&mut self) {
        for service in &self.status.services {
            // A service that is down although realservers have weights has reached its thresholds.
            let is_full = service.state == ServiceState::Down
                && service.realservers.iter().any(|realserver| realserver.effective_weight > 0);
            if service.state == ServiceState::Up || is_full {
                continue;
            }

            let failures = service
                .realservers
                .iter()
                .filter_map(|realserver| self.failed.get(&(&*service.name, &*realserver.name)));
            if let Some(latest) = failures.max_by_key(|failure| failure.member.realserver.failed_at()) {
                self.services.insert(&service.name, latest.root);
                for vip in service.vips() {
                    self.vips.entry(vip).or_insert(latest.root);
                }
            }
        }
    }

    /// The problems of each root, in the order of the status.
    pub(super) fn groups(&self) -> Vec<(Root<'a>, Vec<&'a Finding>)> {
        let mut groups = FxHashMap::default();
        for (position, problem) in self.status.problems.iter().enumerate() {
            let root = self.shared_root(problem).unwrap_or(Root::Single(position));
            let (_, problems) = groups.entry(root).or_insert_with(|| (position, Vec::new()));
            problems.push(problem);
        }
        let mut groups = Vec::from_iter(groups);
        groups.sort_by_key(|(_, (first_position, _))| *first_position);
        groups.into_iter().map(|(root, (_, problems))| (root, problems)).collect()
    }

    /// The realserver whose failed checks are this problem.
    pub(super) fn member(&self, problem: &'a Finding) -> Option<Member<'a>> {
        let Object::Realserver(service, name) = &problem.object else { return None };
        self.failed.get(&(&**service, &**name)).map(|failure| failure.member)
    }

    pub(super) fn members(&self, problems: &[&'a Finding]) -> Vec<Member<'a>> {
        problems.iter().filter_map(|problem| self.member(problem)).collect()
    }

    /// The root that a problem can have in common with others. `None` if the problem stands alone.
    fn shared_root(&self, problem: &'a Finding) -> Option<Root<'a>> {
        let root = self.apparent_root(problem);
        let needs_network = matches!(root, Some(Root::Quorum | Root::Node(_)))
            || matches!(problem.topic, Topic::Unowned | Topic::Takeover | Topic::Path);
        if self.is_cut_off() && needs_network { Some(Root::CutOff) } else { root }
    }

    fn is_cut_off(&self) -> bool {
        self.status.cluster.as_ref().is_some_and(|cluster| cluster.cut_off.is_some())
    }

    /// The shared root of a problem by its topic and its object.
    fn apparent_root(&self, problem: &'a Finding) -> Option<Root<'a>> {
        match (problem.topic, &problem.object) {
            (Topic::Quorum, _) => Some(Root::Quorum),
            (Topic::SilentNode, Object::Node(name)) => self.lost_node(|node| node.name == *name),
            (Topic::Unowned, Object::Vip(name)) => self.lost_node(|node| {
                self.status.vips.iter().any(|vip| vip.name == *name && vip.was_lost_with(node))
            }),
            (Topic::Held | Topic::FailedChecks, Object::Realserver(service, name)) => {
                self.failed.get(&(&**service, &**name)).map(|failure| failure.root)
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

fn has_address(node: &Node, address: IpAddr) -> bool {
    node.links.iter().any(|link| link.address == address)
}

/// The services in which a host fails, each with the code of the failed check.
fn failure_pattern<'a>(members: &[Member<'a>]) -> Vec<(&'a str, Option<&'a str>)> {
    let failures = members.iter().map(|member| {
        let code = member.realserver.failed_check().map(|check| check.code.as_str());
        (member.service.name.as_str(), code)
    });
    failures.collect()
}
