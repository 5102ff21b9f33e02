//! The names that fields and values had in the first release. Programs that use them keep working.

use schemars::Schema;
use serde::ser::Error as _;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

/// A field's current name, its former name, and the current and former names of its values if any value was renamed.
type FormerName = (&'static str, &'static str, &'static [(&'static str, &'static str)]);

const FORMER_NAMES: [FormerName; 9] = [
    (
        "lease",
        "here",
        &[("none", "none"), ("requested", "asking"), ("held", "held"), ("releasing", "yielding")],
    ),
    ("moved_to", "pinned_to", &[]),
    ("unknown_senders", "strangers", &[]),
    ("storage_error", "unwritten", &[]),
    ("age_seconds", "told_seconds", &[]),
    ("not_ready", "unfit", &[]),
    ("peers_heard", "hears", &[]),
    ("connectivity", "reach", &[]),
    ("faults", "barred", &[]),
];

/// Serialises an object or a list of objects. Fields with a former name are written under both.
pub(super) fn serialize<T: Serialize, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    let mut value = serde_json::to_value(value).map_err(S::Error::custom)?;
    match &mut value {
        Value::Array(objects) => objects.iter_mut().filter_map(Value::as_object_mut).for_each(add_former),
        Value::Object(object) => add_former(object),
        _ => {}
    }
    value.serialize(serializer)
}

fn add_former(object: &mut Map<String, Value>) {
    for (name, former, values) in FORMER_NAMES {
        let Some(value) = object.get(name) else { continue };
        let renamed = values.iter().find(|(now, _)| value == now);
        let value = renamed.map_or_else(|| value.clone(), |(_, before)| json!(before));
        object.insert(former.to_owned(), value);
    }
}

/// Adds the former names of renamed fields to an object's JSON schema, marked as deprecated.
pub(super) fn describe(schema: &mut Schema) {
    let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut) else { return };
    for (name, former, values) in FORMER_NAMES {
        let Some(mut described) = properties.get(name).and_then(Value::as_object).cloned() else { continue };
        if !values.is_empty() {
            let values = values.iter().map(|(_, before)| *before).collect();
            described =
                [("type".to_owned(), "string".into()), ("enum".to_owned(), values)].into_iter().collect();
        }
        described.insert("deprecated".to_owned(), true.into());
        described.insert("description".to_owned(), format!("The former name of `{name}`.").into());
        properties.insert(former.to_owned(), described.into());
    }
}
