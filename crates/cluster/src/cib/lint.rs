//! Finds errors and probable mistakes in documents with valid syntax.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeSet;

use config::{Diagnostic, Place, QuorumRisk};
use failover::cib::{Cib, Constraint, LocationScore};
use failover::placement::{AllocationInput, Constraints, NodeFacts, Readiness, Reason, ScoreTerm};
use failover::{NodeId, NodeState, Role, Score};

/// Checks a cluster document (CIB) and lists the findings, errors first. `ping_hosts` is the number of ping hosts, if known.
#[must_use]
pub fn lint(cib: &Cib, ping_hosts: Option<u32>) -> Vec<Diagnostic> {
    let mut findings = unknown_vips(cib);
    findings.extend(unknown_directors(cib));
    findings.extend(circles(cib));
    findings.extend(Scores { cib, constraints: Constraints::of(cib), ping_hosts }.findings());
    let voters = cib.voters.as_ref().map_or(cib.declaration.nodes.len(), |voters| voters.nodes.len());
    findings.extend(QuorumRisk::of(voters, cib.declaration.policy).map(quorum));
    findings.extend(standby(cib));
    findings.sort_by_cached_key(|finding| (finding.severity, finding.to_string()));
    findings
}

fn error(code: &'static str, place: &str, what: &str, help: impl Into<Cow<'static, str>>) -> Diagnostic {
    Diagnostic { code: Some(code), ..Diagnostic::error(Place::Named(place.to_owned()), what, help) }
}

fn warning(code: &'static str, place: &str, what: &str, help: impl Into<Cow<'static, str>>) -> Diagnostic {
    Diagnostic { code: Some(code), ..Diagnostic::warning(Place::Named(place.to_owned()), what, help) }
}

/// Reports references to undeclared VIPs.
fn unknown_vips(cib: &Cib) -> Vec<Diagnostic> {
    let vips: Vec<&str> = cib.declaration.vips.iter().map(|vip| vip.name.as_str()).collect();
    let mut findings = Vec::new();
    let mut check = |place: &str, name: &str| {
        if !vips.contains(&name) {
            let what = format!("there is no VIP called {name:?}");
            findings.push(error("unknown-vip", place, &what, format!("the VIPs are {}", listed(&vips))));
        }
    };

    for (id, constraint) in &cib.constraints {
        match constraint {
            Constraint::Location(location) => check(&format!("location {id}"), &location.vip),
            Constraint::Colocation(colocation) => {
                let place = format!("colocation {id}");
                check(&place, &colocation.vip);
                check(&place, &colocation.with);
            }
            Constraint::Order(order) => {
                let place = format!("order {id}");
                check(&place, &order.first);
                check(&place, &order.then);
            }
        }
    }
    for vip in cib.moves.keys() {
        check(&format!("move of {vip}"), vip);
    }
    for (vip, node) in cib.failures.keys() {
        check(&format!("failures of {vip} at {node}"), vip);
    }
    findings
}

/// Reports references to undeclared nodes, and attempts to place a VIP on a witness.
fn unknown_directors(cib: &Cib) -> Vec<Diagnostic> {
    let directors = director_names(cib);
    let mut findings = Vec::new();
    let mut check = |place: &str, name: &str| {
        if directors.contains(&name) {
            return;
        }
        let help = format!("the directors are {}", listed(&directors));
        let finding = if cib.declaration.nodes.iter().any(|(node, _)| node == name) {
            error("witness", place, &format!("{name} is a witness and cannot own VIPs"), help)
        } else {
            error("unknown-node", place, &format!("there is no node called {name:?}"), help)
        };
        findings.push(finding);
    };

    for vip in &cib.declaration.vips {
        for node in vip.prefer.keys() {
            check(&format!("vip {}", vip.name), node);
        }
    }
    for (vip, node) in &cib.moves {
        check(&format!("move of {vip}"), node);
    }
    for (vip, node) in cib.failures.keys() {
        check(&format!("failures of {vip} at {node}"), node);
    }
    findings
}

fn director_names(cib: &Cib) -> Vec<&str> {
    let directors = cib.declaration.nodes.iter().filter(|(_, role)| *role == Role::Director);
    directors.map(|(name, _)| name.as_str()).collect()
}

fn listed(names: &[&str]) -> String {
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// A constraint by which one VIP is placed after another.
struct Edge<'a> {
    place: String,
    from: &'a str,
    to: &'a str,
    /// Whether this is an anti-colocation, which only keeps the VIPs apart. A cycle of such constraints still has a solution.
    apart: bool,
}

/// Finds dependency cycles among colocation and order constraints.
fn circles(cib: &Cib) -> Vec<Diagnostic> {
    let colocations = cib.colocations().map(|(id, colocation)| Edge {
        place: format!("colocation {id}"),
        from: &colocation.vip,
        to: &colocation.with,
        apart: colocation.score < Score::default() && colocation.vip != colocation.with,
    });
    let orders = cib.orders().map(|(id, order)| Edge {
        place: format!("order {id}"),
        from: &order.then,
        to: &order.first,
        apart: false,
    });
    let groups = cib.declaration.vips.iter().filter_map(|vip| {
        Some(Edge {
            place: format!("vip {}", vip.name),
            from: &vip.name,
            to: vip.with.as_ref()?,
            apart: false,
        })
    });
    let edges: Vec<Edge<'_>> = colocations.chain(orders).chain(groups).collect();

    let finding = |edge: &Edge<'_>| {
        let Edge { place, from, to, apart } = edge;
        if !apart && reaches(to, from, &edges, |edge| !edge.apart) {
            let what = format!("circular dependency between {from} and {to}");
            Some(error("circle", place, &what, "remove one of the constraints"))
        } else if from < to && reaches(to, from, &edges, |_| true) {
            // Comparing the names reports a pair of VIPs in only one direction.
            let what = format!("the placements of {from} and {to} depend on each other");
            let help = "one constraint is enough; `with` is placed first";
            Some(warning("mutual", place, &what, help))
        } else {
            None
        }
    };
    edges.iter().filter_map(finding).collect()
}

/// Whether a path leads from one VIP to another, along the edges that `counts` accepts.
fn reaches(from: &str, to: &str, edges: &[Edge<'_>], counts: impl Fn(&Edge<'_>) -> bool) -> bool {
    let mut seen = BTreeSet::new();
    let mut open = vec![from];
    while let Some(vip) = open.pop() {
        if vip == to {
            return true;
        }
        if seen.insert(vip) {
            open.extend(edges.iter().filter(|edge| edge.from == vip && counts(edge)).map(|edge| edge.to));
        }
    }
    false
}

fn quorum(risk: QuorumRisk) -> Diagnostic {
    let what = match risk {
        QuorumRisk::EvenVoters(voters) => {
            let what =
                format!("{voters} voters: if the network splits them into halves, neither has a majority");
            return warning("even-voters", "nodes", &what, "add a node with role = \"witness\" to the file");
        }
        QuorumRisk::Freeze => {
            "a director without a majority keeps its VIPs, although the majority takes them over"
        }
        QuorumRisk::Ignore => {
            "directors without a majority take over all VIPs, although the majority owns them"
        }
    };
    let help = "set no_quorum_policy = \"stop\" in the file, and add a witness";
    warning("unsafe-policy", "properties", what, help)
}

fn standby(cib: &Cib) -> Option<Diagnostic> {
    let directors = director_names(cib);
    if directors.is_empty() || directors.iter().any(|name| !cib.standby.contains(*name)) {
        return None;
    }
    let what = "all directors are in standby, so no VIP has an owner";
    Some(warning("all-standby", "nodes", what, "use `lvsd node online NODE`"))
}

/// The most ping hosts that a file can have.
const MAX_PING_HOSTS: u32 = 16;

/// A director that would keep a VIP without reaching any ping host, and the best other director.
struct StuckOwner<'a> {
    node: NodeId,
    owner: &'a str,
    owner_score: Score,
    other: &'a str,
    other_score: Score,
}

/// Computes scores to find constraints without an effect.
struct Scores<'a> {
    cib: &'a Cib,
    constraints: Constraints,
    ping_hosts: Option<u32>,
}

impl Scores<'_> {
    fn findings(&self) -> Vec<Diagnostic> {
        let locations = self
            .cib
            .locations()
            .filter_map(|(id, location)| self.idle_location(id, &location.vip, &location.score));
        let vips = (0..self.cib.declaration.vips.len())
            .filter_map(|vip| self.without_director(vip).or_else(|| self.outweighed(vip)));
        locations.chain(vips).collect()
    }

    fn nodes(&self) -> impl Iterator<Item = (NodeId, &str, Role)> {
        let nodes = self.cib.declaration.nodes.iter().enumerate();
        nodes.filter_map(|(slot, (name, role))| Some((NodeId::new(slot)?, name.as_str(), *role)))
    }

    fn directors(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.nodes().filter(|(.., role)| *role == Role::Director).map(|(id, name, _)| (id, name))
    }

    /// Evaluates the parts of a VIP's score that do not depend on other VIPs or on failures.
    fn evaluate<T>(
        &self,
        vip: usize,
        node: NodeId,
        owner: Option<NodeId>,
        facts: NodeFacts<'_>,
        evaluate: impl FnOnce(&mut dyn Iterator<Item = ScoreTerm<'_>>) -> T,
    ) -> T {
        let nodes = vec![facts; self.cib.declaration.nodes.len()];
        let owners = vec![owner; self.cib.declaration.vips.len()];
        let input = AllocationInput { nodes: &nodes, owners: &owners, places: &owners };
        evaluate(&mut self.constraints.terms(vip, node, &input).filter(|term| {
            matches!(term.reason, Reason::Preferred { .. } | Reason::Stickiness | Reason::Location { .. })
        }))
    }

    fn score(&self, vip: usize, node: NodeId, owner: Option<NodeId>, pings: u32) -> Score {
        let facts = NodeFacts { pings: Some(pings), ..ONLINE };
        self.evaluate(vip, node, owner, facts, |terms| terms.map(|term| term.score).sum())
    }

    /// Whether the rule of a location constraint matches some node, with any number of answering ping hosts, as the DC or not.
    fn can_match(&self, location: &str, vip: usize) -> bool {
        let is_from_location =
            |term: ScoreTerm<'_>| matches!(term.reason, Reason::Location { id, .. } if id == location);
        let matches = |node, facts| {
            self.evaluate(vip, node, None, facts, |mut terms| Iterator::any(&mut terms, is_from_location))
        };

        let ping_counts = 0..=self.ping_hosts.unwrap_or(MAX_PING_HOSTS);
        for pings in ping_counts.map(Some).chain([None]) {
            for is_dc in [false, true] {
                let facts = NodeFacts { pings, is_dc, ..ONLINE };
                if self.nodes().any(|(node, ..)| matches(node, facts)) {
                    return true;
                }
            }
        }
        false
    }

    /// Reports a location constraint whose rule matches no node, or whose score comes from an attribute that no node has.
    fn idle_location(&self, id: &str, vip_name: &str, score: &LocationScore) -> Option<Diagnostic> {
        let vip = self.cib.declaration.vips.iter().position(|vip| vip.name == vip_name)?;
        let place = format!("location {id}");
        if !self.can_match(id, vip) {
            let help = "compare #uname with the name of a node, and pingd with at most the number of ping hosts times the \
                        multiplier";
            return Some(warning("never-matches", &place, "no node can match this rule", help));
        }
        match score {
            LocationScore::Attribute(attribute) if attribute != "pingd" => {
                let what = format!("no node has the attribute {attribute:?}");
                Some(warning("counts-nothing", &place, &what, "use score_attribute = \"pingd\""))
            }
            _ => None,
        }
    }

    /// Reports a VIP that no director may own.
    fn without_director(&self, vip: usize) -> Option<Diagnostic> {
        let pings = self.ping_hosts.unwrap_or(MAX_PING_HOSTS);
        let has_directors = self.directors().next().is_some();
        let has_candidate =
            self.directors().any(|(node, _)| self.score(vip, node, None, pings) != Score::NEG_INFINITY);
        if !has_directors || has_candidate {
            return None;
        }
        let place = format!("vip {}", self.cib.declaration.vips.get(vip)?.name);
        let what = "every director has the score \"never\", so none can own it";
        Some(warning("nowhere", &place, what, "allow at least one director"))
    }

    /// Compares an owner that reaches no ping host with the best other director, which reaches all `hosts`.
    /// Returns `None` if the VIP would move, or if no other director may own it.
    fn stuck_owner<'a>(
        &'a self,
        vip: usize,
        node: NodeId,
        name: &'a str,
        hosts: u32,
    ) -> Option<StuckOwner<'a>> {
        let score = |candidate, pings| self.score(vip, candidate, Some(node), pings);
        let others = self.directors().filter(|(id, _)| *id != node);
        let (other_id, other) = others.max_by_key(|(id, _)| (score(*id, hosts), Reverse(*id)))?;

        let owner_score = score(node, 0);
        let other_score = score(other_id, hosts);
        let is_stuck = other_score > Score::NEG_INFINITY && owner_score >= other_score;
        is_stuck.then_some(StuckOwner { node, owner: name, owner_score, other, other_score })
    }

    /// Finds a VIP whose `pingd` rules are outweighed, so that it would stay on a director that reaches no ping host.
    fn outweighed(&self, vip: usize) -> Option<Diagnostic> {
        if !self.constraints.uses_pingd(vip) {
            return None;
        }
        let place = format!("vip {}", self.cib.declaration.vips.get(vip)?.name);
        // An unknown number of ping hosts counts as one, which gives the `pingd` score its least weight.
        let hosts = self.ping_hosts.unwrap_or(1);
        if hosts == 0 {
            let what = "its rules use ping hosts, but there are none";
            return Some(warning("no-ping-hosts", &place, what, "add ping = { hosts = [...] } to the file"));
        }

        let stuck_owners =
            self.directors().filter_map(|(node, name)| self.stuck_owner(vip, node, name, hosts));
        let StuckOwner { owner, owner_score, other, other_score, .. } =
            stuck_owners.max_by_key(|stuck| (stuck.owner_score, Reverse(stuck.node)))?;
        let multiplier = self.cib.declaration.multiplier;
        let what = format!(
            "it stays on {owner} even if {owner} reaches no ping host: the score of {owner} is then {}, and that of {other} is \
             {}, including {hosts} times {multiplier} for ping hosts",
            owner_score.get(),
            other_score.get(),
        );

        let hosts = i64::from(hosts);
        let ping_score = hosts * i64::from(multiplier);
        // The owner's lead if ping hosts did not count.
        let lead = i64::from(owner_score.get()) - i64::from(other_score.get()) + ping_score;
        let help = if owner_score == Score::INFINITY {
            "use numbers instead of \"always\"".to_owned()
        } else {
            format!(
                "use ping = {{ multiplier = {} }} or more, or keep the sum of preference and stickiness below {}",
                lead / hosts + 1,
                ping_score
            )
        };
        Some(warning("outweighed", &place, &what, help))
    }
}

const ONLINE: NodeFacts<'static> = NodeFacts {
    coverage: &[],
    state: NodeState::Online,
    pings: None,
    realservers: 2,
    is_dc: false,
    faults: &[],
    verdicts: &[],
    lacks: &[],
    reachability: failover::Reachabilities::UNKNOWN,
    readiness: Readiness::Ready,
};
