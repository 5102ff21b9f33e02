//! Parses the XML of a CIB, and finds what lvsd does not support.

use failover::cib::MAX_FILE_BYTES;
use roxmltree::Document;

/// The size limit of a tag in bytes. The XML parser compares all attributes of a tag pairwise, which takes quadratic time.
const MAX_TAG: usize = 4096;

/// Why a `cib.xml` was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub(super) String);

pub(super) fn parse(bytes: &[u8]) -> Result<Document<'_>, Error> {
    if bytes.len() > MAX_FILE_BYTES {
        return Err(Error(format!("the file has more than {MAX_FILE_BYTES} bytes")));
    }
    let text =
        std::str::from_utf8(bytes).map_err(|error| Error(format!("the file is not UTF-8: {error}")))?;
    if let Some(long) = text.split('<').find(|part| part.len() > MAX_TAG) {
        let start = text.find(long).unwrap_or_default();
        return Err(Error(format!(
            "line {}: a tag or text has more than {MAX_TAG} bytes",
            line(text, start)
        )));
    }
    let document = Document::parse(text).map_err(|error| {
        missing_slash(text).unwrap_or_else(|| Error(format!("line {}: {error}", error.pos().row)))
    })?;
    let root = document.root_element();
    if children(root).is_none() {
        return Err(fault(root, format!("<{}> is not part of a cib.xml", tag(root))).into_error(text));
    }
    Ok(document)
}

fn line(text: &str, start: usize) -> usize {
    text.bytes().take(start).filter(|byte| *byte == b'\n').count() + 1
}

/// Detects a closing tag that lacks its slash: a bare opening tag directly inside an element of the same name, which no CIB has.
fn missing_slash(text: &str) -> Option<Error> {
    let mut open = Vec::new();
    let mut line = 1;
    for part in text.split('<') {
        let tag = part.split('>').next()?;
        if let Some(name) = tag.strip_prefix('/') {
            open.pop_if(|open| *open == name);
        } else if !tag.starts_with(['!', '?']) && !tag.ends_with('/') {
            if open.last() == Some(&tag) {
                return Some(Error(format!(
                    "line {line}: <{tag}> in <{tag}>: a closing tag without its slash?"
                )));
            }
            open.extend(tag.split_whitespace().next());
        }
        line += part.matches('\n').count();
    }
    None
}

pub(super) type Element<'a> = roxmltree::Node<'a, 'a>;

/// An element or setting that lvsd does not support.
#[derive(Debug)]
pub(super) struct Fault {
    /// The byte offset of the unsupported element in `cib.xml`.
    pub(super) offset: usize,
    pub(super) what: String,
}

impl Fault {
    pub(super) fn into_error(self, text: &str) -> Error {
        Error(format!("line {}: {}", line(text, self.offset), self.what))
    }
}

pub(super) fn fault(element: Element<'_>, what: impl Into<String>) -> Fault {
    Fault { offset: element.range().start, what: what.into() }
}

pub(super) fn tag(element: Element<'_>) -> &str {
    element.tag_name().name()
}

pub(super) const RESOURCES: &[&str] = &["primitive", "group", "clone", "master_slave", "master"];

/// What each element may contain, in the order in which it is imported. Elements that are not listed are not examined.
const CHILDREN: &[(&str, &[&str])] = &[
    ("cib", &["configuration", "status"]),
    ("configuration", &["crm_config", "rsc_defaults", "nodes", "resources", "constraints"]),
    ("rsc_defaults", &["meta_attributes"]),
    ("crm_config", &["cluster_property_set"]),
    ("cluster_property_set", &["attributes", "nvpair"]),
    ("nodes", &["node"]),
    ("node", &["instance_attributes"]),
    ("resources", RESOURCES),
    ("group", &["meta_attributes", "instance_attributes", "primitive"]),
    ("primitive", &["meta_attributes", "instance_attributes", "operations"]),
    ("meta_attributes", &["attributes", "nvpair"]),
    ("instance_attributes", &["attributes", "nvpair"]),
    ("attributes", &["nvpair"]),
    ("nvpair", &[]),
    ("constraints", &["rsc_location", "rsc_colocation", "rsc_order"]),
    ("rsc_location", &["rule"]),
    ("rule", &["expression"]),
    ("expression", &[]),
    ("rsc_colocation", &[]),
    ("rsc_order", &[]),
];

pub(super) fn children(element: Element<'_>) -> Option<&'static [&'static str]> {
    CHILDREN.iter().find(|(name, _)| element.has_tag_name(*name)).map(|(_, children)| *children)
}

/// Elements that do not affect VIP placement, each with advice on lvsd's alternative.
pub(super) const IGNORED: &[(&str, &str)] = &[
    ("op_defaults", "lvsd has no operations"),
    (
        "fencing-topology",
        "lvsd restarts no machine; the kernel drops the traffic of a VIP when its lease has ended",
    ),
    ("alerts", "write an [[alert]]"),
    ("tags", "name each VIP by itself"),
    ("acls", "whoever can open the control socket of lvsd can use all commands"),
    ("utilization", "lvsd places VIPs only by scores"),
    ("bundle", "lvsd moves only addresses"),
];

/// Finds unknown elements, and text between elements.
pub(super) fn unknown<'a>(element: Element<'a>, found: &mut Vec<(Element<'a>, Fault)>) {
    let Some(allowed) = children(element) else { return };
    for child in element.children() {
        if child.is_element() && !allowed.contains(&tag(child)) {
            found.push((
                child,
                fault(child, format!("<{}> is not supported in <{}>", tag(child), tag(element))),
            ));
        } else if child.is_text() && child.text().is_some_and(|text| !text.trim().is_empty()) {
            found.push((child, fault(child, format!("text is not supported in <{}>", tag(element)))));
        } else {
            unknown(child, found);
        }
    }
}
