//! `[[alert]]`: who is notified of failures. `[downtime]`: where outages are logged.
//!
//! An `Alert` combines the events to report (`Occasion`), exactly one delivery method (`Action`: a program, a webhook or mail), and mon's
//! rules for delaying and repeating notifications (`After`, `Compare`, `Period`). The submodules `mail` and `webhook` read the keys of
//! their delivery methods, and warn about credentials that would be sent without TLS.
//!
//! This module only validates the settings. The daemon's `alert` module delivers the notifications.

pub(crate) mod event_kind;
mod mail;
pub(crate) mod period;
#[cfg(test)]
mod tests;
mod url;
mod webhook;

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use strum::{IntoStaticStr, VariantArray};
use toml::de::DeValue;

use super::service::VirtualService;
use crate::reading::name::Name;
use crate::reading::program::{Program, program};
use crate::reading::section::{Schema, Section, collect_all, read};
use crate::reading::value::{self, wrong_type};
use crate::report::{Fault, Reported, quoted};
use event_kind::Kind;
use period::Period;

pub use mail::Mail;
pub use webhook::{Webhook, WebhookFormat};

const ALERT: Schema = Schema {
    title: "[[alert]]",
    help: "write [[alert]], with its keys on the lines below",
    keys: &[
        "on",
        "run",
        "args",
        "append_every",
        "user",
        "webhook",
        "format",
        "routing_key",
        "headers",
        "mail",
        "from",
        "smtp",
        "password_file",
        "services",
        "after",
        "every",
        "compare",
        "limit",
        "period",
        "up_after",
        "always_up",
    ],
};

const AFTER: Schema = Schema {
    title: "after",
    help: "write after = 3 for failed checks in a row, after = \"30s\" for the length of an outage, \
           or after = { count = 3, within = \"10m\" }",
    keys: &["count", "within"],
};

const DOWNTIME: Schema = Schema {
    title: "[downtime]",
    help: "write [downtime], with its keys on the lines below",
    keys: &["log"],
};

/// Keys that are valid for only one delivery method, each with the key that selects the method.
const DETAILS: [(&str, &str); 9] = [
    ("args", "run"),
    ("append_every", "run"),
    ("user", "run"),
    ("from", "mail"),
    ("smtp", "mail"),
    ("password_file", "mail"),
    ("format", "webhook"),
    ("routing_key", "webhook"),
    ("headers", "webhook"),
];

/// The events that an alert reports by default, unless it is only for some services.
const DEFAULT_EVENTS: [Kind; 18] = [
    Kind::Refused,
    Kind::DriftRepaired,
    Kind::KernelError,
    Kind::KernelRecovered,
    Kind::StateError,
    Kind::NodeUp,
    Kind::NodeDead,
    Kind::QuorumGained,
    Kind::QuorumLost,
    Kind::VipMoved,
    Kind::LeaseExpired,
    Kind::VipFault,
    Kind::VipConflict,
    Kind::VipProgramFailed,
    Kind::LookupFailed,
    Kind::CibRejected,
    Kind::ClusterError,
    Kind::RulesError,
];

/// Further default events in a file whose VIPs have monitors.
const MONITOR_EVENTS: [Kind; 2] = [Kind::VipMonitorFailed, Kind::VipMonitorPassed];

/// An `[[alert]]` table: who is notified of which events, and when.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Alert {
    pub on: BTreeSet<Occasion>,
    pub action: Action,
    /// The services that the alert covers; `None` means all services.
    pub services: Option<BTreeSet<Name>>,
    /// How long or how often a check must fail before the alert is sent.
    pub after: After,
    /// The interval at which the notification of an unchanged failure is repeated; `None` means never.
    pub every: Option<Duration>,
    /// How to tell a new failure from a repetition of the last reported failure.
    pub compare: Compare,
    /// The maximum number of messages for one outage.
    pub limit: Option<NonZeroU32>,
    /// The local times at which the alert is sent.
    pub period: Period,
    /// The minimum length of an outage whose end is reported.
    pub up_after: Duration,
    /// Whether the end of an outage is reported although the outage was not.
    pub always_up: bool,
    /// Whether an alert program is passed mon's option `-l` with the value of [`Alert::every`].
    pub append_every: bool,
}

/// The event that an alert reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Occasion {
    /// A realserver of the service fails.
    Down,
    /// No realserver of the service fails any more.
    Up,
    /// The service has no working realserver. Only receivers with incidents get this, if `on` has `down`.
    ServiceDown,
    /// The end of `ServiceDown`.
    ServiceUp,
    /// lvsd starts to check the service.
    Startup,
    Event(Kind),
    /// A test notification from `lvsd alert test`, which is sent regardless of `on`.
    Test,
}

impl Occasion {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Up => "up",
            Self::ServiceDown => "service_down",
            Self::ServiceUp => "service_up",
            Self::Startup => "startup",
            Self::Test => "test",
            Self::Event(kind) => kind.into_str(),
        }
    }

    /// The values that an alert's `on` key accepts. Events about alerts are left out, since an alert would report itself.
    fn all() -> impl Iterator<Item = Self> {
        let events = Kind::VARIANTS
            .iter()
            .filter(|kind| !matches!(kind, Kind::AlertFailed | Kind::AlertRelayed))
            .copied();
        [Self::Down, Self::Up, Self::Startup].into_iter().chain(events.map(Self::Event))
    }
}

/// How an alert is sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Runs a program with the arguments and the environment of mon's alerts. The configured `args` come last.
    Program(Program),
    /// Posts the alert to a URL as JSON.
    Webhook(Webhook),
    Mail(Mail),
}

impl Action {
    /// Whether the recipient opens an incident for a problem, and resolves the incident at the end.
    #[must_use]
    pub const fn has_incidents(&self) -> bool {
        self.needs_repetition()
            || matches!(self, Self::Webhook(Webhook { format: WebhookFormat::PagerDuty { .. }, .. }))
    }

    /// Whether the recipient resolves an incident by itself unless the alert is sent again, as Alertmanager does.
    #[must_use]
    pub const fn needs_repetition(&self) -> bool {
        matches!(self, Self::Webhook(Webhook { format: WebhookFormat::Alertmanager, .. }))
    }
}

/// The threshold that a failure must reach before an alert is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum After {
    /// Alert after this number of failed checks in a row.
    Failures(u32),
    /// Alert after an outage of this length.
    Time(Duration),
    /// Alert after this number of failed checks within this time.
    FailuresWithin(u32, Duration),
}

impl After {
    /// The maximum number of failed checks in [`After::FailuresWithin`].
    pub const MOST: u32 = 100;
}

impl Default for After {
    fn default() -> Self {
        Self::Failures(1)
    }
}

/// What an alert compares to decide whether a service's failure has changed since the last message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub enum Compare {
    /// The names of the failing realservers.
    #[default]
    Summary,
    /// The names and the errors of the failing realservers.
    Detail,
    /// All failures count as equal, so that only [`Alert::every`] limits the messages, even across outages.
    Nothing,
}

/// Reads every `[[alert]]`. `services` is `None` if a `[[service]]` is invalid; references to services are then not checked.
pub(crate) fn alerts(
    root: &Section<'_>,
    services: Option<&[VirtualService]>,
    has_vip_monitors: bool,
) -> Result<Vec<Alert>, Reported> {
    let sections = root.tables("alert", &ALERT);
    collect_all(sections.iter().map(|section| alert(section, services, has_vip_monitors)))
}

fn alert(
    section: &Section<'_>,
    services: Option<&[VirtualService]>,
    has_vip_monitors: bool,
) -> Result<Alert, Reported> {
    let on = occasions(section, has_vip_monitors);
    let action = action(section);
    let services = service_names(section, services);
    let after = after(section);
    let every = section.optional("every", interval);
    let compare = section.optional_at("compare", value::variant::<Compare>);
    let limit = section.optional("limit", value::integer(1..=u32::MAX));
    let period = section.optional("period", period);
    let up_after = section.optional("up_after", value::duration);
    let always_up = section.optional("always_up", value::boolean);
    let append_every = section.optional("append_every", value::boolean);

    let on = on?;
    let every = every?;
    let compare = compare?;
    if let Some(at) = compare
        && at.value == Compare::Nothing
        && every.is_none()
    {
        let what = "with compare = \"nothing\" and without `every`, the alert would be sent only once";
        return Err(section.problems.add(at.span, what, "add every = \"10m\""));
    }
    Ok(Alert {
        on,
        action: action?,
        services: services?,
        after: after?,
        every,
        compare: compare.map_or_default(|at| at.value),
        limit: limit?.and_then(NonZeroU32::new),
        period: period?.unwrap_or_default(),
        up_after: up_after?.unwrap_or_default(),
        always_up: always_up?.unwrap_or_default(),
        append_every: append_every?.unwrap_or(true),
    })
}

fn occasions(section: &Section<'_>, has_vip_monitors: bool) -> Result<BTreeSet<Occasion>, Reported> {
    const HELP: &str = "write on = [\"down\", \"up\"]";
    let occasion = |value: &DeValue<'_>| {
        let text = value::text(value, HELP)?;
        Occasion::all().find(|occasion| occasion.name() == text).ok_or_else(|| {
            let help = "use `down`, `up`, `startup` or the kind of an event, such as `vip_moved`";
            let help = section.problems.help_for_unknown(text, Occasion::all().map(Occasion::name), help);
            Fault::new(format!("{} is not a valid choice", quoted(text)), help)
        })
    };
    match section.each("on", HELP, occasion)? {
        None => Ok(default_occasions(section, has_vip_monitors)),
        Some(occasions) if occasions.is_empty() => Err(section.problems.add(
            section.key_or_table_span("on"),
            "`on` is empty, so this alert would never be sent",
            HELP,
        )),
        Some(occasions) => Ok(occasions.into_iter().collect()),
    }
}

fn default_occasions(section: &Section<'_>, has_vip_monitors: bool) -> BTreeSet<Occasion> {
    let mut occasions = BTreeSet::from([Occasion::Down, Occasion::Up]);
    if section.get("services").is_none() {
        occasions.extend(DEFAULT_EVENTS.map(Occasion::Event));
        if has_vip_monitors {
            occasions.extend(MONITOR_EVENTS.map(Occasion::Event));
        }
    }
    occasions
}

fn action(section: &Section<'_>) -> Result<Action, Reported> {
    const ACTIONS: [&str; 3] = ["run", "webhook", "mail"];
    let problems = section.problems;
    let mut methods = ACTIONS.into_iter().filter_map(|key| Some((section.key_span(key)?, key)));
    let Some((span, method)) = methods.next() else {
        let help = "add mail = \"oncall@example.com\", run = \"alert.d/page-oncall\", \
                    or webhook = \"https://alerts.example.com/lvsd\"";
        return Err(section.missing_one_of(&ACTIONS, "[[alert]] has no recipient", help));
    };
    if let Some((other_span, other)) = methods.next() {
        let what = format!("`{method}` and `{other}` cannot be used together");
        let help = "keep one, and write another [[alert]] for the other";
        return Err(problems.add_collision(span.max(other_span), span.min(other_span), what, help));
    }

    let details_check = check_details(section, method);
    let action = match method {
        "run" => {
            let sandbox = true;
            program(section, sandbox).map(Action::Program)
        }
        "webhook" => webhook::webhook(section).map(Action::Webhook),
        _ => mail::mail(section).map(Action::Mail),
    };
    details_check?;
    action
}

/// Reports the keys that belong to another delivery method than `method`.
fn check_details(section: &Section<'_>, method: &str) -> Result<(), Reported> {
    let mut outcome = Ok(());
    for (key, owner) in DETAILS {
        if owner != method
            && let Some(span) = section.key_span(key)
        {
            let what = format!("`{key}` works only with `{owner}`");
            outcome = Err(section.problems.add(span, what, format!("remove `{key}`")));
        }
    }
    outcome
}

/// Reads the `services` key. Returns `None` if the key is absent, which means that the alert is for all services.
fn service_names(
    section: &Section<'_>,
    services: Option<&[VirtualService]>,
) -> Result<Option<BTreeSet<Name>>, Reported> {
    const HELP: &str = "write services = [\"http\"], or remove the key to cover all services";
    let names = section.each("services", HELP, |value| {
        let name = value::name(value)?;
        // `services` is `None` if the `[[service]]` tables have errors, so the name cannot be checked.
        let Some(services) = services else {
            return Ok(name);
        };
        if services.iter().any(|service| service.name == name) {
            return Ok(name);
        }
        let candidates = services.iter().map(|service| service.name.as_str());
        let help = "use the name of a [[service]] in this file";
        let help = section.problems.help_for_unknown(name.as_str(), candidates, help);
        Err(Fault::new(format!("there is no [[service]] called {}", quoted(name.as_str())), help))
    })?;
    if names.as_ref().is_some_and(Vec::is_empty) {
        let span = section.key_or_table_span("services");
        return Err(section.problems.add(
            span,
            "`services` is empty, so this alert would never be sent",
            HELP,
        ));
    }
    Ok(names.map(|names| names.into_iter().collect()))
}

fn after(section: &Section<'_>) -> Result<After, Reported> {
    let Some(value) = section.get("after") else {
        return Ok(After::default());
    };
    let Some(table) = section.open_if_table(&AFTER, value) else {
        return Ok(read(section.problems, value, simple_after)?.value);
    };
    let count = table.required("count", "add count = 3", value::integer(1..=After::MOST));
    let within = table.required("within", "add within = \"10m\"", interval);
    Ok(After::FailuresWithin(count?, within?))
}

fn simple_after(value: &DeValue<'_>) -> Result<After, Fault> {
    match value {
        DeValue::Integer(_) => value::integer(1..=u32::MAX)(value).map(After::Failures),
        DeValue::String(text) if text.parse::<u32>().is_ok() => Err(Fault::new(
            format!("{} is neither a number nor a duration", quoted(text)),
            format!("write after = {text} for a number of failed checks, or after = \"{text}s\" for seconds"),
        )),
        DeValue::String(_) => value::duration(value).map(After::Time),
        other => Err(Fault::new(wrong_type("a number or a duration", other), AFTER.help)),
    }
}

/// Reads a time of at least one second, the interval at which alerts are checked.
fn interval(value: &DeValue<'_>) -> Result<Duration, Fault> {
    match value::duration(value)? {
        time if time < Duration::from_secs(1) => {
            Err(Fault::new("this duration is shorter than a second", "use \"1s\" to \"31d\""))
        }
        time => Ok(time),
    }
}

fn period(value: &DeValue<'_>) -> Result<Period, Fault> {
    const HELP: &str =
        "use the syntax of mon, for example \"wd {Mon-Fri} hr {9am-5pm}\", or \"none\" for never";
    Period::parse(value::text(value, HELP)?).map_err(|error| Fault::new(error.to_string(), HELP))
}

/// Reads `[downtime]`.
pub(crate) fn downtime_log(root: &Section<'_>) -> Result<Option<PathBuf>, Reported> {
    const HELP: &str = "add log = \"/var/log/lvsd/downtime.log\"";
    let Some(section) = root.table("downtime", &DOWNTIME)? else {
        return Ok(None);
    };
    let absolute_path = |value| match value::text(value, HELP)? {
        text if text.starts_with('/') => Ok(PathBuf::from(text)),
        text => Err(Fault::new(
            format!("{} is not an absolute path", quoted(text)),
            "write the full path, beginning with /",
        )),
    };
    section.required("log", HELP, absolute_path).map(Some)
}
