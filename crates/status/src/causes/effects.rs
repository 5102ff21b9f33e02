//! Says what a cause means for clients.

use jiff::Timestamp;
use rustc_hash::FxHashMap;
use support::format::{connection_count, duration, short_age};
use support::object::Object;

use super::roots::Member;
use crate::charts::open_at;
use crate::cluster::{Cluster, Node};
use crate::code::Code;
use crate::delivery::{Deliveries, Delivery};
use crate::headline::{Predicate, by_delivery, moves, quorum_effect};
use crate::impairment::Impairment;
use crate::wording::{clause, joined, names};
use crate::{Finding, Health, Persistence, RealserverState, Service, Status, Topic, Vip};

pub(super) struct Effects<'a> {
    status: &'a Status,
    deliveries: Deliveries<'a>,
    services: FxHashMap<&'a str, Outlook>,
}

/// What the failure of realservers leaves of a service.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outlook {
    Clients(Delivery),
    /// The service lacks its VIP, so its outage has another cause.
    WithoutVip {
        has_realservers: bool,
    },
}

impl Outlook {
    fn of(service: &Service, deliveries: &Deliveries<'_>) -> Self {
        match deliveries.of(service) {
            Delivery::Unknown | Delivery::Unreachable => {
                Self::WithoutVip { has_realservers: Impairment::of(service).is_none() }
            }
            delivery => Self::Clients(delivery),
        }
    }
}

impl<'a> Effects<'a> {
    pub(super) fn new(status: &'a Status) -> Self {
        let deliveries = Deliveries::new(status);
        let services = status
            .services
            .iter()
            .map(|service| (&*service.name, Outlook::of(service, &deliveries)))
            .collect();
        Self { status, deliveries, services }
    }

    pub(super) fn of_cut_off(&self, cluster: &Cluster) -> String {
        let clients = if cluster.quorate {
            "Clients probably do not reach it either.".to_owned()
        } else {
            format!("It has no quorum. {}", self.clients_without_quorum(cluster))
        };
        format!("The fault is probably in its own network connection. {clients}")
    }

    pub(super) fn of_quorum(&self, cluster: &Cluster) -> String {
        let clients = self.clients_without_quorum(cluster);
        let lacks_votes = (1..cluster.votes_needed).contains(&cluster.votes);
        if !lacks_votes || cluster.quorum_rule().keeps_without_majority() || self.status.vips.is_empty() {
            return clients;
        }
        format!(
            "To rule out two owners, a director needs the votes of {} nodes for a VIP. {clients}",
            cluster.votes_needed
        )
    }

    fn clients_without_quorum(&self, cluster: &Cluster) -> String {
        let effect =
            self.unanswered(|_| true).or_else(|| quorum_effect(self.status, cluster, &self.deliveries));
        effect.unwrap_or_else(|| "No VIP can fail over until there is a quorum.".to_owned())
    }

    /// `members` are the failed realservers on the node's machine.
    pub(super) fn of_node(&self, node: &Node, members: &[Member<'_>]) -> String {
        let Status { vips, routed_vips, .. } = self.status;
        let outage = self.unanswered(|vip| vip.was_lost_with(node));

        let moved_vips: Vec<_> = vips.iter().filter(|vip| vip.failed_over_from(node)).collect();
        let longest_gap = moved_vips.iter().map(|vip| vip.since.duration_since(node.since)).max();
        let failover = moves(&moved_vips).zip(longest_gap).map(|(moved, gap)| {
            format!("{moved}, {} after the last heartbeat.", duration(gap.as_secs_f64()))
        });

        let name = Some(&node.name);
        let keeps_vips =
            vips.iter().any(|vip| vip.owner.as_ref() == name || vip.unmanaged_at.as_ref() == name);
        let has_routed_vips = node.is_director() && !routed_vips.is_empty();
        let sentences = [
            outage,
            failover,
            keeps_vips.then(|| "Its VIPs have not moved, and may not answer.".to_owned()),
            has_routed_vips.then(|| "If it is down, routers send its clients to other directors.".to_owned()),
            (!members.is_empty()).then(|| self.of_failed(members)),
        ];
        joined(sentences, " ").unwrap_or_else(|| {
            "The node has no VIP, but the cluster now survives fewer further failures.".to_owned()
        })
    }

    pub(super) fn of_failed(&self, members: &[Member<'_>]) -> String {
        let mut services: Vec<_> = members.iter().map(|member| member.service).collect();
        services.dedup_by_key(|service| std::ptr::from_ref::<Service>(service));
        let has_vip =
            |service: &Service| matches!(self.services.get(&*service.name), Some(Outlook::Clients(_)));
        let is_held = members
            .iter()
            .any(|member| member.realserver.state == RealserverState::Held && has_vip(member.service));
        let held =
            is_held.then(|| "Failing realservers still get clients, because too few others work.".to_owned());

        let state = if let [service] = services[..]
            && service.serving > 0
            && self.services.get(&*service.name) == Some(&Outlook::Clients(Delivery::Served))
        {
            let name = names(&[&service.name]);
            let configured = service.configured().count();
            Some(format!("{name} is served by {} of {configured} realservers.", service.serving))
        } else {
            self.states(services.iter().map(|service| &*service.name))
        };
        joined([state, held], " ").unwrap_or_else(|| "lvsd only checks these realservers.".to_owned())
    }

    pub(super) fn of_problem(&self, problem: &Finding) -> String {
        if problem.code() != Some(Code::StatusProblem) {
            return sentence(&problem.effect);
        }
        let specific = match (problem.topic, &problem.object) {
            (Topic::Service, Object::Service(name)) => self.states([&**name].into_iter()),
            (_, Object::Vip(name)) if self.deliveries.of_vip(name) == Delivery::Unreachable => {
                Some(format!("No client reaches {}.", names(&[name])))
            }
            (Topic::Program, Object::Vip(name)) => self.of_program(name, problem.severity),
            (topic, _) if self.status.services.is_empty() => {
                effect_without_services(topic).map(str::to_owned)
            }
            _ => None,
        };
        specific.unwrap_or_else(|| usual_effect(problem.topic).to_owned())
    }

    /// The effect of a failing monitor of a VIP. The problem is critical if the monitor fails on the owner.
    fn of_program(&self, vip: &str, severity: Health) -> Option<String> {
        let vip = self.status.vips.iter().find(|other| other.name == vip)?;
        let name = names(&[&vip.name]);
        let owner = names(&[vip.owner.as_deref()?]);
        if severity != Health::Critical {
            return Some(format!(
                "Clients notice nothing while {name} is on {owner}, but a failover may not serve them."
            ));
        }

        let monitor = vip.failing_monitor()?;
        let has_services = self.status.services.iter().any(|service| service.has_vip(&vip.name));
        let clients = match monitor.program() {
            Some(program) if !has_services => {
                format!("Clients reach {owner}, but {program} does not answer them.")
            }
            _ => format!("Clients reach {owner}, but may not be served."),
        };
        let outlook = if self.status.cluster.is_none() {
            " There is no other director."
        } else if monitor.failure_everywhere(self.status).is_some() {
            " A move would not help."
        } else {
            ""
        };
        Some(clients + outlook)
    }

    /// Says what the clients of some services get, the worst first.
    fn states<'n>(&self, services: impl Iterator<Item = &'n str>) -> Option<String> {
        let mut with_vip = Vec::new();
        let mut ready = Vec::new();
        let mut empty = Vec::new();
        for name in services {
            match self.services.get(name) {
                Some(Outlook::Clients(delivery)) => with_vip.push((*delivery, name)),
                Some(Outlook::WithoutVip { has_realservers: true }) => ready.push(name),
                Some(Outlook::WithoutVip { has_realservers: false }) => empty.push(name),
                None => {}
            }
        }
        let without_vip = [
            clause(&empty, ["has no working realserver.", "have no working realservers."]),
            clause(&ready, ["has other realservers that work.", "have other realservers that work."]),
        ];

        let groups = by_delivery(with_vip.into_iter());
        let sentences = groups.iter().rev().map(|(delivery, names)| {
            let predicate = if *delivery == Delivery::Served {
                ["is still served", "are still served"]
            } else {
                Predicate::of_services(*delivery).forms
            };
            clause(names, predicate).map(|clause| clause + ".")
        });
        joined(sentences.chain(without_vip), " ")
    }

    fn unanswered(&self, test: impl Fn(&Vip) -> bool) -> Option<String> {
        let vips = self.status.vips.iter().filter(|vip| test(vip)).map(|vip| &*vip.name);
        let vips: Vec<_> =
            vips.filter(|name| self.deliveries.of_vip(name) == Delivery::Unreachable).collect();
        (!vips.is_empty()).then(|| format!("No client reaches {}.", names(&vips)))
    }
}

/// The effects that differ from the usual ones if the clients use a program on the director.
const fn effect_without_services(topic: Topic) -> Option<&'static str> {
    match topic {
        Topic::FileDiffers => Some("After a failover, other addresses or monitors can apply."),
        Topic::Sync => Some("After a move, clients can wait in vain for the former owner's program."),
        _ => None,
    }
}

const fn usual_effect(topic: Topic) -> &'static str {
    match topic {
        Topic::Pair => "A further fault can stop the VIPs, or give them two owners.",
        Topic::LateNode => "Clients notice nothing yet. If the node stays silent, its VIPs move.",
        Topic::Link => "Clients notice nothing while another link works.",
        Topic::FileDiffers => "After a failover, clients can get other services or realservers.",
        Topic::Refused => "The previous configuration still serves clients.",
        Topic::Takeover => "A failover to this node can fail or be late.",
        Topic::Sync => "Open connections can break when a VIP moves.",
        Topic::Voters => "The failure of a voter can stop the VIPs.",
        Topic::Redundancy => "The next failure of a node can stop VIPs.",
        Topic::Unmanaged => "The VIP does not move when its director fails.",
        Topic::Path | Topic::Rules | Topic::SourcePorts => "Some clients may hang while they connect.",
        _ => "lvsd cannot tell whether clients notice this.",
    }
}

/// The effect of draining or disabled realservers.
pub(super) fn of_maintenance(members: &[Member<'_>], now: Timestamp) -> String {
    let realservers = || members.iter().map(|member| member.realserver);
    let open =
        connection_count(members.iter().map(|member| open_at(member.service, member.realserver)).sum());
    let overrides = realservers().flat_map(|realserver| &realserver.overrides);
    let state_overrides = overrides.filter(|entry| entry.weight.is_none());
    let expiry = match state_overrides.filter_map(|entry| entry.until).min() {
        Some(end) => format!(" An override ends in {}.", short_age(end, now)),
        None => String::new(),
    };
    match Persistence::total(realservers().filter_map(|realserver| realserver.persistence)) {
        Some(persistence) => {
            format!("New clients are kept away on purpose, with {open} still open; {persistence}.{expiry}")
        }
        None => format!("An operator has done this on purpose, with {open} still open.{expiry}"),
    }
}

/// Gives a message a capital and a full stop.
fn sentence(message: &str) -> String {
    let mut characters = message.chars();
    let first = characters.next().map_or_default(|first| first.to_uppercase().to_string());
    format!("{first}{}.", characters.as_str())
}
