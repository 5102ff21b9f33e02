//! Finds errors and probable mistakes in documents with valid syntax.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeSet;

use failover::cib::{Cib, Constraint, LocationScore};
use failover::placement::{AllocationInput, Constraints, NodeFacts, Readiness, Reason, ScoreTerm};
use failover::{NodeId, NodeState, Role, Score};

use crate::config::{Diagnostic, Place, QuorumRisk};

/// Checks a cluster document (CIB) and lists the findings, errors first. `ping_hosts` is the number of ping hosts, if known.
#[must_use]
pub fn lint(cib: &Cib, ping_hosts: Option<u32>) -> Vec<Diagnostic> {
    let mut findings = unknown_names(cib);
    findings.extend(circles(cib));
    findings.extend(Scores { cib, constraints: Constraints::of(cib), ping_hosts }.findings());
    let voters = cib.voters.as_ref().map_or(cib.declaration.nodes.len(), |it| it.nodes.len());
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

/// Reports references to undeclared nodes and VIPs, and attempts to place a VIP on a witness.
fn unknown_names(cib: &Cib) -> Vec<Diagnostic> {
    let mut vips = Vec::new();
    let mut directors = Vec::new();
    for vip in &cib.declaration.vips {
        directors.extend(vip.prefer.keys().map(|node| (format!("vip {}", vip.name), node)));
    }
    for (id, constraint) in &cib.constraints {
        let (place, names) = match constraint {
            Constraint::Location(it) => (format!("location {id}"), vec![&it.vip]),
            Constraint::Colocation(it) => (format!("colocation {id}"), vec![&it.vip, &it.with]),
            Constraint::Order(it) => (format!("order {id}"), vec![&it.first, &it.then]),
        };
        vips.extend(names.into_iter().map(|name| (place.clone(), name)));
    }
    for (vip, node) in &cib.moves {
        vips.push((format!("move of {vip}"), vip));
        directors.push((format!("move of {vip}"), node));
    }
    for (vip, node) in cib.failures.keys() {
        vips.push((format!("failures of {vip} at {node}"), vip));
        directors.push((format!("failures of {vip} at {node}"), node));
    }

    let known: Vec<&str> = cib.declaration.vips.iter().map(|vip| vip.name.as_str()).collect();
    let unknown =
        vips.into_iter().filter(|(_, name)| !known.contains(&name.as_str())).map(|(place, name)| {
            let what = format!("there is no vip called {name:?}");
            error("unknown-vip", &place, &what, format!("the vips are {}", listed(&known)))
        });
    let nodes = &cib.declaration.nodes;
    let known = nodes.iter().filter(|(_, role)| *role == Role::Director);
    let known: Vec<&str> = known.map(|(name, _)| name.as_str()).collect();
    let no_director = directors.into_iter().filter(|(_, name)| !known.contains(&name.as_str()));
    let no_director = no_director.map(|(place, name)| {
        let (code, what) = if nodes.iter().any(|(node, _)| node == name) {
            ("witness", format!("{name} is a witness and cannot own vips"))
        } else {
            ("unknown-node", format!("there is no node called {name:?}"))
        };
        error(code, &place, &what, format!("the directors are {}", listed(&known)))
    });
    unknown.chain(no_director).collect()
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
    let colocations = cib.colocations().map(|(id, it)| Edge {
        place: format!("colocation {id}"),
        from: &it.vip,
        to: &it.with,
        apart: it.score < Score::default() && it.vip != it.with,
    });
    let orders = cib.orders().map(|(id, it)| Edge {
        place: format!("order {id}"),
        from: &it.then,
        to: &it.first,
        apart: false,
    });
    let groups = cib.declaration.vips.iter().filter_map(|it| {
        Some(Edge { place: format!("vip {}", it.name), from: &it.name, to: it.with.as_ref()?, apart: false })
    });
    let edges: Vec<Edge<'_>> = colocations.chain(orders).chain(groups).collect();
    let finding = |edge: &Edge<'_>| {
        let Edge { place, from, to, apart } = edge;
        if !apart && reaches(to, from, &edges, |edge| !edge.apart) {
            let what = format!("circular dependency between {from} and {to}");
            Some(error("circle", place, &what, "remove one of the constraints"))
        } else if from < to && reaches(to, from, &edges, |_| true) {
            let what = format!("the placements of {from} and {to} depend on each other");
            let help = "one constraint is enough; `with` is placed first";
            Some(warning("mutual", place, &what, help))
        } else {
            None
        }
    };
    edges.iter().filter_map(finding).collect()
}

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
            "a director without a majority keeps its vips, although the majority takes them over"
        }
        QuorumRisk::Ignore => {
            "directors without a majority take over all vips, although the majority owns them"
        }
    };
    let help = "set no_quorum_policy = \"stop\" in the file, and add a witness";
    warning("unsafe-policy", "properties", what, help)
}

fn standby(cib: &Cib) -> Option<Diagnostic> {
    let directors = cib.declaration.nodes.iter().filter(|(_, role)| *role == Role::Director);
    let mut directors = directors.map(|(name, _)| name).peekable();
    (directors.peek().is_some() && directors.all(|name| cib.standby.contains(name))).then(|| {
        let what = "all directors are in standby: no vip has an owner";
        warning("all-standby", "nodes", what, "use `lvsd node online NODE`")
    })
}

/// The most ping hosts that a file can have.
const MAX_PING_HOSTS: u32 = 16;

/// Computes scores to find constraints without an effect.
struct Scores<'a> {
    cib: &'a Cib,
    constraints: Constraints,
    ping_hosts: Option<u32>,
}

impl Scores<'_> {
    fn findings(&self) -> Vec<Diagnostic> {
        let locations =
            self.cib.locations().filter_map(|(id, it)| self.idle_location(id, &it.vip, &it.score));
        let vips = (0..self.cib.declaration.vips.len())
            .filter_map(|vip| self.without_director(vip).or_else(|| self.outweighed(vip)));
        locations.chain(vips).collect()
    }

    fn nodes(&self) -> impl Iterator<Item = (NodeId, &str, Role)> {
        let nodes = self.cib.declaration.nodes.iter().enumerate();
        nodes.filter_map(|(at, (name, role))| Some((NodeId::new(at)?, name.as_str(), *role)))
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

    /// Reports a location constraint whose rule matches no node, or whose score comes from an attribute that no node has.
    fn idle_location(&self, id: &str, vip: &str, score: &LocationScore) -> Option<Diagnostic> {
        let vip = self.cib.declaration.vips.iter().position(|it| it.name == vip)?;
        let place = format!("location {id}");
        let pings = (0..=self.ping_hosts.unwrap_or(MAX_PING_HOSTS)).map(Some).chain([None]);
        let mut facts =
            pings.flat_map(|pings| [false, true].map(|is_dc| NodeFacts { pings, is_dc, ..ONLINE }));
        let matches =
            |term: ScoreTerm<'_>| matches!(term.reason, Reason::Location { id: it, .. } if it == id);
        let can_match = |facts| {
            self.nodes().any(|(node, ..)| {
                self.evaluate(vip, node, None, facts, |mut terms| Iterator::any(&mut terms, matches))
            })
        };
        if !facts.any(can_match) {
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
        let mut directors = self.directors().peekable();
        directors.peek()?;
        if !directors.all(|(node, _)| self.score(vip, node, None, pings) == Score::NEG_INFINITY) {
            return None;
        }
        let place = format!("vip {}", self.cib.declaration.vips.get(vip)?.name);
        let what = "every director has the score \"never\", so none can own it";
        Some(warning("nowhere", &place, what, "allow at least one director"))
    }

    /// Finds a VIP whose `pingd` rules are outweighed, so that it would stay on a director that reaches no ping host.
    fn outweighed(&self, vip: usize) -> Option<Diagnostic> {
        if !self.constraints.uses_pingd(vip) {
            return None;
        }
        let place = format!("vip {}", self.cib.declaration.vips.get(vip)?.name);
        let hosts = self.ping_hosts.unwrap_or(1);
        if hosts == 0 {
            let what = "its rules use ping hosts, but there are none";
            return Some(warning("no-ping-hosts", &place, what, "add ping = { hosts = [...] } to the file"));
        }
        let stays = |(owner, name)| {
            let here = self.score(vip, owner, Some(owner), 0);
            let others = self.directors().filter(|(node, _)| *node != owner);
            let others =
                others.map(|(node, name)| (self.score(vip, node, Some(owner), hosts), Reverse(node), name));
            let (there, _, other) = others.max().filter(|(there, ..)| *there > Score::NEG_INFINITY)?;
            (here >= there).then_some((here, Reverse(owner), name, there, other))
        };
        let (here, _, owner, there, other) = self.directors().filter_map(stays).max()?;
        let multiplier = self.cib.declaration.multiplier;
        let what = format!(
            "it stays on {owner} even if {owner} reaches no ping host: the score of {owner} is then {}, and that of {other} is \
             {}, including {hosts} times {multiplier} for ping hosts",
            here.get(),
            there.get(),
        );
        let [hosts, multiplier] = [hosts, multiplier].map(i64::from);
        let lead = i64::from(here.get()) - i64::from(there.get()) + hosts * multiplier;
        let help = if here == Score::INFINITY {
            "use numbers instead of \"always\"".to_owned()
        } else {
            format!(
                "use ping = {{ multiplier = {} }} or more, or keep the sum of preference and stickiness below {}",
                lead / hosts + 1,
                hosts * multiplier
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
    reachability: failover::Reachabilities::UNKNOWN,
    readiness: Readiness::Ready,
};
