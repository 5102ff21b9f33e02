//! `[[pool]]`: realservers that several services can share.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipvs::{Thresholds, Weight};
use toml::de::DeValue;

use super::discovered::{Discovered, ListLine, Source};
use super::forwarding::Forwarding;
use crate::diagnostic::{Location, Span};
use crate::files::directory::Directory;
use crate::reading::name::Name;
use crate::reading::section::{At, Schema, Section, Unique, Value, collect_all, read};
use crate::reading::value::{self, wrong_type};
use crate::report::{Fault, Problems, Reported, quoted};
use crate::tables::monitor::{self, MonitorContext, MonitorSpec};
use crate::tables::vip::VipIndex;

const POOL: Schema = Schema {
    title: "[[pool]]",
    help: "write [[pool]], with its keys on the lines below",
    keys: &["name", "realservers"],
};

const REALSERVER: Schema = Schema {
    title: "a realserver",
    help: "write \"192.0.2.10\" or { address = \"192.0.2.10\", weight = 2 }",
    keys: &[
        "name",
        "address",
        "port",
        "weight",
        "forward",
        "tunnel",
        "upper_threshold",
        "lower_threshold",
        "monitor",
        "file",
    ],
};

const FALLBACK: Schema = Schema {
    title: "fallback",
    help: "write fallback = \"192.0.2.30:8080\", or fallback = { address = \"192.0.2.30\", forward = \"dr\" }",
    keys: &["address", "port", "forward", "tunnel"],
};

/// A realserver as written in the file. Unset values are inherited from the service.
#[derive(Clone, Debug)]
pub(crate) struct RealserverSpec {
    pub(crate) span: Span,
    pub(crate) name: Name,
    pub(crate) address: IpAddr,
    pub(crate) port: Option<At<u16>>,
    pub(crate) weight: Weight,
    pub(crate) priority: u16,
    pub(crate) thresholds: Thresholds,
    pub(crate) forwarding: Forwarding,
    pub(crate) monitors: Option<Vec<MonitorSpec>>,
    /// Whether the realserver was discovered in DNS or in a file.
    pub(crate) is_discovered: bool,
    listed: Option<Listed>,
}

/// Where a `file` lists a realserver.
#[derive(Clone, Debug)]
struct Listed {
    at: Location,
    has_port: bool,
}

/// The realservers of a pool or a service.
#[derive(Clone, Debug)]
pub(crate) struct RealserverList {
    /// The realservers that were read without errors.
    pub(crate) valid: Vec<RealserverSpec>,
    /// `Err` if any realserver of the list is invalid.
    pub(crate) complete: Result<(), Reported>,
    /// Whether the list names a DNS name or file, so that its realservers can change at run time.
    pub(crate) is_discovered: bool,
}

/// The pools of the file by their names.
pub(crate) struct Pools<'a>(BTreeMap<&'a str, Result<RealserverList, Reported>>);

impl Pools<'_> {
    pub(crate) fn get(&self, section: &Section<'_>, name: At<&str>) -> Result<&RealserverList, Reported> {
        match self.0.get(name.value) {
            Some(pool) => Ok(pool.as_ref()?),
            None => Err(section.unknown("pool", name, self.0.keys().copied())),
        }
    }
}

/// State shared while reading the realserver lists of all pools and services.
pub(crate) struct RealserverReader<'a> {
    pub(crate) vips: &'a VipIndex<'a>,
    pub(crate) monitors: &'a MonitorContext,
    pub(crate) sources: &'a Sources<'a>,
}

/// Reads every `[[pool]]`.
pub(crate) fn pools<'a>(root: &Section<'a>, reader: &RealserverReader<'_>) -> Pools<'a> {
    let mut names = Unique::new();
    let mut pools = BTreeMap::new();
    for section in root.tables("pool", &POOL) {
        // Reports an invalid name. Services refer to the pool by its raw name.
        let _ = names.name(&section, "add name = \"apache\"");
        let realservers = realservers(&section, reader);
        if let Some(name) = section.raw_text("name") {
            pools.entry(name).or_insert(realservers);
        }
    }
    Pools(pools)
}

/// Reads `realservers` of a pool or a service.
pub(crate) fn realservers(
    section: &Section<'_>,
    reader: &RealserverReader<'_>,
) -> Result<RealserverList, Reported> {
    let problems = section.problems;
    let values = section.list("realservers", "add realservers = [\"192.0.2.10\"]")?;
    if values.is_empty() {
        let span = section.get("realservers").map_or(section.span, |value| value.span().into());
        let help = "add at least one; weight = 0 keeps new connections away from it";
        return Err(problems.add(span, "this list has no realservers, so clients would be refused", help));
    }

    let mut complete = Ok(());
    let mut valid = Vec::with_capacity(values.len());
    for value in values {
        let specs = specs(section, value, reader).and_then(|specs| {
            collect_all::<_, Vec<_>>(specs.into_iter().map(|spec| spec.check_address(reader.vips, problems)))
        });
        match specs {
            Ok(specs) => valid.extend(specs),
            Err(reported) => complete = Err(reported),
        }
    }

    let mut names = Unique::with_capacity(valid.len());
    for realserver in &valid {
        let name = realserver.name.as_str();
        if let Err(earlier) = names.claim(name, realserver.span) {
            let what = realserver.located(format!("there is already a realserver called {}", quoted(name)));
            let help = "remove one, or give it another name";
            complete = Err(problems.add_collision(realserver.span, earlier, what, help));
        }
    }
    let is_discovered = values.iter().any(|value| reader.sources.named_by(value.get_ref()).is_some());
    Ok(RealserverList { valid, complete, is_discovered })
}

/// Reads `fallback` of a service.
pub(crate) fn fallback(
    section: &Section<'_>,
    vips: &VipIndex<'_>,
) -> Result<Option<RealserverSpec>, Reported> {
    let Some(value) = section.get("fallback") else {
        return Ok(None);
    };
    let problems = section.problems;
    let spec = match value.get_ref() {
        DeValue::String(text) if value::host(text).is_some() => {
            let help = "write its address, because a fallback must not depend on DNS";
            return Err(problems.add(value.span().into(), "a fallback needs an address", help));
        }
        DeValue::String(_) => RealserverSpec::from_text(value, problems)?,
        DeValue::Table(table) => {
            let section = section.child(&FALLBACK, value.span().into(), table);
            let address = section.required("address", "add address = \"192.0.2.30\"", value::address);
            let port = section.optional_at("port", value::port_or_zero);
            let forwarding = Forwarding::read(&section);
            let address = address?;
            let port = port?;
            let name = Name::of_realserver(&address.to_string(), address, port.map(|at| at.value));
            let spec = RealserverSpec::new(section.span, name, address, port);
            RealserverSpec { forwarding: forwarding?, ..spec }
        }
        other => return Err(wrong_realserver(other, value.span().into(), &FALLBACK, problems)),
    };
    spec.check_address(vips, problems).map(Some)
}

fn wrong_realserver(value: &DeValue<'_>, span: Span, schema: &Schema, problems: &Problems) -> Reported {
    problems.add(span, wrong_type("an address or a table", value), schema.help)
}

/// Expands the DNS names and files in `realservers` to the realservers discovered so far.
pub(crate) struct Sources<'c> {
    directory: Directory<'c>,
    discovered: &'c Discovered,
    /// The discovery sources that the configuration refers to, with their realservers.
    used: RefCell<Discovered>,
}

impl<'c> Sources<'c> {
    pub(crate) fn new(directory: Directory<'c>, discovered: &'c Discovered) -> Self {
        Self { directory, discovered, used: RefCell::default() }
    }

    pub(crate) fn into_used(self) -> Discovered {
        self.used.into_inner()
    }

    /// The DNS name or file that an element of `realservers` names; `None` for a literal address.
    fn named_by(&self, value: &DeValue<'_>) -> Option<Source> {
        let key = |key: &str| value.as_table()?.get(key)?.get_ref().as_str();
        if let Some(file) = key("file") {
            return Some(Source::File(self.directory.path(file)));
        }
        let (name, _) = value::host(value.as_str().or_else(|| key("address"))?)?;
        Some(Source::of_name(name))
    }

    /// The number of realservers that an element of `realservers` stands for; 1 while they are unknown.
    pub(crate) fn count(&self, value: &DeValue<'_>) -> usize {
        if self.discovered.is_empty() {
            return 1;
        }
        self.named_by(value)
            .and_then(|source| self.discovered.get(&source))
            .map_or(1, |servers| servers.len().max(1))
    }

    /// The realservers of a discovery source. The configured `port` overrides the port of an SRV record, but not a port listed in a file.
    fn specs(&self, source: Source, port: Option<u16>, span: Span) -> Vec<RealserverSpec> {
        let servers = self.discovered.get(&source).cloned().unwrap_or_default();
        let preferences = servers.iter().filter_map(|server| server.preference);
        let best_priority = preferences.map(|preference| preference.priority).min().unwrap_or(0);
        let file: Option<Arc<str>> = source.file().map(|path| path.to_string_lossy().into());

        let mut specs = Vec::with_capacity(servers.len());
        for server in &servers {
            let is_srv = server.preference.is_some();
            let port = if is_srv { port.or(server.port) } else { server.port.or(port) };
            let name = Name::of_realserver(&server.address.to_string(), server.address, port);
            let mut spec =
                RealserverSpec::new(span, name, server.address, port.map(|value| At { value, span }));
            spec.is_discovered = true;
            if let Some(preference) = server.preference {
                // SRV weight 0 means the smallest share and is usual when all targets are equal; in IPVS it would quiesce the realserver.
                spec.weight = Weight::new(preference.weight.max(1).into()).unwrap_or(Weight::ONE);
                // Shift the best SRV priority to 0, so that these targets serve together with the other realservers of the list.
                spec.priority = preference.priority - best_priority;
            }
            if let Some(file) = &file {
                let ListLine(line) = server.line;
                let at = Location { file: Arc::clone(file), line };
                spec.listed = Some(Listed { at, has_port: server.port.is_some() });
            }
            specs.push(spec);
        }

        self.used.borrow_mut().insert(source, servers);
        specs
    }
}

/// Reads a realserver, or all those of a host name or a file.
fn specs(
    section: &Section<'_>,
    value: &Value<'_>,
    reader: &RealserverReader<'_>,
) -> Result<Vec<RealserverSpec>, Reported> {
    let span = value.span().into();
    let problems = section.problems;
    match value.get_ref() {
        DeValue::String(text) => match value::host(text) {
            Some((name, port)) => Ok(reader.sources.specs(Source::of_name(name), port, span)),
            None => Ok(vec![RealserverSpec::from_text(value, problems)?]),
        },
        DeValue::Table(table) => specs_from_table(&section.child(&REALSERVER, span, table), reader),
        other => Err(wrong_realserver(other, span, &REALSERVER, problems)),
    }
}

impl RealserverSpec {
    fn new(span: Span, name: Name, address: IpAddr, port: Option<At<u16>>) -> Self {
        Self {
            span,
            name,
            address,
            port,
            weight: Weight::ONE,
            priority: 0,
            thresholds: Thresholds::NONE,
            forwarding: Forwarding::default(),
            monitors: None,
            is_discovered: false,
            listed: None,
        }
    }

    /// Begins a message with the line that lists this realserver, if it is from a `file`.
    pub(crate) fn located(&self, what: String) -> String {
        match &self.listed {
            Some(listed) => format!("{}: {what}", listed.at),
            None => what,
        }
    }

    /// Whether the port is from a line of a `file`, and not from the key `port` beside it.
    pub(crate) fn has_listed_port(&self) -> bool {
        self.listed.as_ref().is_some_and(|listed| listed.has_port)
    }

    /// Reads an address with or without port.
    fn from_text(value: &Value<'_>, problems: &Problems) -> Result<Self, Reported> {
        let text = value.get_ref().as_str().unwrap_or_default();
        let At { value: (address, port), span } = read(problems, value, |_| value::endpoint(text))?;
        let name = Name::of_realserver(text, address, port);
        Ok(Self::new(span, name, address, port.map(|value| At { value, span })))
    }

    fn check_address(self, vips: &VipIndex<'_>, problems: &Problems) -> Result<Self, Reported> {
        if let Some(vip) = vips.span_of(self.address) {
            // Packets forwarded to a VIP would loop back to the director.
            let what = self.located(format!("{} is the address of a VIP", self.address));
            return Err(problems.add_collision(self.span, vip, what, "use the realserver's own address"));
        }
        match value::unicast(self.address) {
            Ok(_) => Ok(self),
            Err(fault) => Err(problems.add(self.span, self.located(fault.what), fault.help)),
        }
    }
}

fn specs_from_table(
    section: &Section<'_>,
    reader: &RealserverReader<'_>,
) -> Result<Vec<RealserverSpec>, Reported> {
    let name = section.optional_at("name", value::name);
    let address = address(section);
    let port = section.optional_at("port", value::port_or_zero);
    let weight = section.optional("weight", value::integer(0..=Weight::MAX.get()));
    let thresholds = thresholds(section);
    let forwarding = Forwarding::read(section);
    let monitors = monitor::monitors(section, reader.monitors);

    let name = name?;
    let address = address?;
    let port = port?;
    if let Some(name) = &name {
        section.warn_of_hyphen(name);
    }
    let weight = weight?.and_then(|weight| Weight::new(weight).ok());
    let thresholds = thresholds?;
    let forwarding = forwarding?;
    let monitors = monitors?;

    let specs = match (address, name) {
        (Address::Ip(address), name) => {
            let default = || Name::of_realserver(&address.to_string(), address, port.map(|at| at.value));
            let name = name.map_or_else(default, |at| at.value);
            vec![RealserverSpec::new(section.span, name, address, port)]
        }
        (Address::Source(_), Some(name)) => {
            let what = "this entry can give several realservers, so it cannot have a `name`";
            return Err(section.problems.add(name.span, what, "remove `name`, or use an address"));
        }
        (Address::Source(source), None) => {
            reader.sources.specs(source, port.map(|at| at.value), section.span)
        }
    };
    let complete = |spec: RealserverSpec| RealserverSpec {
        weight: weight.unwrap_or(spec.weight),
        thresholds,
        forwarding,
        monitors: monitors.clone(),
        ..spec
    };
    Ok(specs.into_iter().map(complete).collect())
}

enum Address {
    Ip(IpAddr),
    Source(Source),
}

/// Reads `address` or `file` of a realserver.
fn address(section: &Section<'_>) -> Result<Address, Reported> {
    const HELP: &str = "write \"192.0.2.10\", \"2001:db8::10\" or a host name";
    section.exclusive("address", "file")?;
    let file = |value| value::text(value, "write the path of a file that has an address in each line");
    if let Some(file) = section.optional("file", file)? {
        return Ok(Address::Source(Source::File(section.directory.path(file))));
    }
    let address = |value: &DeValue<'_>| match value.as_str().and_then(value::host) {
        Some((name, None)) => Ok(Address::Source(Source::of_name(name))),
        Some((name, Some(port))) => Err(Fault::new(
            "this is a host name with a port",
            format!("write address = \"{name}\", port = {port}"),
        )),
        _ => value::parse_address_or(value::text(value, HELP)?, HELP).map(Address::Ip),
    };
    section.required("address", "add address = \"192.0.2.10\"", address)
}

fn thresholds(section: &Section<'_>) -> Result<Thresholds, Reported> {
    let threshold = |key| section.optional_at(key, value::integer(0..=Thresholds::MAX));
    let upper = threshold("upper_threshold");
    let lower = threshold("lower_threshold");
    let upper = upper?;
    let lower = lower?;
    let number = |threshold: Option<At<u32>>| threshold.map_or(0, |at| at.value);
    Thresholds::new(number(upper), number(lower)).map_err(|invalid| {
        let span = lower.map_or(section.span, |at| at.span);
        section.problems.add(span, invalid.to_string(), "set upper_threshold to more than lower_threshold")
    })
}
