//! Differences of two documents, object by object.

use std::collections::BTreeMap;

use failover::cib::Cib;
use toml::{Table, Value};

/// Lists the differences between two cluster documents, one line each: `+` added, `-` removed, `~` changed.
#[must_use]
pub fn diff(before: &Cib, after: &Cib) -> Vec<String> {
    let before = objects(before);
    let after = objects(after);
    let mut changes = Vec::new();
    for (name, old) in &before {
        match after.get(name) {
            None => changes.push(format!("- {name}: {}", listed(old))),
            Some(new) => changes.extend(changed(old, new).map(|change| format!("~ {name}: {change}"))),
        }
    }
    let added = after.iter().filter(|(name, _)| !before.contains_key(*name));
    changes.extend(added.map(|(name, new)| format!("+ {name}: {}", listed(new))));
    changes
}

/// The entries of a cluster document (CIB) by section and identity, for example `location web-connected`.
fn objects(cib: &Cib) -> BTreeMap<String, Table> {
    let declared = &cib.declaration;
    let order = |names: Vec<&str>| Table::from_iter([("order".to_owned(), names.join(", ").into())]);
    let mut objects = BTreeMap::from([
        ("nodes".to_owned(), order(declared.nodes.iter().map(|(name, _)| name.as_str()).collect())),
        ("vips".to_owned(), order(declared.vips.iter().map(|vip| vip.name.as_str()).collect())),
    ]);

    // Parsing cannot fail: a cluster document always serialises to valid TOML.
    let document: Table = cib.to_string().parse().unwrap_or_default();
    for (section, value) in document {
        match value {
            Value::Array(entries) => {
                for entry in entries {
                    if let Value::Table(mut fields) = entry {
                        let name = take_name(&section, &mut fields);
                        objects.insert(name, fields);
                    }
                }
            }
            Value::Table(fields) => {
                objects.insert(section, fields);
            }
            value => {
                objects.entry("document".to_owned()).or_default().insert(section, value);
            }
        }
    }
    objects
}

/// Removes the identifying keys from an entry, and returns its name: the section, followed by their values.
fn take_name(section: &str, fields: &mut Table) -> String {
    let mut name = section.to_owned();
    for key in identity(section) {
        if let Some(value) = fields.remove(*key) {
            name.push(' ');
            name.push_str(value.as_str().unwrap_or_default());
        }
    }
    name
}

/// The TOML keys that identify an entry within a section of the cluster document (CIB).
fn identity(section: &str) -> &'static [&'static str] {
    match section {
        "node" | "vip" => &["name"],
        "move" => &["vip"],
        "failure" => &["vip", "node"],
        _ => &["id"],
    }
}

fn changed<'a>(old: &'a Table, new: &'a Table) -> impl Iterator<Item = String> + 'a {
    let added = new.keys().filter(|key| !old.contains_key(*key));
    let text = |value: Option<&Value>| value.map_or_else(|| "nothing".to_owned(), Value::to_string);
    old.keys()
        .chain(added)
        .filter(|key| old.get(*key) != new.get(*key))
        .map(move |key| format!("{key} = {} -> {}", text(old.get(key)), text(new.get(key))))
}

fn listed(fields: &Table) -> String {
    fields.iter().map(|(key, value)| format!("{key} = {value}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = include_str!("../../../../tests/fuzz/seeds/cib/document.toml");

    fn read(text: &str) -> Cib {
        Cib::read(text.as_bytes()).unwrap()
    }

    #[test]
    fn objects_are_compared_by_identity() {
        let edited = |from: &str, to: &str| {
            assert!(TEXT.contains(from), "{from}");
            diff(&read(TEXT), &read(&TEXT.replacen(from, to, 1)))
        };
        assert_eq!(edited("0.3.1", "0.4.0"), [r#"~ document: version = "0.3.1" -> "0.4.0""#]);
        assert_eq!(
            edited("\"freeze\"", "\"stop\""),
            [r#"~ properties: no_quorum_policy = "freeze" -> "stop""#]
        );
        assert_eq!(
            edited(
                "prefer = { litsha21 = 200, litsha22 = \"never\" }\nstickiness = 777",
                "stickiness = \"always\""
            ),
            [
                r#"~ vip web: prefer = { litsha21 = 200, litsha22 = "never" } -> nothing"#,
                r#"~ vip web: stickiness = 777 -> "always""#
            ]
        );
        assert_eq!(edited("count = 2", "count = 3"), ["~ failure web litsha21: count = 2 -> 3"]);
        let colocation = |id: &str| format!(r#"colocation {id}: score = -5, vip = "mail", with = "web""#);
        assert_eq!(
            edited("id = \"apart\"", "id = \"away\""),
            [format!("- {}", colocation("apart")), format!("+ {}", colocation("away"))]
        );
        let mut reordered = read(TEXT);
        reordered.declaration.nodes.swap(0, 1);
        assert_eq!(
            diff(&read(TEXT), &reordered),
            [r#"~ nodes: order = "litsha22, litsha21, w1" -> "litsha21, litsha22, w1""#]
        );
    }

    #[test]
    fn only_equal_documents_have_no_differences() {
        let original = read(TEXT);
        assert_eq!(diff(&original, &original), [""; 0]);
        let mut compared = 0;
        for line in TEXT.lines().filter(|line| line.contains(" = ")) {
            let Ok(other) = Cib::read(TEXT.replacen(line, "", 1).as_bytes()) else { continue };
            assert_eq!(diff(&original, &other).is_empty(), original == other, "without {line}");
            compared += 1;
        }
        assert!(compared > 10, "{compared}");
    }
}
