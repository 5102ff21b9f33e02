//! Reads a submitted form, and turns it into a command.

use std::collections::BTreeSet;

use serde::Deserialize;

use crate::api::realserver::{self, OverrideQuery, RealserverState};
use crate::director::{MoveTarget, OperatorCommand};
use crate::status::explain::{Subject, SubjectKind};

/// The most realservers in one form. The cluster's document has room for about 270 overrides.
pub(super) const MAX_REALSERVERS: usize = 200;
const NO_ACTION: &str = "choose one of the actions";

/// What a form acts on.
pub(super) enum Target {
    One(Subject),
    /// The realservers in [`Fields::names`].
    Selection,
}

/// A submitted form, or the query that fills it in. Browsers send unused fields as empty text.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Fields {
    pub(super) action: String,
    pub(super) weight: String,
    #[serde(rename = "for")]
    pub(super) duration: String,
    pub(super) node: String,
    pub(super) token: String,
    pub(super) ticket: String,
    /// The selected realservers, each as `SERVICE/NAME`.
    #[serde(skip)]
    pub(super) names: BTreeSet<String>,
    /// Offers all realservers of this service for selection.
    pub(super) service: String,
    /// Selects the realservers that operators have put into this state.
    pub(super) state: String,
}

impl Fields {
    pub(super) fn parse(encoded: &[u8]) -> Self {
        let fields: Self = serde_urlencoded::from_bytes(encoded).unwrap_or_default();
        // `serde_urlencoded` cannot collect a repeated field into a struct.
        let pairs: Vec<(String, String)> = serde_urlencoded::from_bytes(encoded).unwrap_or_default();
        let names = pairs.into_iter().filter(|(key, _)| key == "name").map(|(_, name)| name);
        Self { names: names.collect(), ..fields }
    }

    pub(super) fn command(&self, target: &Target) -> Result<OperatorCommand, String> {
        let Target::One(Subject { kind, name }) = target else { return self.overrides(&self.names) };
        Ok(match (kind, self.action.as_str()) {
            (SubjectKind::Realserver, _) => self.overrides(&BTreeSet::from([name.clone()]))?,
            (SubjectKind::Node, action @ ("standby" | "online")) => {
                OperatorCommand::Standby { node: Some(name.clone()), standby: action == "standby" }
            }
            (SubjectKind::Vip, "move") => {
                let target = non_empty(&self.node).map_or(MoveTarget::Elsewhere, MoveTarget::Node);
                OperatorCommand::Move { vip: name.clone(), target }
            }
            (SubjectKind::Vip, "release") => {
                OperatorCommand::Move { vip: name.clone(), target: MoveTarget::Anywhere }
            }
            _ => return Err(NO_ACTION.to_owned()),
        })
    }

    fn overrides(&self, names: &BTreeSet<String>) -> Result<OperatorCommand, String> {
        if !matches!(self.action.as_str(), "drain" | "enable" | "weight") {
            return Err(NO_ACTION.to_owned());
        }
        if !(1..=MAX_REALSERVERS).contains(&names.len()) {
            return Err(format!("{} realservers are selected; select 1 to {MAX_REALSERVERS}", names.len()));
        }
        let mut commands = Vec::new();
        for name in names {
            commands.push(realserver::command(self.override_query(name)?, None)?);
        }
        Ok(OperatorCommand::Override(commands))
    }

    fn override_query(&self, name: &str) -> Result<OverrideQuery, &'static str> {
        let (service, realserver) = name.split_once('/').ok_or("name the realserver as SERVICE/NAME")?;
        let mut query = OverrideQuery {
            service: Some(service.to_owned()),
            realserver: realserver.to_owned(),
            ..OverrideQuery::default()
        };
        if self.action == "drain" {
            query.state = Some(RealserverState::Drain);
        }
        if self.action == "weight" {
            let weight = self
                .weight
                .trim()
                .parse()
                .map_err(|_| "enter the new weight as a whole number, such as 5")?;
            query.weight = Some(weight);
        }
        if self.action != "enable" {
            query.duration = non_empty(&self.duration);
        }
        Ok(query)
    }
}

/// The trimmed text of a form field, unless it is empty.
fn non_empty(field: &str) -> Option<String> {
    let text = field.trim();
    if text.is_empty() { None } else { Some(text.to_owned()) }
}
