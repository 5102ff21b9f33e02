//! How a service reacts to failures: `on_failure`, `expire_after`, `min_serving`, `slow_start` and `depends`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::slice;
use std::time::Duration;

use healthcheck::{Expiry, MinServing, Monitor, OnFailure, Policy};
use ipvs::{Protocol, Scheduler};
use toml::de::DeValue;

use crate::reading::name::Name;
use crate::reading::section::{At, Section, read};
use crate::reading::value::{self, wrong_type};
use crate::report::{Fault, Problems, Reported, quoted};

const ON_FAILURE: [(&str, OnFailure); 2] = [("remove", OnFailure::Remove), ("quiesce", OnFailure::Quiesce)];

/// Schedulers whose hash tables depend on the weights, so that each change of a weight moves clients.
pub(crate) const HASH_SCHEDULERS: [&str; 2] = ["mh", "sh"];

/// How long enough realservers must be up before the failed realservers that `min_serving` kept in service are removed.
const RELEASE_DELAY: Duration = Duration::from_secs(10);

/// How long the connections of a removed realserver are kept. A realserver that still accepts connections may recover in this time and
/// resume them.
const DEFAULT_EXPIRE_AFTER: Duration = Duration::from_secs(30);
/// How long the connections of a quiesced realserver are kept. In a graceful shutdown, a server refuses new connections but still finishes
/// established ones.
const DEFAULT_EXPIRE_QUIESCED_AFTER: Duration = Duration::from_secs(300);

const MIN_FIRST_CHECK_GRACE: Duration = Duration::from_secs(1);
const MAX_FIRST_CHECK_GRACE: Duration = Duration::from_secs(60);

/// Reads a service's failure policy, except for `depends` and `fallback`. The caller sets [`Policy::first_check_grace`] and
/// [`Policy::has_fallback`]. `is_routed` says whether the service is on a routed VIP.
pub(crate) fn policy(
    section: &Section<'_>,
    protocol: Result<Protocol, Reported>,
    scheduler: Result<&Scheduler, &Reported>,
    is_routed: bool,
) -> Result<Policy, Reported> {
    let on_failure = on_failure(section, protocol, is_routed);
    let expiry = expiry(section, protocol);
    let min_serving = section.optional("min_serving", min_serving);
    let slow_start = slow_start(section, scheduler);
    Ok(Policy {
        on_failure: on_failure?,
        expiry: expiry?,
        min_serving: min_serving?.unwrap_or_default(),
        slow_start: slow_start?,
        first_check_grace: MIN_FIRST_CHECK_GRACE,
        release_delay: RELEASE_DELAY,
        has_fallback: false,
    })
}

/// Returns the time after which the slowest of `monitors` has found a realserver down.
pub(crate) fn first_check_grace<'m>(monitors: impl Iterator<Item = &'m Monitor>) -> Duration {
    let time_to_fall = |monitor: &Monitor| {
        (monitor.pace.fast_interval + monitor.timeout).saturating_mul(monitor.pace.fall.get())
    };
    monitors.map(time_to_fall).max().unwrap_or_default().clamp(MIN_FIRST_CHECK_GRACE, MAX_FIRST_CHECK_GRACE)
}

fn on_failure(
    section: &Section<'_>,
    protocol: Result<Protocol, Reported>,
    is_routed: bool,
) -> Result<OnFailure, Reported> {
    let Some(at) = section.optional_at("on_failure", value::word(&ON_FAILURE))? else {
        // Routed services quiesce by default: removing a realserver would make `mh` also remap clients of the remaining realservers.
        let quiesces = is_routed && protocol? != Protocol::Udp;
        return Ok(if quiesces { OnFailure::Quiesce } else { OnFailure::default() });
    };
    if at.value == OnFailure::Quiesce && protocol? == Protocol::Udp {
        let what = "a UDP flow never ends by itself, so with \"quiesce\" it would keep going to a dead \
                    realserver";
        return Err(section.problems.add(at.span, what, "write on_failure = \"remove\", or omit the key"));
    }
    Ok(at.value)
}

fn expiry(section: &Section<'_>, protocol: Result<Protocol, Reported>) -> Result<Expiry, Reported> {
    // The outer `None` means that the key is absent, and the inner `None` means "never".
    let time = |key| section.optional(key, value::duration_or_never);
    let removed = time("expire_after");
    let quiesced = time("expire_quiesced_after");
    // UDP flows expire at once by default, because another realserver can take them over.
    let default = if protocol? == Protocol::Udp { Duration::ZERO } else { DEFAULT_EXPIRE_AFTER };
    Ok(Expiry {
        removed: removed?.unwrap_or(Some(default)),
        quiesced: quiesced?.unwrap_or(Some(DEFAULT_EXPIRE_QUIESCED_AFTER)),
    })
}

fn min_serving(value: &DeValue<'_>) -> Result<MinServing, Fault> {
    const HELP: &str = "write a number of realservers, such as min_serving = 2, or a share, such as min_serving = \
                        \"50%\"";
    let text = match value {
        DeValue::Integer(_) => return Ok(MinServing::Count(value::integer(0..=u32::MAX)(value)?)),
        DeValue::String(text) => text,
        other => return Err(Fault::new(wrong_type("a number or a percentage", other), HELP)),
    };
    let digits = text.strip_suffix('%').filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()));
    match digits.and_then(|digits| digits.parse().ok()) {
        Some(percent @ 0..=100) => Ok(MinServing::Percent(percent)),
        _ => Err(Fault::new(format!("{} is not a percentage", quoted(text)), HELP)),
    }
}

fn slow_start(
    section: &Section<'_>,
    scheduler: Result<&Scheduler, &Reported>,
) -> Result<Option<Duration>, Reported> {
    let Some(at) = section.optional_at("slow_start", value::duration_between("1s", "1d"))? else {
        return Ok(None);
    };
    let scheduler = scheduler?.as_str();
    if HASH_SCHEDULERS.contains(&scheduler) {
        let what =
            format!("{scheduler} hashes by weight, so each step of a slow start would move other clients");
        return Err(section.problems.add(at.span, what, "remove it, or use another scheduler"));
    }
    Ok(Some(at.value))
}

const DEPENDS_HELP: &str = "write depends = [\"http\", \"ping 192.0.2.1\"]";

/// A dependency of a service. While the dependency is down, alerts about the service are suppressed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dependency {
    Service(Name),
    /// An address that answers ICMP echo requests.
    Ping(IpAddr),
}

/// The dependencies between the services of the file.
pub(crate) struct Dependencies<'a> {
    /// The names of all services, including invalid ones.
    names: BTreeSet<&'a str>,
    /// The services on which a service depends.
    edges: BTreeMap<String, Vec<At<Name>>>,
}

/// A service on the path of the search for cycles.
struct Visit<'a> {
    service: &'a str,
    unvisited_dependencies: slice::Iter<'a, At<Name>>,
}

impl<'a> Dependencies<'a> {
    pub(crate) fn new(services: &[Section<'a>]) -> Self {
        let names = services.iter().filter_map(|section| section.raw_text("name"));
        Self { names: names.collect(), edges: BTreeMap::new() }
    }

    /// Reads `depends` of a service.
    pub(crate) fn read(&mut self, section: &Section<'_>) -> Result<Vec<Dependency>, Reported> {
        if section.get("depends").is_none() {
            return Ok(Vec::new());
        }
        let service_name = section.raw_text("name").unwrap_or_default();
        let element =
            |value| read(section.problems, value, |value| self.dependency(section, service_name, value));
        let dependencies: Vec<_> = section.list("depends", DEPENDS_HELP)?.iter().map(element).collect();
        let services = dependencies.iter().flatten().filter_map(|at| match &at.value {
            Dependency::Service(name) => Some(At { value: name.clone(), span: at.span }),
            Dependency::Ping(_) => None,
        });
        self.edges.insert(service_name.to_owned(), services.collect());
        dependencies.into_iter().map(|at| Ok(at?.value)).collect()
    }

    fn dependency(
        &self,
        section: &Section<'_>,
        service_name: &str,
        value: &DeValue<'_>,
    ) -> Result<Dependency, Fault> {
        let text = value::text(value, DEPENDS_HELP)?;
        if let Some(address) = text.strip_prefix("ping ") {
            return Ok(Dependency::Ping(value::parse_address(address)?));
        }
        if text == service_name {
            return Err(Fault::new("a service cannot depend on itself", "remove it"));
        }
        if let Some(name) = Name::new(text)
            && self.names.contains(text)
        {
            return Ok(Dependency::Service(name));
        }
        let help = section.problems.help_for_unknown(text, self.names.iter().copied(), DEPENDS_HELP);
        Err(Fault::new(format!("there is no [[service]] called {}", quoted(text)), help))
    }

    /// Reports services that depend on each other.
    pub(crate) fn check_cycles(&self, problems: &Problems) -> Result<(), Reported> {
        let mut outcome = Ok(());
        // Maps each visited service to the index that it has, or had, in the path of the depth-first search.
        let mut depths = BTreeMap::new();
        for start in self.edges.keys().map(String::as_str) {
            if depths.contains_key(start) {
                continue;
            }
            depths.insert(start, 0);
            let mut path = vec![self.visit(start)];

            while let Some(current) = path.last_mut() {
                let Some(dependency) = current.unvisited_dependencies.next() else {
                    path.pop();
                    continue;
                };
                let name = dependency.value.as_str();
                let Some(&depth) = depths.get(name) else {
                    depths.insert(name, path.len());
                    path.push(self.visit(name));
                    continue;
                };
                let is_on_path = path.get(depth).is_some_and(|visit| visit.service == name);
                if is_on_path {
                    let cycle = path.iter().skip(depth).map(|visit| visit.service).chain([name]);
                    let what = format!("these services depend on each other: {}", cycle_text(cycle));
                    outcome = Err(problems.add(dependency.span, what, "remove one of these dependencies"));
                }
            }
        }
        outcome
    }

    fn visit<'s>(&'s self, service: &'s str) -> Visit<'s> {
        let dependencies = self.edges.get(service).map_or_default(Vec::as_slice);
        Visit { service, unvisited_dependencies: dependencies.iter() }
    }
}

/// Formats a cycle, without its middle if it is long.
fn cycle_text<'a>(cycle: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<&str> = cycle.collect();
    match names.as_slice() {
        [first, second, .., before, last] if names.len() > 8 => {
            format!("{first} -> {second} -> ... -> {before} -> {last}")
        }
        names => names.join(" -> "),
    }
}
