//! Checks whether a document can replace the committed one, and predicts the effects.

use std::collections::BTreeSet;

use config::Diagnostic;
use failover::cib::{Cib, Constraint, Declaration, Imported, Problems, Resource, Version, Xml};
use failover::core::ProposalError;
use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cluster_state::ClusterState;
use super::diff::diff;
use super::lint::lint;
use super::simulate::PredictedPlacement;

/// The form of a document.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    #[default]
    Toml,
    /// `cib.xml` of Heartbeat 2 or Pacemaker
    #[serde(alias = "strict_xml")]
    Xml,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Toml(#[from] Problems),
    #[error("{0}")]
    Xml(String),
}

pub fn read(bytes: &[u8], source: Source, xml: Xml) -> Result<Imported, ReadError> {
    match source {
        Source::Toml => Ok(Imported { cib: Cib::read(bytes)?, whole: true, notes: Vec::new() }),
        Source::Xml => (xml.read)(bytes).map_err(ReadError::Xml),
    }
}

/// Why `lvsd cib replace` refuses a new cluster document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplaceError {
    /// The submitted cluster document cannot be parsed.
    #[error(transparent)]
    Unreadable(#[from] ReadError),
    /// The input is a fragment rather than a complete cluster document.
    #[error(
        "this is only a part of a document, but `replace` needs a complete <cib>; query the document and insert the part"
    )]
    Part,
    /// The committed cluster document does not have the version that the operator expects.
    #[error("the cluster document has changed, and has version {is}, not {wanted}; query it again")]
    Stale {
        /// The version of the committed cluster document.
        is: Version,
        /// The version of the cluster document that the operator expected to replace.
        wanted: Version,
    },
    /// The submitted cluster document is based on an older version than the committed one.
    #[error("this document is based on version {says}, but the committed version is {is}; query it again")]
    Earlier { is: Version, says: Version },
    /// The submitted cluster document changes settings that only `lvsd.toml` can change.
    #[error("{} declared in lvsd.toml: change the file on every director and reload it\n{}", plural(.0.len()), lines(.0))]
    Declared(Vec<String>),
    /// The submitted cluster document changes which VIPs are unmanaged.
    #[error("only `lvsd vip unmanage` and `lvsd vip manage` can change reservations\n{}", lines(.0))]
    Reserved(Vec<String>),
    /// Validation found errors in the submitted cluster document.
    #[error("{}", lines(.0))]
    Wrong(Vec<String>),
    /// The submitted cluster document would leave these VIPs without an owner.
    #[error("{} would have no owner; use --force to replace the document anyway\n{}", if .0.len() == 1 { "a vip" } else { "vips" }, lines(.0))]
    Outage(Vec<String>),
    /// A concurrent change to the cluster document was committed first.
    #[error(
        "another change was committed first, so version {version} of the cluster document lacks your change; query it again\n{changes}"
    )]
    Conflict {
        /// The version of the cluster document after the concurrent change.
        version: Version,
        /// What the concurrent change altered in the cluster document.
        changes: String,
    },
    /// This node does not belong to a majority with an elected coordinator (DC).
    #[error("this director has no quorum, so it can read the cluster document, but cannot change it")]
    Minority,
    /// The cluster declined to commit the submitted cluster document, for the enclosed reason.
    #[error(transparent)]
    Declined(ProposalError),
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "this is" } else { "these are" }
}

fn lines(texts: &[String]) -> String {
    texts.join("\n")
}

/// A validated replacement for the cluster document (CIB), with its predicted effects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// The cluster document to commit, with its new version.
    pub cib: Cib,
    /// The version of the cluster document that is being replaced.
    pub base: Version,
    pub notes: Vec<String>,
    /// The differences between the new and the committed cluster document.
    pub changes: Vec<String>,
    /// The VIPs that the new cluster document would move to another director.
    pub moves: Vec<String>,
    /// The VIPs that the new cluster document would leave without an owner.
    pub outage: Vec<String>,
}

impl Replacement {
    /// Whether the new cluster document is identical to the committed one.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.cib.version == self.base
    }
}

impl ClusterState {
    /// Validates a cluster document (CIB) that is to replace the committed one.
    pub fn check_replacement(
        &self,
        text: &[u8],
        source: Source,
        xml: Xml,
        expected: Option<Version>,
    ) -> Result<Replacement, ReplaceError> {
        let committed = self.committed();
        let base = committed.version;
        if let Some(wanted) = expected
            && wanted != base
        {
            return Err(ReplaceError::Stale { is: base, wanted });
        }
        let Imported { mut cib, whole, mut notes } = read(text, source, xml)?;
        if !whole {
            return Err(ReplaceError::Part);
        }

        // Keep the extension fields of the committed cluster document: only commands other than `lvsd cib replace` change them.
        cib.extensions.clone_from(&committed.extensions);
        cib.voters.clone_from(&committed.voters);
        if source == Source::Xml {
            notes.extend(match_declaration(&mut cib, committed)?);
            cib.reservations.clone_from(&committed.reservations);
        }

        if cib.version < base {
            return Err(ReplaceError::Earlier { is: base, says: cib.version });
        }
        refuse_declaration(committed, &cib)?;
        refuse_reservations(committed, &cib)?;
        let findings = lint(&cib, Some(self.checks.count()));
        let (errors, warnings): (Vec<_>, Vec<_>) = findings.into_iter().partition(Diagnostic::is_error);
        if !errors.is_empty() {
            return Err(ReplaceError::Wrong(errors.iter().map(ToString::to_string).collect()));
        }
        notes.extend(warnings.iter().map(ToString::to_string));

        // Another version number alone is not a change.
        let at_base_version = Cib { version: base, ..cib.clone() };
        let changes = diff(committed, &at_base_version);
        if !changes.is_empty() {
            cib.version = cib.version.max(base.next_epoch());
        }
        let (moves, outage) = self.consequences(&self.predict(&cib));
        Ok(Replacement { cib, base, notes, changes, moves, outage })
    }

    /// The VIPs that would move, and those that would lose their owner.
    #[must_use]
    pub fn consequences(&self, after: &[PredictedPlacement]) -> (Vec<String>, Vec<String>) {
        let before = self.predict(self.committed());
        let mut moves = Vec::new();
        let mut outage = Vec::new();
        for placement in after {
            let earlier = before.iter().find(|earlier| earlier.vip == placement.vip);
            let from = placement.name(earlier.and_then(|earlier| earlier.then));
            let to = placement.name(placement.then);
            let why = placement.because();
            match (from, to) {
                (from, to) if from == to => {}
                (Some(from), Some(to)) => {
                    moves.push(format!("this would move {} from {from} to {to}, {why}", placement.vip))
                }
                (None, to) => {
                    let to = to.unwrap_or_default();
                    moves.push(format!("this would place {} on {to}, {why}", placement.vip));
                }
                (Some(from), None) => {
                    outage.push(format!(
                        "this would remove {} from {from} and leave it without an owner, {why}",
                        placement.vip
                    ));
                }
            }
        }

        if moves.is_empty() && outage.is_empty() {
            moves.push("no VIP would move".to_owned());
        }
        (moves, outage)
    }
}

/// Refuses changes to the reservations of unmanaged VIPs. Such a VIP can still be on the interface of a node whose daemon is stopped.
fn refuse_reservations(committed: &Cib, cib: &Cib) -> Result<(), ReplaceError> {
    let reserved = |cib: &Cib| Cib { reservations: cib.reservations.clone(), ..Cib::default() };
    let changes = diff(&reserved(committed), &reserved(cib));
    if changes.is_empty() { Ok(()) } else { Err(ReplaceError::Reserved(changes)) }
}

/// Refuses changes of settings that `lvsd.toml` declares.
fn refuse_declaration(committed: &Cib, cib: &Cib) -> Result<(), ReplaceError> {
    let declared = |declared: &Cib| Cib { declaration: declared.declaration.clone(), ..Cib::default() };
    let changes = diff(&declared(committed), &declared(cib));
    if changes.is_empty() { Ok(()) } else { Err(ReplaceError::Declared(changes)) }
}

/// Gives an imported document the names and settings of `lvsd.toml`. VIPs match by their addresses, nodes by their names.
/// What XML does not contain stays as it is. Returns notes about renamed VIPs and values that were ignored.
pub fn match_declaration(cib: &mut Cib, committed: &Cib) -> Result<Vec<String>, ReplaceError> {
    let from_file = &committed.declaration;
    let from_xml = cib.declaration.clone();
    let matches = match_vips_and_nodes(from_file, &from_xml)?;

    let mut notes = Vec::new();
    for VipMatch { imported, declared } in &matches {
        if imported != declared {
            notes.push(format!("{imported} is imported as vip {declared}, which has the same addresses"));
        }
    }
    rename(cib, |name| match matches.iter().find(|vip| vip.imported == name) {
        Some(vip) => vip.declared.to_owned(),
        None => name,
    });

    // Keep the committed fail counts: Heartbeat stores fail counts in its status section.
    cib.failures.clone_from(&committed.failures);
    cib.voters.clone_from(&committed.voters);
    cib.declaration = Declaration { policy: from_xml.policy, ..from_file.clone() };

    let mut ignored = Vec::new();
    if from_xml.multiplier != from_file.multiplier && from_xml.multiplier != Declaration::default().multiplier
    {
        ignored.push("the ping multiplier".to_owned());
    }
    for declared in &mut cib.declaration.vips {
        let Some(names) = matches.iter().find(|vip| vip.declared == declared.name) else { continue };
        let Some(imported) = from_xml.vips.iter().find(|vip| vip.name == names.imported) else { continue };
        declared.stickiness = imported.stickiness;
        if !imported.prefer.is_empty() {
            declared.prefer.clone_from(&imported.prefer);
        }
        if imported.interface != declared.interface {
            ignored.push(format!("the interface of vip {}", declared.name));
        }
        if imported.addresses != declared.addresses {
            ignored.push(format!("the prefix length of vip {}", declared.name));
        }
    }
    notes.extend(ignored.iter().map(|what| format!("{what} is ignored, because lvsd.toml declares it")));
    Ok(notes)
}

/// The names of one VIP in an imported document and in `lvsd.toml`.
struct VipMatch<'a> {
    imported: &'a str,
    declared: &'a str,
}

/// Pairs the imported VIPs with the declared ones. Fails if a VIP or a node is on only one side.
fn match_vips_and_nodes<'a>(
    declared: &'a Declaration,
    imported: &'a Declaration,
) -> Result<Vec<VipMatch<'a>>, ReplaceError> {
    let mut matches = Vec::new();
    let mut differences = Vec::new();
    for vip in &imported.vips {
        match declared.vips.iter().find(|other| addresses(other) == addresses(vip)) {
            Some(other) => matches.push(VipMatch { imported: &vip.name, declared: &other.name }),
            None => differences.push(format!("+ vip {}: addresses = {}", vip.name, vip.addresses.join(", "))),
        }
    }
    for vip in &declared.vips {
        if !matches.iter().any(|names| names.declared == vip.name) {
            differences.push(format!("- vip {}: addresses = {}", vip.name, vip.addresses.join(", ")));
        }
    }

    let declared_nodes: BTreeSet<_> = declared.nodes.iter().map(|(name, _)| name).collect();
    let imported_nodes: BTreeSet<_> = imported.nodes.iter().map(|(name, _)| name).collect();
    differences.extend(imported_nodes.difference(&declared_nodes).map(|name| format!("+ node {name}")));
    differences.extend(declared_nodes.difference(&imported_nodes).map(|name| format!("- node {name}")));

    if differences.is_empty() { Ok(matches) } else { Err(ReplaceError::Declared(differences)) }
}

/// The addresses of a VIP without prefix lengths, by which imported VIPs are matched with declared VIPs.
fn addresses(vip: &Resource) -> BTreeSet<String> {
    let bare =
        |text: &String| text.parse::<IpNet>().map_or_else(|_| text.clone(), |net| net.addr().to_string());
    vip.addresses.iter().map(bare).collect()
}

fn rename(cib: &mut Cib, new_name: impl Fn(String) -> String) {
    let update = |text: &mut String| *text = new_name(std::mem::take(text));
    for constraint in cib.constraints.values_mut() {
        match constraint {
            Constraint::Location(location) => update(&mut location.vip),
            Constraint::Colocation(colocation) => {
                update(&mut colocation.vip);
                update(&mut colocation.with);
            }
            Constraint::Order(order) => {
                update(&mut order.first);
                update(&mut order.then);
            }
        }
    }
    cib.moves = std::mem::take(&mut cib.moves).into_iter().map(|(vip, node)| (new_name(vip), node)).collect();
}

#[cfg(test)]
mod tests;
