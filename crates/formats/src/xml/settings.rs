//! The attributes and the `nvpair`s of an element.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::parse::{Element, Fault, children, fault, tag};

/// Attributes that only label an element, and so are never reported as unsupported.
const LABELS: [&str; 2] = ["id", "description"];

/// The unconsumed settings of an element. Names are normalised to Heartbeat's `_`, where Pacemaker writes `-`.
pub(super) struct Settings<'a> {
    pub(super) element: Element<'a>,
    /// The value of each setting, with the XML element that defines the setting.
    values: BTreeMap<String, (&'a str, Element<'a>)>,
}

impl<'a> Settings<'a> {
    pub(super) fn of(element: Element<'a>) -> Self {
        let sets =
            element.children().filter(|child| tag(*child) != "primitive" && children(*child).is_some());
        // Skip attribute sets with a rule, which apply only conditionally. Among the remaining sets, the highest score takes precedence.
        let mut sets: Vec<_> =
            sets.filter(|set| !set.children().any(|child| child.has_tag_name("rule"))).collect();
        sets.sort_by_key(|set| {
            let score = set.attribute("score").unwrap_or("0");
            let infinity = if score.starts_with('-') { i32::MIN } else { i32::MAX };
            Reverse(score.parse().unwrap_or(infinity))
        });

        let pairs =
            sets.into_iter().flat_map(|set| set.descendants()).filter(|node| node.has_tag_name("nvpair"));
        let pairs =
            pairs.filter_map(|pair| Some((pair.attribute("name")?, (pair.attribute("value")?, pair))));
        let attributes =
            element.attributes().map(|attribute| (attribute.name(), (attribute.value(), element)));
        let mut values = BTreeMap::new();
        for (name, value) in attributes.chain(pairs) {
            // If a setting is defined more than once, the first definition wins, as in Heartbeat.
            values.entry(name.replace('-', "_")).or_insert(value);
        }
        Self { element, values }
    }

    pub(super) fn take<T>(
        &mut self,
        name: &str,
        parse: impl Fn(&'a str) -> Option<T>,
    ) -> Result<Option<T>, Fault> {
        let Some((value, place)) = self.values.remove(name) else { return Ok(None) };
        parse(value).map(Some).ok_or_else(|| fault(place, format!("{name}={value:?} is not supported")))
    }

    /// Removes and returns a setting of the XML element, but only if lvsd supports its value.
    pub(super) fn take_if<T>(&mut self, name: &str, parse: impl Fn(&'a str) -> Option<T>) -> Option<T> {
        let value = parse(self.values.get(name)?.0)?;
        self.values.remove(name);
        Some(value)
    }

    pub(super) fn require<T>(
        &mut self,
        name: &str,
        parse: impl Fn(&'a str) -> Option<T>,
    ) -> Result<T, Fault> {
        let element = self.element;
        self.take(name, parse)?.ok_or_else(|| fault(element, format!("<{}> has no {name}", tag(element))))
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// The XML settings that the import has not used: name, value and defining element.
    pub(super) fn rest(self) -> impl Iterator<Item = (String, &'a str, Element<'a>)> {
        let values = self.values.into_iter().filter(|(name, _)| !LABELS.contains(&name.as_str()));
        values.map(|(name, (value, place))| (name, value, place))
    }

    /// Fails if the XML element has a setting that the import has not used.
    pub(super) fn finish(self) -> Result<(), Fault> {
        let element = self.element;
        match self.rest().next() {
            Some((name, ..)) => Err(fault(element, format!("{name} is not supported in <{}>", tag(element)))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_set_with_the_score_minus_infinity_comes_last() {
        let set = |score| {
            format!("<meta_attributes score='{score}'><nvpair name='a' value='{score}'/></meta_attributes>")
        };
        let text = format!("<primitive>{}{}</primitive>", set("-INFINITY"), set("1"));
        let document = roxmltree::Document::parse(&text).unwrap();
        assert_eq!(super::Settings::of(document.root_element()).values["a"].0, "1");
    }
}
