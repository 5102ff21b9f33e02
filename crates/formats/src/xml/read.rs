//! Imports the `cib.xml` of Heartbeat 2 and Pacemaker.

mod constraints;
mod resources;

use std::collections::{BTreeMap, HashSet};

use failover::cib::{Cib, Imported};
use failover::{NoQuorumPolicy, Role, Score};

use super::Dialect;
use super::parse::{Element, Error, Fault, IGNORED, RESOURCES, children, fault, parse, tag, unknown};
use super::settings::Settings;
use resources::Meta;

pub(crate) use resources::{Address, prefix_length};

/// Properties that Pacemaker writes about itself.
const RECORDS: [&str; 6] = [
    "dc_version",
    "cluster_infrastructure",
    "have_watchdog",
    "last_lrm_refresh",
    "expected_quorum_votes",
    "cluster_name",
];

/// Reads a `cib.xml` strictly, refusing unsupported parts whose omission would change its meaning. `<status>` is ignored.
pub fn read(bytes: &[u8]) -> Result<Imported, Error> {
    let imported = Reader::read(bytes, false)?.imported;
    // Round-trip through TOML, so that the limits of the cluster document also apply to XML input.
    Cib::read(imported.cib.to_string().as_bytes()).map_err(|error| Error(format!("as TOML: {error}")))?;
    Ok(imported)
}

/// The parts of a `cib.xml` that lvsd can use, and a list of the parts left out.
pub(crate) struct Salvaged {
    pub(crate) cib: Cib,
    /// The addresses of each VIP, as the file has them.
    pub(crate) addresses: BTreeMap<String, Vec<Address>>,
    /// The byte offsets of VIPs, nodes and constraints in the XML file, by id.
    pub(crate) places: BTreeMap<String, usize>,
    /// Pacemaker's `symmetric-cluster`: whether a VIP may run on a node for which it has no score.
    pub(crate) is_symmetric: bool,
    pub(crate) losses: Vec<Loss>,
}

/// An element or setting that the import leaves out, with advice for the user.
pub(crate) struct Loss {
    /// The byte offset of the omitted element in `cib.xml`.
    pub(crate) offset: usize,
    pub(crate) setting: String,
    pub(crate) advice: String,
}

/// Reads a `cib.xml`, and leaves out what lvsd does not support. All location scores for single nodes become VIP preferences.
pub(crate) fn salvage(bytes: &[u8]) -> Result<Salvaged, Error> {
    let Reader { imported, addresses, places, is_asymmetric, losses, .. } = Reader::read(bytes, true)?;
    Ok(Salvaged { cib: imported.cib, addresses, places, is_symmetric: !is_asymmetric, losses })
}

fn name(text: &str) -> Option<String> {
    let valid = |c: char| c.is_ascii_alphanumeric() || "._:-".contains(c);
    (!text.is_empty() && text.chars().all(valid)).then(|| text.to_owned())
}

fn score(text: &str) -> Option<Score> {
    match text {
        "INFINITY" | "+INFINITY" => Some(Score::INFINITY),
        "-INFINITY" => Some(Score::NEG_INFINITY),
        number => number.parse().ok().map(Score::new),
    }
}

/// Parses a boolean as Heartbeat does: any unrecognised word is false.
fn is_true(text: &str) -> bool {
    ["true", "on", "yes", "y", "1"].iter().any(|word| word.eq_ignore_ascii_case(text))
}

/// Returns a parser that accepts only `value`, for settings of which lvsd supports a single value.
fn only<'a>(value: &'static str) -> impl Fn(&'a str) -> Option<()> {
    move |text| text.eq_ignore_ascii_case(value).then_some(())
}

#[derive(Default)]
struct Reader {
    /// Whether unsupported input is recorded as a `Loss` instead of failing the read.
    is_lenient: bool,
    dialect: Dialect,
    imported: Imported,
    defaults: Meta,
    is_asymmetric: bool,
    /// Maps each resource id to its VIP, or to `None` if lvsd ignores the resource.
    vips: BTreeMap<String, Option<String>>,
    /// The byte offsets of the constraints that are skipped because they contain unsupported elements.
    broken: HashSet<usize>,
    addresses: BTreeMap<String, Vec<Address>>,
    places: BTreeMap<String, usize>,
    losses: Vec<Loss>,
}

impl Reader {
    fn read(bytes: &[u8], is_lenient: bool) -> Result<Self, Error> {
        let document = parse(bytes)?;
        let root = document.root_element();
        let mut reader = Self { is_lenient, ..Self::default() };
        reader.imported.whole = root.has_tag_name("cib");
        if root.attribute("validate-with").is_some_and(|schema| schema.starts_with("pacemaker")) {
            reader.dialect = Dialect::Pacemaker;
        }
        let result = reader.check(root).and_then(|()| reader.element(root));
        result.map(|()| reader).map_err(|fault| fault.into_error(document.input_text()))
    }

    /// Finds unsupported XML elements. Those in `IGNORED` get a note; the rest are errors or, in lenient mode, reported as left out.
    fn check(&mut self, root: Element<'_>) -> Result<(), Fault> {
        let mut found = Vec::new();
        unknown(root, &mut found);
        for (element, fault) in found {
            match IGNORED.iter().find(|(name, _)| *name == tag(element)) {
                Some(_) if !element.children().any(|child| child.is_element()) => {}
                Some((name, advice)) => self.ignore(element, format!("<{name}> is ignored"), advice),
                None => {
                    // Drop the whole enclosing constraint, whose meaning would change without the unsupported element.
                    let is_constraint = |ancestor: &Element<'_>| {
                        ancestor.parent().is_some_and(|parent| parent.has_tag_name("constraints"))
                    };
                    let constraint = element.ancestors().skip(1).find(is_constraint);
                    self.broken.extend(constraint.map(|constraint| constraint.range().start));
                    self.tolerate::<()>(constraint.unwrap_or(element), Err(fault))?;
                }
            }
        }
        Ok(())
    }

    /// Records an XML setting that `lvsd import cib` leaves out, with advice for the user.
    fn lose(&mut self, element: Element<'_>, setting: String, advice: &str) {
        self.losses.push(Loss { offset: element.range().start, setting, advice: advice.to_owned() });
    }

    /// Records that an element is left out, for both `lvsd cib` and `lvsd import cib`.
    fn ignore(&mut self, element: Element<'_>, what: String, advice: &str) {
        self.imported.notes.push(format!("{what}: {advice}"));
        self.lose(element, what, advice);
    }

    /// In lenient mode, records an unsupported XML element as left out and returns `Ok(None)`. In strict mode, returns the error.
    fn tolerate<T>(
        &mut self,
        element: Element<'_>,
        result: Result<Option<T>, Fault>,
    ) -> Result<Option<T>, Fault> {
        let Fault { offset, what } = match result {
            Err(fault) if self.is_lenient => fault,
            other => return other,
        };
        let setting = format!("{} {}", tag(element), element.attribute("id").unwrap_or_default());
        let advice = format!(
            "{what}, so it is left out; if VIPs depend on it, use `prefer`, or a constraint of `lvsd cib`"
        );
        self.losses.push(Loss { offset, setting: setting.trim().to_owned(), advice });
        Ok(None)
    }

    /// Consumes an optional setting. In lenient mode, an unsupported value drops only the setting, not the whole element.
    fn take<'a, T>(
        &mut self,
        settings: &mut Settings<'a>,
        name: &str,
        parse: impl Fn(&'a str) -> Option<T>,
    ) -> Result<Option<T>, Fault> {
        self.tolerate(settings.element, settings.take(name, parse))
    }

    /// Reports the XML settings that the import has not used as left out, unless they have no effect.
    fn finish(&mut self, settings: Settings<'_>) {
        for (name, value, place) in settings.rest() {
            let advice = match name.as_str() {
                name if RECORDS.contains(&name) => continue,
                "stonith_enabled" | "maintenance_mode" | "maintenance" if !is_true(value) => continue,
                "stonith_enabled" => {
                    "lvsd restarts no machine; the kernel drops the traffic of a VIP when its lease has ended"
                }
                "maintenance_mode" | "maintenance" => "lvsd manages the VIPs; `lvsd vip unmanage` stops that",
                "target_role" if value.eq_ignore_ascii_case("started") => continue,
                "target_role" => "the address is active now: delete it if it is to stay stopped",
                "resource_stickiness" => {
                    "the [[vip]] has one `stickiness` for all its addresses: add this to it"
                }
                "migration_threshold" | "failure_timeout" => {
                    "the [[vip]] has this key, but not with this value or for one address; its default applies"
                }
                _ => "lvsd has no such setting, and needs none to add an address; check its spelling",
            };
            let written_name = if place.has_tag_name("nvpair") { place.attribute("name") } else { None };
            let setting = format!("{}={value:?}", written_name.unwrap_or(&name));
            self.lose(place, setting, &format!("left out: {advice}"));
        }
    }

    fn element(&mut self, element: Element<'_>) -> Result<(), Fault> {
        let read = match tag(element) {
            _ if self.broken.contains(&element.range().start) => return Ok(()),
            "cluster_property_set" => Self::properties,
            "rsc_defaults" => Self::resource_defaults,
            "node" => Self::node,
            "rsc_location" => Self::location,
            "rsc_colocation" => Self::colocation,
            "rsc_order" => Self::order,
            resource if RESOURCES.contains(&resource) => Self::resource,
            _ => Self::container,
        };
        let result = read(self, element).map(Some);
        self.tolerate(element, result).map(drop)
    }

    fn container(&mut self, element: Element<'_>) -> Result<(), Fault> {
        if element.has_tag_name("cib") {
            let part = |name| element.attribute(name).unwrap_or("0");
            let version = format!("{}.{}.{}", part("admin_epoch"), part("epoch"), part("num_updates"));
            let invalid = |_| fault(element, format!("{version:?} is not a version"));
            self.imported.cib.version = version.parse().map_err(invalid)?;
        }
        for name in children(element).unwrap_or_default() {
            element
                .children()
                .filter(|child| child.has_tag_name(*name))
                .try_for_each(|child| self.element(child))?;
        }
        Ok(())
    }

    fn properties(&mut self, set: Element<'_>) -> Result<(), Fault> {
        let mut settings = Settings::of(set);
        let policies = [NoQuorumPolicy::Stop, NoQuorumPolicy::Freeze, NoQuorumPolicy::Ignore];
        let policy = self.take(&mut settings, "no_quorum_policy", |text| {
            policies.into_iter().find(|policy| policy.name() == text)
        })?;
        let multiplier = self.take(&mut settings, "lvsd_ping_multiplier", |text| text.parse().ok())?;
        let declared = &mut self.imported.cib.declaration;
        declared.policy = policy.unwrap_or(declared.policy);
        declared.multiplier = multiplier.unwrap_or(declared.multiplier);
        self.defaults.stickiness =
            self.take(&mut settings, "default_resource_stickiness", score)?.or(self.defaults.stickiness);

        // Strict mode refuses an asymmetric cluster: only `prefer` can express one, and `lvsd cib` does not change `prefer`.
        let is_lenient = self.is_lenient;
        let is_symmetric = settings.take("symmetric_cluster", |text| {
            let is_symmetric = is_true(text);
            (is_symmetric || is_lenient).then_some(is_symmetric)
        })?;
        self.is_asymmetric |= is_symmetric == Some(false);
        self.take(&mut settings, "is_managed_default", only("true"))?;
        self.finish(settings);
        Ok(())
    }

    fn node(&mut self, node: Element<'_>) -> Result<(), Fault> {
        let mut settings = Settings::of(node);
        let name = settings.require("uname", name)?;
        settings.take("type", |kind| ["normal", "member"].contains(&kind).then_some(()))?;
        let is_witness = settings.take("lvsd_role", only("witness"))?.is_some();

        // An exported witness is always in standby to keep resources off it, so its real state is in `lvsd_standby`.
        let standby = settings.take("standby", Some);
        let witness_standby = settings.take("lvsd_standby", Some);
        let standby = if is_witness { witness_standby? } else { standby? };
        if standby.is_some_and(is_true) {
            self.imported.cib.standby.insert(name.clone());
        }

        self.places.insert(name.clone(), node.range().start);
        let role = if is_witness { Role::Witness } else { Role::Director };
        self.imported.cib.declaration.nodes.push((name, role));
        self.finish(settings);
        Ok(())
    }
}
