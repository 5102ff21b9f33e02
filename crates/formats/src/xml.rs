//! Reads and writes the cluster document (`Cib`) as the `cib.xml` of Heartbeat 2 or Pacemaker.
//!
//! `write` renders a template in the chosen `Dialect`. Preferences and moves become `rsc_location` constraints. Settings that only lvsd
//! knows get the prefix `lvsd_`, so that they can be read back.
//!
//! There are two ways to read a file. `read`, for `lvsd cib`, is strict and refuses what would change the file's meaning. `salvage`, for
//! `lvsd import cib`, keeps what lvsd supports and records each omission as a `Loss`. Both use `parse` to find unsupported elements, and
//! `settings` to track which attributes and `nvpair`s have been consumed.

mod parse;
mod read;
mod settings;
#[cfg(test)]
mod tests;

use askama::Template;
use failover::cib::{Cib, Expression, Location, LocationScore, Operation, Resource, Rule, Xml};
use failover::{Role, Score};

pub use parse::Error;
pub use read::read;
pub(crate) use read::{Address, Loss, Salvaged, prefix_length, salvage};

/// The reader and the writers of this module, for code that does not depend on this crate.
pub const XML: Xml = Xml {
    read: |bytes| read(bytes).map_err(|error| error.to_string()),
    write_heartbeat: |cib| write(cib, Dialect::Heartbeat),
    write_pacemaker: |cib| write(cib, Dialect::Pacemaker),
};

/// The start of the id of a `rsc_location` with the preferences of a VIP, as `haresources2cib.py` writes it.
const PREFER: &str = "rsc_location_";
/// The start of the id of a `rsc_location` that moves a VIP, as `crm_resource --migrate` writes it.
pub(crate) const MOVE: &str = "cli-prefer-";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// The CRM 1.0 format of Heartbeat 2.
    #[default]
    Heartbeat,
    /// Pacemaker's XML schema `pacemaker-1.0`.
    Pacemaker,
}

impl Dialect {
    /// The factor between the configured and the effective stickiness of a group. Pacemaker counts each member once; Heartbeat adds the
    /// stickiness of all members for each member.
    fn stickiness_factor(self, members: usize) -> i32 {
        let members = i32::try_from(members.max(1)).unwrap_or(i32::MAX);
        match self {
            Self::Heartbeat => members.saturating_mul(members),
            Self::Pacemaker => members,
        }
    }
}

/// Writes the cluster document as XML. `<status>` stays empty; `lvsd status` shows the state of the cluster.
#[must_use]
pub fn write(cib: &Cib, dialect: Dialect) -> String {
    // Writing to a string does not fail.
    Export { cib, dialect }.render().unwrap_or_default()
}

#[derive(Template)]
#[template(path = "xml/cib.xml")]
struct Export<'a> {
    cib: &'a Cib,
    dialect: Dialect,
}

type Pairs = Vec<(&'static str, String)>;

impl Export<'_> {
    fn pacemaker(&self) -> bool {
        self.dialect == Dialect::Pacemaker
    }

    fn named(&self, heartbeat: &'static str, pacemaker: &'static str) -> &'static str {
        if self.pacemaker() { pacemaker } else { heartbeat }
    }

    /// The cluster properties. Settings that only lvsd knows begin with `lvsd_`, and Heartbeat ignores them.
    fn properties(&self) -> Pairs {
        vec![
            ("no-quorum-policy", self.cib.declaration.policy.name().to_owned()),
            ("stonith-enabled", "false".to_owned()),
            ("lvsd_ping_multiplier", self.cib.declaration.multiplier.to_string()),
        ]
    }

    /// The attributes of a node. A witness is exported as standby, or Heartbeat would place resources there.
    fn node(&self, name: &str, role: Role) -> Pairs {
        let standby = self.cib.standby.contains(name);
        match role {
            Role::Director => vec![("standby", standby.to_string())],
            Role::Witness => vec![
                ("standby", "true".to_owned()),
                ("lvsd_role", role.name().to_owned()),
                ("lvsd_standby", standby.to_string()),
            ],
        }
    }

    fn stickiness(&self, vip: &Resource) -> Pairs {
        let factor = self.dialect.stickiness_factor(vip.addresses.len());
        let each = match vip.stickiness {
            infinite @ (Score::INFINITY | Score::NEG_INFINITY) => infinite,
            sum => Score::new(sum.get() / factor),
        };
        let mut pairs = vec![(self.named("resource_stickiness", "resource-stickiness"), score(each))];
        if Score::new(each.get().saturating_mul(factor)) != vip.stickiness {
            pairs.push(("lvsd_stickiness", score(vip.stickiness)));
        }
        pairs
    }

    fn address(&self, address: &str, interface: &str) -> (&'static str, Pairs) {
        let (ip, length) = address.split_once('/').unwrap_or((address, ""));
        let nic = ("nic", interface.to_owned());
        if ip.contains(':') && !self.pacemaker() {
            return ("IPv6addr", vec![("ipv6addr", address.to_owned()), nic]);
        }
        ("IPaddr2", vec![("ip", ip.to_owned()), ("cidr_netmask", length.to_owned()), nic])
    }

    fn rule_score(&self, worth: &LocationScore) -> (&'static str, String) {
        match worth {
            LocationScore::Score(it) => ("score", score(*it)),
            LocationScore::Attribute(name) => {
                (self.named("score_attribute", "score-attribute"), name.clone())
            }
        }
    }

    /// All `rsc_location` constraints, including the constraints that represent `prefer` and operators' moves.
    fn locations(&self) -> Vec<RscLocation<'_>> {
        let at = |node: &str, score| (LocationScore::Score(score), Rule::All(vec![at_node(node)]));
        let mut locations = Vec::new();
        for vip in self.cib.declaration.vips.iter().filter(|vip| !vip.prefer.is_empty()) {
            let rules = vip.prefer.iter().map(|(node, score)| at(node, *score)).collect();
            locations.push(RscLocation { id: format!("{PREFER}{}", vip.name), vip: &vip.name, rules });
        }
        for (vip, node) in &self.cib.moves {
            locations.push(RscLocation {
                id: format!("{MOVE}{vip}"),
                vip,
                rules: vec![at(node, Score::INFINITY)],
            });
        }
        for (id, Location { vip, score, rule }) in self.cib.locations() {
            let rules = vec![(score.clone(), rule.clone())];
            locations.push(RscLocation { id: id.to_owned(), vip, rules });
        }
        locations
    }
}

struct RscLocation<'a> {
    id: String,
    vip: &'a str,
    rules: Vec<(LocationScore, Rule)>,
}

fn score(score: Score) -> String {
    match score {
        Score::INFINITY => "INFINITY".to_owned(),
        Score::NEG_INFINITY => "-INFINITY".to_owned(),
        score => score.get().to_string(),
    }
}

fn at_node(name: &str) -> Expression {
    Expression { attribute: "#uname".to_owned(), operation: Operation::Eq, value: name.to_owned() }
}

/// An expression that does not change the result of a rule. Heartbeat does not allow empty rules.
fn neutral(all: bool) -> Expression {
    let operation = if all { Operation::Defined } else { Operation::NotDefined };
    Expression { attribute: "#uname".to_owned(), operation, value: String::new() }
}

/// The boolean operator of a location rule, and its expressions: at least one.
fn expressions(rule: &Rule) -> (&'static str, Vec<Expression>) {
    let (operator, all, expressions) = match rule {
        Rule::All(expressions) => ("and", true, expressions),
        Rule::Any(expressions) => ("or", false, expressions),
    };
    (operator, if expressions.is_empty() { vec![neutral(all)] } else { expressions.clone() })
}
