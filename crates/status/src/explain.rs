//! The reasons for the state of a service, a realserver, a VIP or a node, for `lvsd explain` and the pages of these objects.

use std::fmt;

use config::text::operand;
use jiff::Timestamp;
use strum::{IntoStaticStr, VariantArray};
use support::format::{connection_count, count, duration, listed, rate, short_age};
use support::object::Object;

use super::charts::{new_connections, new_connections_at};
use super::cluster::{Cluster, Node};
use super::delivery::{Deliveries, Delivery, Shown};
use super::history::realserver_name;
use super::summary::Traffic;
use super::wording::Level;
use super::{Finding, Realserver, RoutedVip, Service, Status, Vip, VipMonitor};

/// How many existing names `lvsd explain` lists when it is given an unknown one.
const MAX_NAMES: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr, VariantArray)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum SubjectKind {
    Service,
    Realserver,
    Vip,
    Node,
}

/// A service, realserver, VIP or node whose state `lvsd explain` can show.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    pub kind: SubjectKind,
    /// The name of the object to explain; for a realserver, `SERVICE/REALSERVER`.
    pub name: String,
}

impl Subject {
    /// The service, realserver, VIP or node that a finding is about.
    #[must_use]
    pub fn of(object: &Object) -> Option<Self> {
        let (kind, name) = match object {
            Object::Service(name) => (SubjectKind::Service, name.clone()),
            Object::Realserver(service, name) => (SubjectKind::Realserver, realserver_name(service, name)),
            Object::Vip(name) => (SubjectKind::Vip, name.clone()),
            Object::Node(name) => (SubjectKind::Node, name.clone()),
            _ => return None,
        };
        Some(Self { kind, name })
    }

    /// The `lvsd explain` command for this object.
    #[must_use]
    pub fn command(&self) -> String {
        format!("lvsd explain {} {}", self.kind.into_str(), operand(&self.name))
    }

    /// Whether a problem or an event is about the explained object or a part of it.
    #[must_use]
    pub fn includes(&self, object: &Object) -> bool {
        use Object::{IpvsService, Link, Member, Node, Realserver, Service, Vip};
        match (self.kind, object) {
            (SubjectKind::Realserver, Realserver(service, name) | Member(service, name)) => {
                realserver_name(service, name) == self.name
            }
            (
                SubjectKind::Service,
                Service(name) | IpvsService(name, _) | Realserver(name, _) | Member(name, _),
            )
            | (SubjectKind::Vip, Vip(name))
            | (SubjectKind::Node, Node(name) | Link(_, name)) => *name == self.name,
            (kind, _) => kind == SubjectKind::Service && *object == Object::from(&self.name),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.into_str(), self.name)
    }
}

/// What `lvsd explain` shows: the state of an object, and everything that leads to it.
#[derive(Debug)]
pub struct Explanation<'a> {
    pub level: Level,
    /// The released value of the JSON.
    pub state: String,
    /// The name of the state for people, as in `lvsd status`.
    pub label: String,
    /// When `state` began, if this director knows that.
    pub since: Option<Timestamp>,
    /// `since`, or else the object's last recorded change. The released JSON always has a time.
    pub last_change: Timestamp,
    pub reason: String,
    /// Details of the explained object, as pairs of label and value.
    pub facts: Vec<(String, String)>,
    pub problems: Vec<&'a Finding>,
    /// The explained object if it is a service, so that its realservers can be listed.
    pub service: Option<&'a Service>,
    /// What the clients of `service` get.
    pub delivery: Delivery,
    /// The state in the row of `service`.
    pub shown: Option<Shown<'a>>,
}

impl Explanation<'_> {
    fn new(level: Level, state: &str, since: Timestamp, reason: &str, facts: Vec<(&str, String)>) -> Self {
        let facts = facts.into_iter().map(|(label, value)| (label.to_owned(), value)).collect();
        let state = state.to_owned();
        let reason = reason.to_owned();
        Self {
            level,
            label: state.clone(),
            state,
            since: Some(since),
            last_change: since,
            reason,
            facts,
            problems: Vec::new(),
            service: None,
            shown: None,
            delivery: Delivery::NotOffered,
        }
    }
}

impl Status {
    /// Explains the state of a service, realserver, VIP or node. Returns `None` if it does not exist.
    #[must_use]
    pub fn explain(&self, object: &Subject, now: Timestamp) -> Option<Explanation<'_>> {
        let name = object.name.as_str();
        let mut explanation = match object.kind {
            SubjectKind::Service => self.service_named(name)?.explain(&Deliveries::new(self)),
            SubjectKind::Realserver => {
                let (service, short_name) = name.split_once('/')?;
                let realservers = &self.service_named(service)?.realservers;
                realservers.iter().find(|realserver| realserver.name == short_name)?.explain(now)
            }
            SubjectKind::Vip => match self.vips.iter().find(|vip| vip.name == name) {
                Some(vip) => {
                    let (_, label) = Deliveries::new(self).location(vip);
                    Explanation { label, ..vip.explain(self.cluster.as_ref()) }
                }
                None => self.routed_vips.iter().find(|vip| vip.name == name)?.explain(),
            },
            SubjectKind::Node => {
                let cluster = self.cluster.as_ref()?;
                let node = cluster.nodes.iter().find(|node| node.name == name)?;
                cluster.explain_node(node, self)
            }
        };
        if matches!(object.kind, SubjectKind::Service | SubjectKind::Realserver)
            && let Some(age) = self.counters_age(now)
        {
            explanation.facts.push(("counters".to_owned(), age));
        }
        let concerns = self.concerns(object);
        let problems = self.problems.iter().filter(|problem| concerns(&problem.object));
        Some(Explanation { problems: problems.collect(), ..explanation })
    }

    /// Selects the objects whose problems explain a subject: its parts, the VIPs of a service, and the cluster if its quorum is missed.
    pub(crate) fn concerns<'a>(&'a self, subject: &'a Subject) -> impl Fn(&Object) -> bool + use<'a> {
        let service =
            if subject.kind == SubjectKind::Service { self.service_named(&subject.name) } else { None };
        let lacks_quorum = self.cluster.as_ref().is_some_and(|cluster| !cluster.quorate);
        let awaits_quorum = lacks_quorum
            && match subject.kind {
                SubjectKind::Service => {
                    service.is_some_and(|service| Deliveries::new(self).awaits_quorum(service))
                }
                SubjectKind::Vip => self.vips.iter().any(|vip| vip.name == subject.name),
                SubjectKind::Node => subject.name == self.node,
                SubjectKind::Realserver => false,
            };
        let cluster = Object::from("cluster");
        move |object| match (object, service) {
            (Object::Vip(name), Some(service)) => service.has_vip(name),
            _ => subject.includes(object) || (awaits_quorum && *object == cluster),
        }
    }

    pub(super) fn counters_age(&self, now: Timestamp) -> Option<String> {
        self.counters_everywhere_at.map(|at| format!("up to {} old", short_age(now, at)))
    }

    /// The error message for an unknown object, which lists the existing objects of that kind.
    #[must_use]
    pub fn missing(&self, Subject { kind, name }: &Subject) -> String {
        let services = self.services.iter();
        let names: Vec<String> = match kind {
            SubjectKind::Service => services.map(|service| service.name.clone()).collect(),
            SubjectKind::Realserver => services
                .flat_map(|service| {
                    service
                        .realservers
                        .iter()
                        .map(|realserver| realserver_name(&service.name, &realserver.name))
                })
                .collect(),
            SubjectKind::Vip => {
                let routed = self.routed_vips.iter().map(|vip| &vip.name);
                self.vips.iter().map(|vip| &vip.name).chain(routed).cloned().collect()
            }
            SubjectKind::Node => {
                self.cluster.iter().flat_map(|cluster| &cluster.nodes).map(|node| node.name.clone()).collect()
            }
        };
        let kind = kind.into_str();
        let alternatives = if names.is_empty() {
            format!("there are no {kind}s")
        } else {
            format!("the {kind}s are {}", listed(&names, MAX_NAMES))
        };
        format!("there is no {kind} {name:?}; {alternatives}")
    }

    fn service_named(&self, name: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.name == name)
    }
}

impl Service {
    fn explain(&self, deliveries: &Deliveries<'_>) -> Explanation<'_> {
        let delivery = deliveries.of(self);
        let shown = deliveries.shown(self);
        let Shown { level, state, reason, since } = shown;
        let minimum = match self.min_serving {
            0 => String::new(),
            minimum => format!(", at least {minimum}"),
        };
        let vips: Vec<_> = self.vips().collect();
        let count_label = if delivery.overrules(self) { "ready" } else { "serving" };

        let Self { protocol, address, scheduler, forward, .. } = self;
        let facts = vec![
            ("address", format!("{protocol} {address}").trim_start().to_owned()),
            ("vip", if vips.is_empty() { "none".to_owned() } else { vips.join(", ") }),
            ("scheduler", format!("{scheduler}, {forward}")),
            (count_label, format!("{} of {} realservers{minimum}", self.serving, self.configured().count())),
            ("traffic", self.total().explain(&new_connections(std::slice::from_ref(self)))),
            ("so far at this director", connection_count(self.connections_total)),
        ];
        let explanation = Explanation::new(level, state, since.unwrap_or(self.since), reason, facts);
        Explanation { since, service: Some(self), delivery, shown: Some(shown), ..explanation }
    }
}

impl Traffic {
    fn explain(self, connections: &str) -> String {
        let bytes_in = rate(self.bytes_in_per_second);
        let bytes_out = rate(self.bytes_out_per_second);
        format!("{connections} conn/s, {bytes_in}B/s in, {bytes_out}B/s out")
    }
}

impl Realserver {
    fn explain(&self, now: Timestamp) -> Explanation<'_> {
        let weight = if !self.in_kernel {
            format!("not in the kernel's table; {} in the file", self.weight)
        } else if self.effective_weight == self.weight {
            self.weight.to_string()
        } else {
            format!("{} instead of {}", self.effective_weight, self.weight)
        };
        let check = match &self.check {
            None => "none".to_owned(),
            Some(check) if check.is_timeout() => {
                format!("{} {}, {} ago", check.code, check.detail, short_age(now, check.at))
            }
            Some(check) => {
                let took = duration(check.seconds);
                let age = short_age(now, check.at);
                format!("{} {} after {took}, {age} ago", check.code, check.detail)
            }
        };
        let total = if self.in_kernel {
            connection_count(self.connections_total)
        } else {
            "unknown: the kernel counts only for realservers in its table".to_owned()
        };
        let facts = vec![
            ("address", format!("{}, {}", self.address, self.forward)),
            ("weight", weight),
            (
                "connections",
                format!("{} active, {} inactive", self.active_everywhere, self.inactive_everywhere),
            ),
            ("so far at this director", total),
            ("last check", check),
        ];
        Explanation::new(self.level(), self.state.into_str(), self.since, &self.reason, facts)
    }
}

impl Vip {
    fn explain<'a>(&'a self, cluster: Option<&'a Cluster>) -> Explanation<'a> {
        let (level, location) = self.location();
        // The released JSON has its own word for a VIP that this director serves.
        let state = if level == Level::Good { "here".to_owned() } else { location };
        let mut facts =
            vec![("addresses", self.address_texts().join(", ")), ("interface", self.interface.clone())];
        if let Some(left) = self.lease_remaining_seconds {
            facts.push(("lease", format!("{left:.1}s left")));
        }
        if let Some(leader) = &self.with {
            facts.push(("stays with", leader.clone()));
        }
        for monitor in &self.monitors {
            let label = if monitor.required { "required monitor" } else { "monitor" };
            facts.push((label, monitor.explain()));
        }

        let directors = cluster.into_iter().flat_map(Cluster::directors);
        let others = directors.filter(|node| self.owner.as_ref() != Some(&node.name));
        for node in others {
            let fails_monitor = self.monitors.iter().any(|monitor| monitor.fails_on.contains(&node.name));
            let takeover = match self.obstacles.get(&node.name) {
                Some(why) => format!("cannot take it over: {why}"),
                None if cluster.is_some_and(|cluster| !cluster.quorate) => {
                    "needs a quorum to take it over".to_owned()
                }
                None if fails_monitor => {
                    "can take it over, but directors with fewer failing monitors come first".to_owned()
                }
                None => "can take it over".to_owned(),
            };
            facts.push((node.name.as_str(), takeover));
        }
        let explanation = Explanation::new(level, &state, self.last_change(), &self.remark(), facts);
        Explanation { since: self.state_since(), ..explanation }
    }
}

impl VipMonitor {
    fn explain(&self) -> String {
        let mut parts = vec![self.name.clone()];
        if self.owner_only {
            parts.push("counts on the owner alone".to_owned());
        }
        if !self.passes_on.is_empty() {
            parts.push(format!("passes on {}", self.passes_on.join(", ")));
        }
        if !self.fails_on.is_empty() {
            parts.push(format!("fails on {}", self.fails_on.join(", ")));
        }
        if let Some(check) = &self.last_check {
            parts.push(format!("last check here: {check}"));
        }
        parts.join("; ")
    }
}

impl RoutedVip {
    fn explain(&self) -> Explanation<'_> {
        let mut facts = vec![("addresses", self.address_texts().join(", ")), ("advertised by", self.share())];
        facts.extend(self.directors.iter().map(|director| {
            let advertises = match director.advertised {
                Some(true) => "advertises it",
                Some(false) => "does not advertise it",
                None => "unknown",
            };
            (director.node.as_str(), format!("{advertises}: {}", director.reason))
        }));
        Explanation::new(self.state.level(), self.state.into_str(), self.since, &self.remark(), facts)
    }
}

impl Cluster {
    fn explain_node<'a>(&'a self, node: &'a Node, status: &Status) -> Explanation<'a> {
        let owned = status.vips.iter().filter(|vip| vip.owner.as_ref() == Some(&node.name));
        let vip_names = owned.map(|vip| vip.name.as_str()).collect::<Vec<_>>().join(", ");
        let traffic = if node.is_lost() {
            "unknown".to_owned()
        } else {
            node.traffic.explain(&new_connections_at(status, node))
        };
        let mut facts = vec![
            ("role", node.role.to_string()),
            ("heard", node.heard()),
            ("owns", if vip_names.is_empty() { "no vip".to_owned() } else { vip_names }),
            ("traffic", traffic),
        ];
        let addresses: Vec<_> = node.links.iter().map(|link| link.address.to_string()).collect();
        facts.extend(node.links.iter().zip(&addresses).map(|(link, address)| {
            let state = link.state.into_str();
            (address.as_str(), format!("{state}, {} lost", count(link.lost, "heartbeat")))
        }));
        for (name, why) in &node.faults {
            let has_failed =
                status.vips.iter().any(|vip| vip.name == *name && vip.failed_on.contains(&node.name));
            let effect = if has_failed { "owns it only if no other director can" } else { "cannot own it" };
            facts.push((name.as_str(), format!("{effect}: {why}")));
        }
        let explanation =
            Explanation::new(node.level(), node.state.into_str(), node.since, &self.remark(node), facts);
        Explanation { label: self.state_of(node).to_owned(), ..explanation }
    }

    /// The nodes that can own VIPs.
    pub fn directors(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_director())
    }
}

#[cfg(test)]
mod tests;
