//! The overrides of one director, in its state file. Each is for one service.
//!
//! Earlier releases know only `words`, which says what is drained or disabled. After a downgrade they change it and may keep
//! `overrides`, so `words` counts if the two differ.

use std::collections::BTreeMap;

use model::Action;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_with::{MapSkipError, VecSkipError, serde_as};

use super::{Override, Overrides};

/// The drains and disables in the format of earlier releases, by service and realserver.
type Words = BTreeMap<String, BTreeMap<String, Action>>;

/// The state file's fields for overrides. Entries that only later releases understand are skipped.
#[serde_as]
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Fields {
    #[serde_as(as = "BTreeMap<_, MapSkipError<_, _>>")]
    words: Words,
    #[serde_as(as = "VecSkipError<_>")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    overrides: Vec<Override>,
}

/// The service under which the state file's legacy format lists an override. `None` if that format cannot express it.
fn word_service(command: &Override) -> Option<&String> {
    match command.action {
        Action::Drain | Action::Disable => command.service.as_ref(),
        Action::Enable | Action::Weight(_) => None,
    }
}

/// Converts overrides to the state file's legacy format. The overrides of a realserver are sorted by time, so the latest wins.
fn to_words(overrides: &[Override]) -> Words {
    let mut words = Words::new();
    for command in overrides {
        let Some(service) = word_service(command) else { continue };
        words.entry(service.clone()).or_default().insert(command.realserver.clone(), command.action);
    }
    words
}

pub(crate) fn serialize<S: Serializer>(overrides: &Overrides, serializer: S) -> Result<S::Ok, S::Error> {
    let overrides: Vec<_> = overrides.iter().cloned().collect();
    Fields { words: to_words(&overrides), overrides }.serialize(serializer)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Overrides, D::Error> {
    let Fields { words, mut overrides } = Fields::deserialize(deserializer)?;
    let expected_words = to_words(&overrides);
    let is_changed = |service: &str, realserver: &str| {
        let word = |words: &Words| words.get(service)?.get(realserver).copied();
        word(&words) != word(&expected_words)
    };

    // Where an earlier release has changed `words` after a downgrade, they replace the overrides.
    overrides.retain(|command| {
        !word_service(command).is_some_and(|service| is_changed(service, &command.realserver))
    });
    for (service, realservers) in &words {
        let changed = realservers.iter().filter(|(realserver, _)| is_changed(service, realserver));
        overrides.extend(changed.map(|(realserver, action)| Override {
            at: None,
            realserver: realserver.clone(),
            service: Some(service.clone()),
            action: *action,
            until: None,
            by: None,
            node: None,
            is_local: true,
            former_names: Vec::new(),
        }));
    }
    Ok(overrides.into_iter().collect())
}
