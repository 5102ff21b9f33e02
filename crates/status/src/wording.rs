//! The levels of states and the texts about them, for the page and the terminal.

mod realserver;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::time::Duration;

use config::text::operand;
use jiff::Timestamp;
use rustc_hash::FxHashSet;
use strum::IntoStaticStr;
use support::format::{connections, count, span, truncated};

use super::cluster::{Cluster, CutOff, LeaseState, LinkState, Node, NodeState, SyncDirection};
use super::{Awaited, Finding, Health, Realserver, RealserverState, Service, ServiceState, Status, Vip};

pub use realserver::{CheckResult, health_reason, override_effect};

/// The most names in a sentence, and the most characters of each.
const MAX_NAMES: usize = 3;
const MAX_NAME: usize = 40;

/// Lists names in a sentence of bounded length: `a and b`, or `a, b, c and 2 more`.
pub(super) fn names(all: &[&str]) -> String {
    let shown: Vec<_> = all.iter().take(MAX_NAMES).map(|name| truncated(name, MAX_NAME)).collect();
    let more = all.len() - shown.len();
    if more > 0 {
        return format!("{} and {more} more", shown.join(", "));
    }
    match shown.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => shown.concat(),
    }
}

/// Joins the parts that exist. `None` without any.
pub(super) fn joined(parts: impl IntoIterator<Item = Option<String>>, separator: &str) -> Option<String> {
    parts.into_iter().flatten().reduce(|all, next| all + separator + &next)
}

/// Names followed by the singular or the plural of a predicate. `None` without names.
pub(super) fn clause(subjects: &[&str], [one, several]: [&str; 2]) -> Option<String> {
    let predicate = if subjects.len() == 1 { one } else { several };
    (!subjects.is_empty()).then(|| format!("{} {predicate}", names(subjects)))
}

/// How much attention a state needs. Determines its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Level {
    Good,
    /// The display level of something that is out of service on purpose.
    Note,
    Warn,
    Bad,
}

impl Health {
    #[must_use]
    pub const fn level(self) -> Level {
        match self {
            Self::Ok => Level::Good,
            Self::Degraded => Level::Warn,
            Self::Critical => Level::Bad,
        }
    }
}

impl Service {
    #[must_use]
    pub(crate) const fn level(&self) -> Level {
        match self.state {
            ServiceState::Up => Level::Good,
            ServiceState::Degraded | ServiceState::Panic | ServiceState::Fallback => Level::Warn,
            ServiceState::Down => Level::Bad,
        }
    }
}

impl RealserverState {
    #[must_use]
    pub(crate) const fn level(self) -> Level {
        match self {
            Self::Up => Level::Good,
            Self::Probing | Self::Draining | Self::Disabled => Level::Note,
            Self::Failing | Self::Held => Level::Warn,
            Self::Down => Level::Bad,
        }
    }
}

impl Node {
    #[must_use]
    pub(crate) const fn level(&self) -> Level {
        match self.state {
            NodeState::Online => Level::Good,
            NodeState::Standby | NodeState::Leaving | NodeState::Left => Level::Note,
            NodeState::Suspect => Level::Warn,
            NodeState::Dead | NodeState::Unknown => Level::Bad,
        }
    }
}

impl LinkState {
    #[must_use]
    pub(crate) const fn level(self) -> Level {
        match self {
            Self::Up => Level::Good,
            Self::Down => Level::Bad,
        }
    }
}

impl Status {
    /// The health and the number of problems with this severity: `OK`, `DEGRADED(2)`, `CRITICAL(1)`.
    #[must_use]
    pub fn summary(&self) -> String {
        let name = self.health.into_str().to_uppercase();
        if self.health == Health::Ok { name } else { format!("{name}({})", self.count(self.health)) }
    }

    /// The number of problems with this severity.
    #[must_use]
    pub(crate) fn count(&self, severity: Health) -> usize {
        self.problems.iter().filter(|problem| problem.severity == severity).count()
    }

    /// The problems that only other directors report, grouped by director.
    pub fn problems_elsewhere(&self) -> impl Iterator<Item = (&str, Vec<&Finding>)> {
        let nodes = self.cluster.iter().flat_map(|cluster| &cluster.nodes);
        let peer_problems = nodes.clone().flat_map(|node| &node.problems);
        let mut peer_only_objects: FxHashSet<_> = peer_problems.map(|problem| &problem.object).collect();
        for problem in &self.problems {
            if peer_only_objects.is_empty() {
                break;
            }
            peer_only_objects.remove(&problem.object);
        }
        let problems = nodes.map(move |node| {
            let others = node.problems.iter().filter(|problem| peer_only_objects.contains(&problem.object));
            (node.name.as_str(), others.collect::<Vec<_>>())
        });
        problems.filter(|(_, problems)| !problems.is_empty())
    }

    /// The services, worst state first.
    #[must_use]
    pub fn services_by_state(&self) -> Vec<&Service> {
        let mut services: Vec<&Service> = self.services.iter().collect();
        services.sort_by_key(|service| Reverse(service.state));
        services
    }
}

impl Service {
    /// The realservers, most severe state first.
    #[must_use]
    pub fn realservers_by_level(&self) -> Vec<&Realserver> {
        let mut realservers: Vec<&Realserver> = self.realservers.iter().collect();
        realservers.sort_by_key(|realserver| Reverse(realserver.level()));
        realservers
    }
}

impl Cluster {
    #[must_use]
    pub const fn quorum(&self) -> (Level, &'static str) {
        if self.quorate { (Level::Good, "quorate") } else { (Level::Bad, "no quorum") }
    }

    /// A minority cannot tell dead nodes from a broken network, and a partner that claims a VIP runs.
    pub(super) fn may_run(&self, node: &Node) -> bool {
        if node.is_lost() {
            !self.quorate || self.is_divided_from(node)
        } else {
            node.state != NodeState::Left
        }
    }

    /// The word for the state of a node.
    #[must_use]
    pub fn state_of(&self, node: &Node) -> &'static str {
        if node.is_lost() && self.may_run(node) { "not heard" } else { node.state.into_str() }
    }

    /// Compares the voters that are heard with the size of a majority.
    pub(super) fn heard(&self) -> String {
        let Self { votes, votes_needed, .. } = self;
        match self.voters {
            None => format!("{votes} of {} nodes heard, {votes_needed} needed", self.nodes.len()),
            Some(0) => "no voters known".to_owned(),
            Some(all) => format!("{votes} of {all} voters heard, {votes_needed} needed"),
        }
    }

    #[must_use]
    pub(crate) fn facts(&self) -> Vec<String> {
        let dc = self.dc.as_deref().map_or_else(|| "no leader".to_owned(), |dc| format!("leader {dc}"));
        let tie_break = self.tie_break.iter().map(|tie_break| format!("tie_break {tie_break}"));
        let facts = [
            self.heard(),
            dc,
            format!("term {}", self.term),
            format!("document {} ({})", self.cib.version, self.cib.digest),
            format!("no_quorum_policy {}", self.policy),
        ];
        facts.into_iter().chain(tie_break).collect()
    }

    /// Formats the numbers of rejected cluster datagrams, by reason.
    #[must_use]
    pub(crate) fn rejections(&self) -> String {
        let unknown =
            (self.unknown_senders > 0).then(|| format!("{} from unknown senders", self.unknown_senders));
        let rejected = self.rejected.iter().filter(|(_, count)| **count > 0);
        let rejected = rejected.map(|(reason, count)| format!("{count} {reason}"));
        rejected.chain(unknown).collect::<Vec<_>>().join(", ")
    }

    /// Remarks on a node apart from its state, such as a differing configuration file.
    #[must_use]
    pub fn remark(&self, node: &Node) -> String {
        let mut remarks = Vec::new();
        if self.dc.as_ref() == Some(&node.name) {
            remarks.push("leader".to_owned());
        }
        if !node.voter {
            remarks.push("no vote".to_owned());
        }
        if node.retiring {
            remarks.push("is being removed".to_owned());
        }

        // The rest is what the node last reported, or matters only while it runs.
        if !node.state.is_heard() {
            return remarks.join("; ");
        }

        if node.config_match == Some(false) {
            remarks.push("its configuration file differs".to_owned());
        }
        if node.cib_match == Some(false)
            && let Some(cib) = &node.cib
        {
            remarks.push(format!("its cluster document is {} ({})", cib.version, cib.digest));
        }
        if node.deadtime_match == Some(false) {
            remarks.push("its deadtime differs".to_owned());
        }

        if node.is_director()
            && let Some(why) = &node.not_ready
        {
            remarks.push(why.clone());
        }
        if let Some(until) = node.distrusted_until {
            remarks
                .push(format!("has failed repeatedly, and is trusted again at {}", until.strftime("%T UTC")));
        }
        let unheard =
            self.nodes.iter().filter(|peer| peer.state.is_heard() && !node.peers_heard.contains(&peer.name));
        let unheard: Vec<&str> = unheard.map(|peer| peer.name.as_str()).collect();
        if !unheard.is_empty() {
            remarks.push(format!("does not hear {}", unheard.join(", ")));
        }
        if let Some(sync) = &node.sync {
            remarks.extend(sync.sent.effect("there"));
            remarks.extend(sync.received.effect("here"));
        }
        if node.late > 0 {
            remarks.push(format!("late {}", count(node.late, "time")));
        }
        remarks.join("; ")
    }
}

impl CutOff {
    /// The evidence, as a sentence about the director.
    pub(super) fn reason(&self) -> String {
        let reach = match (self.ping_hosts, self.realservers) {
            (0, 0) => "reaches no other node",
            (0, _) => "reaches no other node and no realserver",
            (_, 0) => "reaches no other node and no ping host",
            _ => "reaches no other node, no ping host and no realserver",
        };
        if self.no_carrier { format!("it has no carrier, and {reach}") } else { format!("it {reach}") }
    }
}

impl SyncDirection {
    /// What would happen to the connections if the VIPs moved now. `None` without connections.
    fn effect(&self, direction: &str) -> Option<String> {
        let connections = connections(self.connections, self.connections_total);
        let age = self.last_message_seconds.map_or_default(|age| format!(" (as of {age:.1}s ago)"));
        (self.connections_total > 0).then(|| format!("{connections} would survive a move {direction}{age}"))
    }
}

impl Node {
    /// Describes when the node's last heartbeat arrived.
    #[must_use]
    pub(crate) fn heard(&self) -> String {
        match self.last_heard_seconds {
            None => "never heard".to_owned(),
            Some(_) if self.links.is_empty() => "this node".to_owned(),
            Some(seconds) if seconds < 60.0 => format!("{seconds:.1}s ago"),
            Some(seconds) => format!("{} ago", span(Duration::from_secs_f64(seconds).as_secs())),
        }
    }
}

impl Vip {
    #[must_use]
    pub fn location(&self) -> (Level, String) {
        match (&self.owner, self.lease) {
            (Some(owner), _) if self.is_isolated() => (Level::Bad, format!("cut off on {owner}")),
            (Some(owner), _) if self.lacks_all_addresses() => (Level::Bad, format!("no address on {owner}")),
            (Some(owner), _) if self.is_incomplete() => (Level::Warn, format!("in part on {owner}")),
            (Some(owner), _) if self.pending => (Level::Warn, format!("pending on {owner}")),
            (Some(owner), _) if self.mine => (Level::Good, format!("on {owner}")),
            (None, _) if self.mine => (Level::Good, "here".to_owned()),
            (Some(_), LeaseState::Requested) => (Level::Warn, "acquiring".to_owned()),
            (_, LeaseState::Releasing) => (Level::Warn, "releasing".to_owned()),
            (Some(owner), _) => (Level::Note, format!("on {owner}")),
            (None, _) => (Level::Bad, "no owner".to_owned()),
        }
    }

    /// Since when [`Self::location`] applies. `None` for the states that can begin without a change of the owner.
    #[must_use]
    pub(crate) fn state_since(&self) -> Option<Timestamp> {
        let has_addresses = !self.lacks_all_addresses() && !self.is_incomplete();
        let is_recorded =
            has_addresses && !self.is_isolated() && !self.pending && self.lease != LeaseState::Releasing;
        is_recorded.then_some(self.last_change())
    }

    /// The reason for the VIP's placement, followed by remarks on moves, announcements, NAT rules and conflicts.
    #[must_use]
    pub(crate) fn remark(&self) -> String {
        let mut remarks = vec![self.reason.clone()];
        if let Some(leader) = &self.with {
            remarks.push(format!("stays with {leader}"));
        }
        if let Some(node) = &self.moved_to {
            let effect = if self.owner.as_ref() == Some(node) {
                "stays".into()
            } else {
                format!("should be on {node}")
            };
            remarks.push(format!("{effect} until `lvsd vip unmove {}`", operand(&self.name)));
        }
        if let Some(Awaited { node, why }) = &self.awaits {
            remarks.push(format!("moves to {node} later: {why}"));
        }
        if let Some(node) = &self.unmanaged_at {
            remarks.push(format!("stays on {node} until `lvsd vip manage {}`", operand(&self.name)));
        }

        if let Some(announced) = &self.announced {
            remarks.push(format!("announced {}", count(announced.times, "time")));
            if !announced.asked.is_empty() {
                let confirmed = announced.confirmed.len();
                let asked = announced.asked.len();
                remarks.push(format!("confirmed by {confirmed} of {asked} neighbours"));
            }
        }
        if let Some(snat) = &self.snat
            && (self.mine || snat.active)
        {
            let rules = if snat.rules.len() == 1 { "rule" } else { "rules" };
            let state = if snat.active { "active" } else { "not active" };
            remarks.push(format!("{} NAT {rules} {state}", snat.rules.len()));
        }
        let conflicts = self.conflicts.iter();
        remarks.extend(conflicts.map(|conflict| format!("{} uses {} too", conflict.mac, conflict.address)));
        if self.owner.is_none() {
            remarks.extend(self.obstacles.iter().map(|(node, why)| format!("{node}: {why}")));
        }
        remarks.join("; ")
    }

    /// The remaining time of this director's lease on the VIP, or an empty string.
    #[must_use]
    pub(crate) fn lease(&self) -> String {
        self.lease_remaining_seconds.map_or_default(|seconds| format!("lease {seconds:.2}s"))
    }
}
