//! The overrides of one director, in its state file. Each is for one service.
//!
//! Earlier releases know only `words`, which says what is drained or disabled. After a downgrade they change it and may keep
//! `overrides`, so `words` counts if the two differ.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_with::{MapSkipError, VecSkipError, serde_as};

use super::{Action, Override, Overrides};

/// Entries of later releases are left out.
#[serde_as]
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Fields {
    /// By service and realserver.
    #[serde_as(as = "BTreeMap<_, MapSkipError<_, _>>")]
    words: BTreeMap<String, BTreeMap<String, Action>>,
    #[serde_as(as = "VecSkipError<_>")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    overrides: Vec<Override>,
}

/// The service of an override that `words` has.
fn word_service(it: &Override) -> Option<&String> {
    it.service.as_ref().filter(|_| matches!(it.action, Action::Drain | Action::Disable))
}

pub fn serialize<S: Serializer>(overrides: &Overrides, serializer: S) -> Result<S::Ok, S::Error> {
    let mut fields = Fields { overrides: overrides.iter().cloned().collect(), ..Fields::default() };
    for (service, it) in overrides.iter().filter_map(|it| Some((word_service(it)?, it))) {
        fields.words.entry(service.clone()).or_default().insert(it.realserver.clone(), it.action);
    }
    fields.serialize(serializer)
}

pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Overrides, D::Error> {
    let Fields { mut words, mut overrides } = Fields::deserialize(deserializer)?;
    overrides.retain(|it| {
        let Some(service) = word_service(it) else { return true };
        let Some(words) = words.get_mut(service) else { return false };
        words.get(&it.realserver) == Some(&it.action) && words.remove(&it.realserver).is_some()
    });
    for (service, words) in words {
        overrides.extend(words.into_iter().map(|(realserver, action)| Override {
            at: None,
            realserver,
            service: Some(service.clone()),
            action,
            until: None,
            by: None,
            node: None,
            is_local: true,
        }));
    }
    Ok(overrides.into_iter().collect())
}
