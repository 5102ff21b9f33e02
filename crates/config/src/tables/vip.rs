//! `[[vip]]`: virtual addresses.

mod programs;
pub(crate) mod routed;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use failover::{MAX_VIPS, Role, Score, VipId};
use healthcheck::Check;
use ipnet::IpNet;
use toml::de::DeValue;

use super::director_monitor::{self, VipMonitor};
use super::monitor::MonitorContext;
use super::nat::{self, Snat};
use super::node::{ClusterContext, Node};
use crate::diagnostic::{Diagnostic, Place, Span};
use crate::reading::name::{Interface, Name};
use crate::reading::program::Program;
use crate::reading::section::{At, Schema, Section, Unique, check_all, collect_all, one_or_many, read};
use crate::reading::value::{self, MAX_DURATION, wrong_type};
use crate::report::{Fault, Reported, quoted};
use routed::{RoutedVip, routed_vip};

use programs::Programs;

pub use programs::{Verification, VipHook, VipProgram};
pub use routes::{VipRoute, VipRule, all_addresses};

const VIP: Schema = Schema {
    title: "[[vip]]",
    help: "write [[vip]], with its keys on the lines below",
    keys: &[
        "name",
        "addresses",
        "interface",
        "prefer",
        "stickiness",
        "preempt_delay",
        "migration_threshold",
        "failure_timeout",
        "monitor",
        "with",
        "snat",
        "on_acquire",
        "on_release",
        "on_fault",
        "on_stop",
        "routed",
        "withdraw_delay",
        "routes",
        "rules",
        "verify",
        "arp_probe",
        "redundancy_timeout",
    ],
};

/// The keys of `[[vip]]` that control placement, and so require a `[cluster]`.
const PLACEMENT_KEYS: [&str; 6] =
    ["prefer", "stickiness", "preempt_delay", "migration_threshold", "failure_timeout", "with"];

/// The keys that a VIP with `with` leaves to the VIP that it names.
const LEADER_KEYS: [&str; 4] = ["prefer", "stickiness", "preempt_delay", "monitor"];

const DEFAULT_MIGRATION_THRESHOLD: u32 = 3;
const DEFAULT_FAILURE_TIMEOUT: Duration = Duration::from_secs(600);

/// A failover VIP: virtual addresses that move together and are active on one director at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vip {
    /// The VIP's name, unique among failover and routed VIPs.
    pub name: Name,
    /// The VIP's addresses with their prefix lengths; never empty. No address appears twice in a file.
    pub addresses: Vec<IpNet>,
    /// The value in the file, which is the same on all nodes. It can be an alternative name, or [`auto`](Interface::is_auto).
    pub declared_interface: Interface,
    /// The kernel's name of the interface on this machine. Equals `declared_interface` until that is resolved.
    pub interface: Interface,
    /// Each director's preference score for owning the VIP; 0 if not listed. Empty without a cluster.
    pub prefer: BTreeMap<Name, Score>,
    /// The score bonus of the current owner, like Pacemaker's resource stickiness; at least 0.
    pub stickiness: Score,
    /// After this number of failures on a director, the VIP moves away from it; at least 1.
    pub migration_threshold: u32,
    /// The time after which the failures on a director are forgotten.
    pub failure_timeout: Duration,
    /// How long another director must have the higher score before the VIP leaves a working owner.
    pub preempt_delay: Duration,
    /// The checks by which each director finds out whether it should own the VIP. A witness only declares them.
    pub monitors: Vec<VipMonitor>,
    /// The VIP on whose owner this VIP always is. That VIP has no `with` itself.
    pub with: Option<Name>,
    /// Source NAT rules for traffic that the owner sends from an address of the VIP.
    pub snat: Vec<Snat>,
    /// The programs to run when this director has acquired the VIP. With `retry`, there is exactly one.
    pub on_acquire: Vec<VipProgram>,
    /// Whether `on_acquire` requests an assignment at a provider, and is repeated until it succeeds.
    pub retry: bool,
    pub verify: Option<Verification>,
    /// The programs to run when this director has released the VIP.
    pub on_release: Vec<VipProgram>,
    /// What to run when this director cannot own the VIP.
    pub on_fault: VipHook,
    /// What to run when the daemon stops.
    pub on_stop: VipHook,
    pub routes: Vec<VipRoute>,
    pub rules: Vec<VipRule>,
    /// Whether an answer by ARP or neighbour discovery means that another host has an address of the VIP.
    pub arp_probe: bool,
    /// How long absent nodes may leave the VIP without redundancy before the status has a problem.
    pub redundancy_timeout: Option<Duration>,
    /// The keys in the file that nodes below format level 5 refuse, whatever their values.
    pub new_keys: Vec<&'static str>,
}

impl Vip {
    /// Whether two versions of a VIP mean the same interface.
    #[must_use]
    pub fn selects_same_interface(&self, other: &Self) -> bool {
        let is_shared =
            |net: &IpNet| other.addresses.iter().any(|other_net| other_net.trunc() == net.trunc());
        self.declared_interface == other.declared_interface
            && (!self.declared_interface.is_auto() || self.addresses.iter().any(is_shared))
    }

    /// The VIP of an earlier file that this VIP continues: the one with its name, or else with one of its addresses.
    #[must_use]
    pub fn predecessor<'a>(&self, earlier: &'a [Self]) -> Option<&'a Self> {
        let is_own = |net: &IpNet| self.addresses.iter().any(|own| own.addr() == net.addr());
        let namesake = earlier.iter().find(|vip| vip.name == self.name);
        namesake.or_else(|| earlier.iter().find(|vip| vip.addresses.iter().any(is_own)))
    }

    /// Whether the faults and the results of monitors that a director has for `other` also hold for this VIP.
    #[must_use]
    pub fn makes_same_demands(&self, other: &Self) -> bool {
        self.name == other.name
            && self.addresses == other.addresses
            && self.declared_interface == other.declared_interface
            && self.monitors == other.monitors
    }

    /// Warns about monitors that would have to pass on directors where `on_release` has stopped their program.
    pub(crate) fn stopped_program_warning(&self) -> Option<Diagnostic> {
        self.on_release.iter().find_map(|release| self.warning_about_release(&release.program))
    }

    fn warning_about_release(&self, release: &Program) -> Option<Diagnostic> {
        let has_argument = |word: &str| release.arguments.iter().any(|argument| argument == word);
        if !has_argument("stop") || self.monitors.iter().any(|entry| entry.owner_only) {
            return None;
        }
        let may_watch_program = |entry: &&VipMonitor| match &entry.monitor.check {
            Check::Systemd(unit) => has_argument(unit) || !release.path.ends_with("systemctl"),
            Check::Link(_) | Check::Ping => false,
            _ => !entry.required,
        };
        let monitor = self.monitors.iter().find(may_watch_program)?.name();
        let what = format!(
            "`on_release` stops a program; if the monitor {monitor} watches that program, it fails on \
             every backup, and can never move the VIP"
        );
        let place = Place::Named(format!("vip {}", self.name));
        Some(Diagnostic::warning(place, what, "add owner_only = true to that monitor").into_advice())
    }

    /// Warns if `prefer` rules out all directors.
    pub(crate) fn warning(&self, nodes: &[Node]) -> Option<Diagnostic> {
        let mut directors = nodes.iter().filter(|node| node.role == Role::Director);
        let is_homeless = directors.all(|node| self.prefer.get(&node.name) == Some(&Score::NEG_INFINITY));
        let what = "`prefer` is \"never\" for every director, so none will own the VIP";
        is_homeless.then(|| Diagnostic::warning(Place::Named(format!("vip {}", self.name)), what, ""))
    }
}

/// Finds VIPs by their names and addresses.
pub(crate) struct VipIndex<'a> {
    by_name: BTreeMap<&'a str, Result<Vec<IpAddr>, Reported>>,
    addresses: Unique<IpAddr>,
    routed: BTreeSet<IpAddr>,
    /// For each address, the `with` of its VIP, or else the name of its VIP.
    leaders: BTreeMap<IpAddr, &'a str>,
}

impl<'a> VipIndex<'a> {
    fn add(&mut self, section: &Section<'a>, addresses: Result<Vec<IpAddr>, Reported>) {
        if let Some(name) = section.raw_text("name") {
            let leader = section.raw_text("with").unwrap_or(name);
            self.leaders.extend(addresses.iter().flatten().map(|address| (*address, leader)));
            self.by_name.entry(name).or_insert(addresses);
        }
    }

    /// Returns the addresses of the VIP called `name`.
    pub(crate) fn addresses_of(
        &self,
        section: &Section<'_>,
        name: At<&str>,
    ) -> Result<Vec<IpAddr>, Reported> {
        self.by_name.get(name.value).ok_or_else(|| self.unknown(section, name))?.clone()
    }

    /// Reports a reference to a VIP that the file does not have. Often it is an address instead of a name.
    fn unknown(&self, section: &Section<'_>, name: At<&str>) -> Reported {
        let Ok(address) = name.value.split('/').next().unwrap_or_default().parse::<IpAddr>() else {
            return section.unknown("vip", name, self.by_name.keys().copied());
        };
        let owner = self
            .by_name
            .iter()
            .find(|(_, addresses)| addresses.as_ref().is_ok_and(|addresses| addresses.contains(&address)));
        let help = match owner {
            Some((vip, _)) => format!("write vip = {}, which has this address", quoted(vip)),
            None => format!("add a [[vip]] for it, or write address = \"{address}\" if the system adds it"),
        };
        section.problems.add(name.span, "`vip` takes the name of a [[vip]], not an address", help)
    }

    /// Returns the span at which a VIP declares `address`, if any VIP does.
    pub(crate) fn span_of(&self, address: IpAddr) -> Option<Span> {
        self.addresses.get(&address)
    }

    /// Whether two addresses belong to VIPs that are always on the same director.
    pub(crate) fn are_together(&self, one: IpAddr, other: IpAddr) -> bool {
        self.leaders.get(&one).is_some_and(|leader| self.leaders.get(&other) == Some(leader))
    }

    /// Whether `address` belongs to a routed VIP.
    pub(crate) fn is_routed(&self, address: IpAddr) -> bool {
        self.routed.contains(&address)
    }
}

/// The failover and routed VIPs of the configuration file.
#[derive(Default)]
pub(crate) struct Vips {
    pub(crate) owned: Vec<Vip>,
    pub(crate) routed: Vec<RoutedVip>,
}

/// Reads every `[[vip]]`.
pub(crate) fn vips<'a>(
    root: &Section<'a>,
    cluster: &ClusterContext,
    monitors: &MonitorContext,
) -> (Result<Vips, Reported>, VipIndex<'a>) {
    let mut names = Unique::new();
    let mut ids = Unique::new();
    let mut index = VipIndex {
        by_name: BTreeMap::new(),
        addresses: Unique::new(),
        routed: BTreeSet::new(),
        leaders: BTreeMap::new(),
    };
    let mut vips = Vips::default();
    let sections = root.tables("vip", &VIP);
    let count_check = check_count(&sections, cluster);

    let tables_check = check_all(sections.iter().map(|section| {
        let name = names.name(section, "add name = \"web\"").and_then(|name| {
            check_id(section, &name, &mut ids, cluster)?;
            Ok(name)
        });
        let is_routed = match section.optional("routed", value::boolean) {
            Ok(routed) => routed.unwrap_or_default(),
            Err(reported) => {
                // The index still gets the name, so that services do not report the VIP as unknown.
                index.add(section, Err(reported));
                return Err(reported);
            }
        };
        if is_routed {
            let addresses = addresses(section, &mut index.addresses, cluster, routed::host_address);
            index.routed.extend(addresses.iter().flatten());
            index.add(section, addresses.clone());
            vips.routed.push(routed_vip(section, name, addresses)?);
        } else {
            let addresses = addresses(section, &mut index.addresses, cluster, value::network_address);
            let without_prefixes = addresses.as_ref().map(|nets| nets.iter().map(IpNet::addr).collect());
            index.add(section, without_prefixes.map_err(Reported::from));
            vips.owned.push(vip(section, name, addresses, cluster, monitors, &sections)?);
        }
        Ok(())
    }));

    let vips = check_all([count_check, tables_check]).map(|()| vips);
    (vips, index)
}

/// Reads the keys of a failover VIP, except for `name` and `addresses`.
fn vip(
    section: &Section<'_>,
    name: Result<Name, Reported>,
    addresses: Result<Vec<IpNet>, Reported>,
    cluster: &ClusterContext,
    monitor_context: &MonitorContext,
    all_vips: &[Section<'_>],
) -> Result<Vip, Reported> {
    if let Some(span) = section.key_span("withdraw_delay") {
        let what = "only a routed VIP has a route to withdraw";
        return Err(section.problems.add(span, what, "remove it, or add routed = true"));
    }
    let interface = section.required("interface", "add interface = \"eth0\"", interface);
    let snat = nat::snat(section, &addresses);
    let routes = routes::routes(section, &interface, addresses.as_deref().unwrap_or_default());
    let rules = routes::rules(section, &addresses);
    let arp_probe = section.optional("arp_probe", value::boolean);
    let redundancy_timeout = section.optional("redundancy_timeout", value::duration_or_never);
    let programs = programs::programs(section, cluster);
    check_placement_keys(section, cluster)?;
    let with = with(section, all_vips);
    let monitors =
        director_monitor::of_vip(section, addresses.as_deref().unwrap_or_default(), cluster, monitor_context);
    let prefer = prefer(section, cluster);
    let stickiness = section.optional("stickiness", stickiness);
    let migration_threshold = section.optional("migration_threshold", value::integer(1..=1000));
    let failure_timeout = section.optional("failure_timeout", value::duration_between("1s", MAX_DURATION));
    let preempt_delay = section.optional("preempt_delay", value::duration);

    let Programs { on_acquire, retry, verify, on_release, on_fault, on_stop } = programs?;
    Ok(Vip {
        name: name?,
        addresses: addresses?,
        declared_interface: interface.clone()?,
        interface: interface?,
        prefer: prefer?,
        stickiness: stickiness?.unwrap_or_default(),
        migration_threshold: migration_threshold?.unwrap_or(DEFAULT_MIGRATION_THRESHOLD),
        failure_timeout: failure_timeout?.unwrap_or(DEFAULT_FAILURE_TIMEOUT),
        preempt_delay: preempt_delay?.unwrap_or_default(),
        monitors: monitors?,
        with: with?,
        snat: snat?,
        on_acquire,
        retry,
        verify,
        on_release,
        on_fault,
        on_stop,
        routes: routes?,
        rules: rules?,
        arp_probe: arp_probe?.unwrap_or(true),
        redundancy_timeout: redundancy_timeout?.flatten(),
        new_keys: new_keys(section),
    })
}

/// Reads `interface`. A list is the usual attempt for directors whose interfaces have different names.
fn interface(value: &DeValue<'_>) -> Result<Interface, Fault> {
    if value.is_array() {
        let help = "if the names differ between directors, write \"auto\", or give the interfaces a common alternative name";
        return Err(Fault::new("a VIP can have only one interface", help));
    }
    value::interface(value)
}

fn new_keys(section: &Section<'_>) -> Vec<&'static str> {
    let mut keys = vec!["routes", "rules", "verify", "arp_probe", "redundancy_timeout"];
    keys.retain(|key| section.key_span(key).is_some());
    let on_acquire = section.get("on_acquire").map_or_default(one_or_many);
    if on_acquire.iter().any(|program| program.get_ref().get("retry").is_some()) {
        keys.push("retry");
    }
    keys
}

/// Reads `with`, which names one of `all_vips`.
fn with(section: &Section<'_>, all_vips: &[Section<'_>]) -> Result<Option<Name>, Reported> {
    let Some(At { value: name, span }) = section.optional_at("with", value::name)? else { return Ok(None) };
    let problems = section.problems;
    let Some(leader) = all_vips.iter().find(|vip| vip.raw_text("name") == Some(name.as_str())) else {
        let candidates = all_vips.iter().filter_map(|vip| vip.raw_text("name"));
        return Err(section.unknown("vip", At { value: name.as_str(), span }, candidates));
    };

    let own_name = section.raw_text("name");
    if own_name == Some(name.as_str()) {
        return Err(problems.add(
            span,
            "a VIP cannot be `with` itself",
            "name another VIP, or remove `with`",
        ));
    }
    if leader.get("routed").is_some_and(|routed| routed.get_ref().as_bool() == Some(true)) {
        let what = format!("{name} is routed, so it has no owner that another VIP could follow");
        return Err(problems.add(span, what, "name a VIP that is not routed, or remove `with`"));
    }
    if let Some(next) = leader.raw_text("with").filter(|next| *next != name.as_str()) {
        let help = if own_name == Some(next) {
            "remove `with` from one of the two".to_owned()
        } else {
            format!("write with = {}", quoted(next))
        };
        return Err(problems.add(span, format!("{name} already follows another VIP through `with`"), help));
    }

    let misplaced = LEADER_KEYS.iter().filter_map(|key| Some((key, section.key_span(key)?)));
    check_all(misplaced.map(|(key, span)| {
        let what = format!("this VIP stays with {name}, so it cannot have its own `{key}`");
        Err(problems.add(
            span,
            what,
            format!("remove it, or move it to the VIP {name}, where it applies to both"),
        ))
    }))?;
    Ok(Some(name))
}

/// Refuses more VIPs in a cluster than fit into a heartbeat.
fn check_count(vips: &[Section<'_>], cluster: &ClusterContext) -> Result<(), Reported> {
    match vips.get(MAX_VIPS) {
        Some(vip) if cluster.has_cluster()? => {
            let what = format!("a cluster can have at most {MAX_VIPS} VIPs, but this one has {}", vips.len());
            let help = "put addresses that move together into one VIP, or make two clusters";
            Err(vip.problems.add(vip.span, what, help))
        }
        _ => Ok(()),
    }
}

/// Refuses VIP names whose hashes collide, because heartbeats identify a VIP by the hash of its name.
fn check_id(
    section: &Section<'_>,
    name: &Name,
    ids: &mut Unique<VipId>,
    cluster: &ClusterContext,
) -> Result<(), Reported> {
    match ids.claim(VipId::of(name.as_str()), section.span) {
        Err(earlier) if cluster.has_cluster()? => {
            let what = format!(
                "the name {name} has the same hash as the name of another VIP, so directors could not \
                 tell them apart"
            );
            Err(section.problems.add_collision(section.span, earlier, what, "give one of them another name"))
        }
        _ => Ok(()),
    }
}

/// Reads the `addresses` list of a VIP, parsing each element with `reader`.
fn addresses<T: Copy + Into<IpNet>>(
    section: &Section<'_>,
    taken: &mut Unique<IpAddr>,
    cluster: &ClusterContext,
    reader: fn(&DeValue<'_>) -> Result<T, Fault>,
) -> Result<Vec<T>, Reported> {
    const HELP: &str = "add addresses = [\"192.0.2.1/24\"]";
    let problems = section.problems;
    let values = section.list("addresses", HELP)?;
    if values.is_empty() {
        return Err(problems.add(section.key_or_table_span("addresses"), "this VIP has no address", HELP));
    }
    collect_all(values.iter().map(|value| {
        let At { value, span } = read(problems, value, reader)?;
        let address = value.into().addr();
        cluster.check_vip_address(problems, At { value: address, span })?;
        taken.claim(address, span).map_err(|earlier| {
            let what = format!("{address} is already the address of a VIP");
            problems.add_collision(span, earlier, what, "remove one of them")
        })?;
        Ok(value)
    }))
}

/// Refuses the [`PLACEMENT_KEYS`] in a file without a cluster.
fn check_placement_keys(section: &Section<'_>, cluster: &ClusterContext) -> Result<(), Reported> {
    let spans = PLACEMENT_KEYS.iter().filter_map(|key| Some((key, section.key_span(key)?)));
    check_all(spans.map(|(key, span)| {
        if cluster.has_cluster()? {
            return Ok(());
        }
        let what = format!("`{key}` has no effect without a [cluster]");
        Err(section.problems.add(span, what, "remove it, or add [cluster]"))
    }))
}

fn prefer(section: &Section<'_>, cluster: &ClusterContext) -> Result<BTreeMap<Name, Score>, Reported> {
    let scores = section.entries("prefer", "write prefer = { lb1 = 200 }")?;
    collect_all(scores.map(|(name, value)| {
        if let Some(rest) = dotted_rest(value.get_ref()) {
            let help =
                format!("put the name in quotes, as in {}", quoted(&format!("{}.{rest}", name.get_ref())));
            return Err(section.problems.add(name.span().into(), "TOML splits this name at its dot", help));
        }
        let node = cluster.director(section.problems, name.get_ref(), name.span().into());
        let score = read(section.problems, value, score);
        Ok((node?, score?.value))
    }))
}

/// The parts of a dotted key after the first, which TOML has turned into nested tables.
fn dotted_rest(value: &DeValue<'_>) -> Option<String> {
    let (key, inner) = value.as_table()?.iter().next()?;
    let key = key.get_ref();
    Some(dotted_rest(inner.get_ref()).map_or_else(|| key.to_string(), |rest| format!("{key}.{rest}")))
}

fn score(value: &DeValue<'_>) -> Result<Score, Fault> {
    const HELP: &str = "use a number from -1000000 to 1000000 without quotes, \"always\" or \"never\"";
    let min = Score::NEG_INFINITY.get();
    let max = Score::INFINITY.get();
    match value {
        DeValue::Integer(integer) => match i32::from_str_radix(integer.as_str(), integer.radix()) {
            Ok(number) if (min..=max).contains(&number) => Ok(Score::new(number)),
            _ => Err(Fault::new("this number is out of range", HELP)),
        },
        DeValue::String(text) => match text.as_ref() {
            "always" => Ok(Score::INFINITY),
            "never" => Ok(Score::NEG_INFINITY),
            other => Err(Fault::new(format!("{} is not a valid choice", quoted(other)), HELP)),
        },
        other => Err(Fault::new(wrong_type("a score", other), HELP)),
    }
}

/// Reads `stickiness`. A negative score is refused, because the VIP would keep leaving every new owner.
fn stickiness(value: &DeValue<'_>) -> Result<Score, Fault> {
    const HELP: &str = "use 0 to fail back, or up to 1000000 or \"always\" to stay on the present owner";
    match score(value) {
        Ok(score) if score < Score::default() => Err(Fault::new(
            "with a negative stickiness, the VIP would leave each director as soon as it arrives",
            HELP,
        )),
        Ok(score) => Ok(score),
        Err(fault) => Err(Fault::new(fault.what, HELP)),
    }
}
