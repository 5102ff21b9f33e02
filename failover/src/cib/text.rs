//! Reads and writes CIB documents as TOML. `docs/reference/cib.md` describes the format.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use toml::Spanned;
use toml::ser::ValueSerializer;

use super::duration::Time;
use super::{
    Cib, Colocation, Constraint, Declaration, Expression, InvalidVersion, Location, LocationScore, Order,
    Reservation, Resource, Rule, Version, Voters, voters,
};
use crate::score::Score;
use crate::types::{MAX_NODES, MAX_VIPS, NoQuorumPolicy, Role};

/// The maximum size of a CIB document's text.
pub const MAX_BYTES: usize = 65_536;
const MAX_COUNT: u32 = 1_000_000;

/// The rules for a kind of string: maximum length in bytes, allowed characters, and their description for error messages.
type Kind = (usize, fn(char) -> bool, &'static str);
const NAME: Kind = (128, |c| c.is_ascii_alphanumeric() || "._:-".contains(c), "letters, digits and . _ : -");
const ATTRIBUTE: Kind = (128, |c| c.is_ascii_graphic(), "letters, digits and signs");
const VALUE: Kind = (256, |c| !c.is_control(), "printable characters");
const INTERFACE: Kind =
    (15, |c| !(c == '/' || c.is_whitespace() || c.is_control()), "characters, but no / and space");

fn is_address(text: &str) -> bool {
    let Some((address, length)) = text.split_once('/') else { return false };
    let Ok(address) = address.parse::<IpAddr>() else { return false };
    let max = if address.is_ipv4() { 32 } else { 128 };
    length.bytes().all(|byte| byte.is_ascii_digit()) && length.parse().is_ok_and(|length: u8| length <= max)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DocumentText {
    version: String,
    #[serde(default)]
    extensions: toml::Table,
    properties: PropertiesText,
    #[serde(default)]
    node: Vec<Spanned<NodeText>>,
    #[serde(default)]
    vip: Vec<Spanned<Resource>>,
    #[serde(default)]
    location: Vec<Spanned<LocationText>>,
    #[serde(default)]
    colocation: Vec<Spanned<ColocationText>>,
    #[serde(default)]
    order: Vec<Spanned<OrderText>>,
    #[serde(default)]
    r#move: Vec<Spanned<MoveText>>,
    #[serde(default)]
    failure: Vec<Spanned<FailureText>>,
    #[serde(default)]
    reservation: Vec<Spanned<ReservationText>>,
}

/// The constraint sections of a CIB document. serde cannot flatten this type into [`DocumentText`] without losing the spans.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ConstraintsText {
    location: Vec<Spanned<LocationText>>,
    colocation: Vec<Spanned<ColocationText>>,
    order: Vec<Spanned<OrderText>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PropertiesText {
    no_quorum_policy: NoQuorumPolicy,
    ping_multiplier: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeText {
    name: String,
    #[serde(default)]
    role: Role,
    #[serde(default)]
    standby: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LocationText {
    id: String,
    vip: String,
    score: Option<Score>,
    score_attribute: Option<String>,
    all: Option<Vec<Expression>>,
    any: Option<Vec<Expression>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ColocationText {
    id: String,
    vip: String,
    with: String,
    score: Score,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OrderText {
    id: String,
    first: String,
    then: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MoveText {
    vip: String,
    node: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FailureText {
    vip: String,
    node: String,
    count: u32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReservationText {
    vip: String,
    node: String,
    unmanaged: bool,
}

/// Why the text of a CIB document was refused, one error per line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct Problems(pub(super) Vec<String>);

impl Cib {
    /// Parses a CIB document from an untrusted source. Of several syntax and type errors, only the first is reported.
    pub fn read(bytes: &[u8]) -> Result<Self, Problems> {
        read(bytes, "`lvsd cib query` prints a valid document", Reader::document)
    }

    /// Parses TOML that has only location, colocation and order constraints.
    pub fn read_constraints(bytes: &[u8]) -> Result<BTreeMap<String, Constraint>, Problems> {
        read(bytes, "use only [[location]], [[colocation]] and [[order]]", Reader::constraints)
    }
}

fn read<'a, T: DeserializeOwned, R>(
    bytes: &'a [u8],
    help: &str,
    convert: impl FnOnce(&mut Reader<'a>, T) -> R,
) -> Result<R, Problems> {
    if bytes.len() > MAX_BYTES {
        let problem =
            format!("{} bytes are too many for a document; the maximum is {MAX_BYTES}", bytes.len());
        return Err(Problems(vec![problem]));
    }
    let text = std::str::from_utf8(bytes)
        .map_err(|_| Problems(vec!["this is not UTF-8; is it the right file?".to_owned()]))?;

    let mut reader = Reader { text, at: 0, keys: BTreeSet::new(), problems: Vec::new() };
    match toml::from_str(text) {
        Ok(parsed) => {
            let value = convert(&mut reader, parsed);
            if reader.problems.is_empty() { Ok(value) } else { Err(Problems(reader.problems)) }
        }
        Err(error) => {
            reader.at = error.span().map_or(0, |span| span.start);
            reader.problem(format_args!("{}; {help}", error.message()));
            Err(Problems(reader.problems))
        }
    }
}

/// Converts a parsed text to a CIB document and collects all errors in it.
struct Reader<'a> {
    text: &'a str,
    /// The byte offset of the TOML section being checked, from which error messages get their line number.
    at: usize,
    /// Descriptions of the CIB entries read so far, to detect duplicates.
    keys: BTreeSet<String>,
    problems: Vec<String>,
}

impl Reader<'_> {
    fn document(&mut self, mut text: DocumentText) -> Cib {
        let version = text.version.parse().unwrap_or_else(|error: InvalidVersion| {
            self.problem(error);
            Version::default()
        });
        let policy = text.properties.no_quorum_policy;
        let multiplier = text.properties.ping_multiplier.unwrap_or(1);
        self.count(multiplier);
        let declaration = Declaration { policy, multiplier, ..Declaration::default() };
        let mut cib = Cib { version, declaration, ..Cib::default() };
        cib.voters = text.extensions.remove(voters::KEY).and_then(|entry| self.voters(entry));
        if !text.extensions.is_empty() {
            cib.extensions = Toml(text.extensions).to_string();
        }

        if text.node.len() > MAX_NODES || text.vip.len() > MAX_VIPS {
            let maximum = format!("the maximum is {MAX_NODES} nodes and {MAX_VIPS} VIPs");
            self.problem(format_args!("there are too many nodes or VIPs; {maximum}"));
        }
        for section in text.node {
            let NodeText { name, role, standby } = self.enter(section);
            self.strings(NAME, [&name]);
            self.unique(format!("a node {name:?}"));
            if standby {
                cib.standby.insert(name.clone());
            }
            cib.declaration.nodes.push((name, role));
        }
        for section in text.vip {
            let vip = self.enter(section);
            self.strings(NAME, vip.prefer.keys().chain([&vip.name]).chain(&vip.with));
            self.strings(VALUE, vip.monitors.iter().map(|monitor| &monitor.name));
            if vip.addresses.is_empty() || !vip.addresses.iter().all(|address| is_address(address)) {
                let given = &vip.addresses;
                self.problem(format_args!("{given:?} is not a list of addresses as in [\"192.0.2.1/24\"]"));
            }
            self.strings(INTERFACE, [&vip.interface]);
            self.count(vip.migration_threshold);
            self.unique(format!("a vip {:?}", vip.name));
            cib.declaration.vips.push(vip);
        }

        let constraints =
            ConstraintsText { location: text.location, colocation: text.colocation, order: text.order };
        cib.constraints = self.constraints(constraints);

        for section in text.r#move {
            let MoveText { vip, node } = self.enter(section);
            self.strings(NAME, [&vip, &node]);
            self.unique(format!("a move of {vip:?}"));
            cib.moves.insert(vip, node);
        }
        for section in text.failure {
            let FailureText { vip, node, count } = self.enter(section);
            self.strings(NAME, [&vip, &node]);
            self.count(count);
            self.unique(format!("a failure of {vip:?} on {node:?}"));
            cib.failures.insert((vip, node), count);
        }
        for section in text.reservation {
            let ReservationText { vip, node, unmanaged } = self.enter(section);
            self.strings(NAME, [&vip, &node]);
            self.unique(format!("a reservation of {vip:?}"));
            cib.reservations.insert(vip, Reservation { node, unmanaged });
        }
        cib
    }

    fn voters(&mut self, entry: toml::Value) -> Option<Voters> {
        let voters = entry.try_into().ok().filter(Voters::is_valid);
        match &voters {
            Some(voters) => self.strings(NAME, voters.nodes.values()),
            None => self.problem("`voters` in `extensions` is invalid; copy the entry from `lvsd cib query`"),
        }
        voters
    }

    fn constraints(&mut self, text: ConstraintsText) -> BTreeMap<String, Constraint> {
        let mut constraints = BTreeMap::new();
        for section in text.location {
            let LocationText { id, vip, score, score_attribute, all, any } = self.enter(section);
            self.strings(NAME, [&vip]);
            self.strings(ATTRIBUTE, &score_attribute);
            if score.is_some() == score_attribute.is_some() || (all.is_some() && any.is_some()) {
                self.problem(
                    "a location has one of `score` and `score_attribute`, and one of `all` and `any` or none",
                );
            }
            let score = match score_attribute {
                Some(attribute) => LocationScore::Attribute(attribute),
                None => LocationScore::Score(score.unwrap_or_default()),
            };
            let rule = match any {
                Some(expressions) => Rule::Any(expressions),
                None => Rule::All(all.unwrap_or_default()),
            };
            let (Rule::All(expressions) | Rule::Any(expressions)) = &rule;
            for Expression { attribute, operation, value } in expressions {
                self.strings(ATTRIBUTE, [attribute]);
                if operation.compares() {
                    self.strings(VALUE, [value]);
                } else if !value.is_empty() {
                    self.problem(format_args!("`{}` has no value; remove it", operation.name()));
                }
            }
            self.constraint(&mut constraints, id, Constraint::Location(Location { vip, score, rule }));
        }

        for section in text.colocation {
            let ColocationText { id, vip, with, score } = self.enter(section);
            self.strings(NAME, [&vip, &with]);
            self.constraint(&mut constraints, id, Constraint::Colocation(Colocation { vip, with, score }));
        }
        for section in text.order {
            let OrderText { id, first, then } = self.enter(section);
            self.strings(NAME, [&first, &then]);
            self.constraint(&mut constraints, id, Constraint::Order(Order { first, then }));
        }
        constraints
    }

    fn constraint(&mut self, all: &mut BTreeMap<String, Constraint>, id: String, constraint: Constraint) {
        self.strings(NAME, [&id]);
        self.unique(format!("a constraint {id:?}"));
        all.insert(id, constraint);
    }

    fn enter<T>(&mut self, section: Spanned<T>) -> T {
        self.at = section.span().start;
        section.into_inner()
    }

    fn strings<'s>(&mut self, kind: Kind, strings: impl IntoIterator<Item = &'s String>) {
        let (max, is_allowed, characters) = kind;
        for string in strings {
            if !(1..=max).contains(&string.len()) || !string.chars().all(is_allowed) {
                self.problem(format_args!("{string:?} is invalid; use 1 to {max} {characters}"));
            }
        }
    }

    fn count(&mut self, number: u32) {
        if number > MAX_COUNT {
            self.problem(format_args!("{number} is too large; the maximum is {MAX_COUNT}"));
        }
    }

    fn unique(&mut self, key: String) {
        if let Some(key) = self.keys.replace(key) {
            self.problem(format_args!("there is already {key}; remove one of the two"));
        }
    }

    fn problem(&mut self, message: impl Display) {
        const MAX_PROBLEMS: usize = 100;
        if self.problems.len() < MAX_PROBLEMS {
            let line = self.text.bytes().take(self.at).filter(|byte| *byte == b'\n').count() + 1;
            // Replace control characters: error messages quote untrusted text and are printed to terminals.
            let message = format!("line {line}: {message}").replace(char::is_control, "\u{fffd}");
            self.problems.push(message.chars().take(400).collect());
        }
    }
}

/// Writes canonical TOML: equal CIB documents have equal texts.
impl Display for Cib {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Declaration { policy, multiplier, nodes, vips } = &self.declaration;
        writeln!(f, "version = \"{}\"", self.version)?;
        if let Some(entry) = &self.voters {
            let mut table = self.extension_table();
            table.insert(voters::KEY.to_owned(), toml::Value::try_from(entry).map_err(|_| fmt::Error)?);
            writeln!(f, "extensions = {}", Toml(table))?;
        } else if !self.extensions.is_empty() {
            writeln!(f, "extensions = {}", self.extensions)?;
        }

        writeln!(f, "\n[properties]")?;
        writeln!(f, "no_quorum_policy = \"{}\"\nping_multiplier = {multiplier}", policy.name())?;
        for (name, role) in nodes {
            writeln!(f, "\n[[node]]\nname = {}\nrole = \"{}\"", Toml(name), role.name())?;
            writeln!(f, "standby = {}", self.standby.contains(name))?;
        }
        for vip in vips {
            writeln!(f, "\n[[vip]]\nname = {}\naddresses = {}", Toml(&vip.name), Toml(&vip.addresses))?;
            writeln!(f, "interface = {}", Toml(&vip.interface))?;
            if !vip.prefer.is_empty() {
                writeln!(f, "prefer = {}", Toml(&vip.prefer))?;
            }
            writeln!(f, "stickiness = {}", Toml(vip.stickiness))?;
            writeln!(f, "migration_threshold = {}", vip.migration_threshold)?;
            writeln!(f, "failure_timeout = \"{}\"", Time(vip.failure_timeout))?;
            if !vip.preempt_delay.is_zero() {
                writeln!(f, "preempt_delay = \"{}\"", Time(vip.preempt_delay))?;
            }
            if let Some(with) = &vip.with {
                writeln!(f, "with = {}", Toml(with))?;
            }
            if !vip.monitors.is_empty() {
                writeln!(f, "monitors = {}", Toml(&vip.monitors))?;
            }
        }

        for (id, Location { vip, score, rule }) in self.locations() {
            writeln!(f, "\n[[location]]\nid = {}\nvip = {}", Toml(id), Toml(vip))?;
            match score {
                LocationScore::Score(score) => writeln!(f, "score = {}", Toml(score))?,
                LocationScore::Attribute(attribute) => writeln!(f, "score_attribute = {}", Toml(attribute))?,
            }
            match rule {
                Rule::All(all) if all.is_empty() => {}
                Rule::All(all) => writeln!(f, "all = {}", Toml(all))?,
                Rule::Any(any) => writeln!(f, "any = {}", Toml(any))?,
            }
        }
        for (id, Colocation { vip, with, score }) in self.colocations() {
            writeln!(f, "\n[[colocation]]\nid = {}\nvip = {}", Toml(id), Toml(vip))?;
            writeln!(f, "with = {}\nscore = {}", Toml(with), Toml(score))?;
        }
        for (id, Order { first, then }) in self.orders() {
            writeln!(f, "\n[[order]]\nid = {}\nfirst = {}\nthen = {}", Toml(id), Toml(first), Toml(then))?;
        }

        for (vip, node) in &self.moves {
            writeln!(f, "\n[[move]]\nvip = {}\nnode = {}", Toml(vip), Toml(node))?;
        }
        for ((vip, node), count) in &self.failures {
            writeln!(f, "\n[[failure]]\nvip = {}\nnode = {}\ncount = {count}", Toml(vip), Toml(node))?;
        }
        for (vip, Reservation { node, unmanaged }) in &self.reservations {
            writeln!(f, "\n[[reservation]]\nvip = {}\nnode = {}", Toml(vip), Toml(node))?;
            writeln!(f, "unmanaged = {unmanaged}")?;
        }
        Ok(())
    }
}

/// Formats a value as inline TOML.
struct Toml<T>(T);

impl<T: Serialize> Display for Toml<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.0.serialize(ValueSerializer::new(&mut text)).map_err(|_| fmt::Error)?;
        f.write_str(&text)
    }
}
