//! The names that fields and values had in the first release. Programs that use them keep working.

use schemars::Schema;
use serde::ser::Error as _;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

/// A field that was renamed.
struct FormerName {
    name: &'static str,
    former: &'static str,
    /// The current and the former name of each value. Empty unless a value was renamed.
    values: &'static [(&'static str, &'static str)],
}

const FORMER_NAMES: [FormerName; 9] = [
    FormerName {
        name: "lease",
        former: "here",
        values: &[("none", "none"), ("requested", "asking"), ("held", "held"), ("releasing", "yielding")],
    },
    FormerName { name: "moved_to", former: "pinned_to", values: &[] },
    FormerName { name: "unknown_senders", former: "strangers", values: &[] },
    FormerName { name: "storage_error", former: "unwritten", values: &[] },
    FormerName { name: "age_seconds", former: "told_seconds", values: &[] },
    FormerName { name: "not_ready", former: "unfit", values: &[] },
    FormerName { name: "peers_heard", former: "hears", values: &[] },
    FormerName { name: "connectivity", former: "reach", values: &[] },
    FormerName { name: "faults", former: "barred", values: &[] },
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
    for FormerName { name, former, values } in FORMER_NAMES {
        let Some(value) = object.get(name) else { continue };
        let renamed = values.iter().find(|(now, _)| value == now);
        let value = renamed.map_or_else(|| value.clone(), |(_, before)| json!(before));
        object.insert(former.to_owned(), value);
    }
}

/// Adds the former names of renamed fields to an object's JSON schema, marked as deprecated.
pub(super) fn describe(schema: &mut Schema) {
    let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut) else { return };
    for FormerName { name, former, values } in FORMER_NAMES {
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
