//! The status as text, for `lvsd status` and for HTTP clients that accept only text.
//!
//! This file has the full layout, which pipes and HTTP get, and the explanations. `overview` is the short status for terminals, and `lists`
//! has its tables for single kinds of objects. `diagnosis` and `events` serve `lvsd doctor` and `lvsd events`.

mod cards;
pub mod diagnosis;
pub mod events;
pub mod lists;
mod objects;
pub mod overview;
mod table;
mod wrap;
mod writer;

use jiff::Timestamp;
use support::events::Event;
use support::format::{age, duration, instant, rate, short_age, short_digest};

use super::cluster::{Cluster, Node};
use super::delivery::{Deliveries, Delivery, Shown};
use super::explain::{Explanation, Subject};
use super::headline::Headline;
use super::wording::Level;
use super::{Finding, Realserver, RoutedVip, RoutedVipDirector, Service, Status, Vip, runbooks};

use cards::runbook_path;
use diagnosis::write_finding;
use events::EventRows;
use objects::Objects;
use writer::{Align, Cell, StyledWriter, widths};

pub use wrap::wrap;

/// The maximum number of events that `lvsd explain` shows.
const MAX_EVENTS: usize = 20;

/// The capabilities of the terminal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Style {
    pub colour: bool,
    /// The terminal width, in characters, at which table rows wrap.
    pub width: Option<usize>,
}

/// A column of a table: title, alignment, content.
type Column<T> = (&'static str, Align, fn(&T, Timestamp) -> Cell);

/// The columns of the realserver table in `lvsd status`.
const REALSERVER: [Column<Realserver>; 10] = [
    ("realserver", Align::Left, |realserver, _| Cell::new(&realserver.name)),
    ("address", Align::Left, |realserver, _| Cell::new(realserver.address.to_string())),
    ("forward", Align::Left, |realserver, _| Cell::new(realserver.forward.to_string())),
    ("state", Align::Left, |realserver, _| Cell::coloured(realserver.level(), realserver.state.into_str())),
    ("since", Align::Left, |realserver, now| Cell::new(age(now, realserver.since))),
    ("weight", Align::Right, |realserver, _| {
        Cell::new(format!("{}/{}", realserver.effective_weight, realserver.weight))
    }),
    ("active", Align::Right, |realserver, _| Cell::new(realserver.active_everywhere.to_string())),
    ("inactive", Align::Right, |realserver, _| Cell::new(realserver.inactive_everywhere.to_string())),
    ("check", Align::Left, |realserver, now| match &realserver.check {
        None => Cell::new("none"),
        Some(check) if check.is_timeout() => {
            Cell::new(format!("{} {}, {} ago", check.code, check.detail, age(now, check.at)))
        }
        Some(check) => {
            let took = duration(check.seconds);
            let age = age(now, check.at);
            Cell::new(format!("{} {} {took}, {age} ago", check.code, check.detail))
        }
    }),
    ("reason", Align::Left, |realserver, _| Cell::new(&realserver.reason)),
];

#[must_use]
pub fn render(status: &Status, now: Timestamp, style: Style) -> String {
    let mut writer = StyledWriter::new(style);
    writer.line(&summary(status, now));
    writer.paragraph(&[Cell::new(Headline::of(status, now).to_string())]);
    if let Some(refusal) = refusal(status) {
        writer.paragraph(&[refusal]);
    }

    if !status.problems.is_empty() {
        writer.title("problems");
        for problem in &status.problems {
            write_problem(&mut writer, problem, None, &since_text(problem.since, now));
            write_runbook(&mut writer, problem);
        }
    }
    for (node, problems) in status.problems_elsewhere() {
        writer.title(&format!("problems on {node}"));
        for problem in problems {
            write_problem(&mut writer, problem, None, &since_text(problem.since, now));
        }
    }
    if !status.findings.is_empty() {
        writer.title("findings");
        for finding in &status.findings {
            write_finding(&mut writer, finding);
        }
    }

    if let Some(cluster) = &status.cluster {
        writer.title("cluster");
        write_cluster(&mut writer, cluster, now);
    }
    let deliveries = Deliveries::new(status);
    if !status.vips.is_empty() {
        writer.title("vips");
        writer.table(&status.vips.iter().map(|vip| vip_row(&deliveries, vip, now)).collect::<Vec<_>>());
    }
    if !status.routed_vips.is_empty() {
        writer.title("routed vips");
        writer.table(&status.routed_vips.iter().map(|vip| routed_vip_row(vip, now)).collect::<Vec<_>>());
    }

    if !status.services.is_empty() {
        writer.title("services");
        let services: Vec<_> = status
            .services_by_state()
            .into_iter()
            .map(|service| ServiceRow {
                service,
                delivery: deliveries.of(service),
                shown: deliveries.shown(service),
            })
            .collect();
        write_services(&mut writer, &services, now);
        if let Some(age) = status.counters_age(now) {
            writer.line(&[Cell::new(""), Cell::new(format!("counters: {age}"))]);
        }
    }
    writer.text
}

/// Explains the state of a service, realserver, VIP or node. `events` are the recent events, newest first. Fails if the object does not
/// exist.
pub fn explain(
    status: &Status,
    object: &Subject,
    events: &[Event],
    now: Timestamp,
    style: Style,
) -> Result<String, String> {
    let explanation = status.explain(object, now).ok_or_else(|| status.missing(object) + "\n")?;
    Ok(render_explanation(status, explanation, object, events, now, style))
}

/// `events` are the recent events of all objects, newest first. With a width, texts wrap, and times and rows are short.
#[must_use]
pub fn render_explanation(
    status: &Status,
    explanation: Explanation<'_>,
    object: &Subject,
    events: &[Event],
    now: Timestamp,
    style: Style,
) -> String {
    let Explanation { level, label, since, reason, facts, problems, service, delivery, shown, .. } =
        explanation;
    let mut writer = StyledWriter::new(style);
    let mut title = vec![Cell::new(object.to_string()), Cell::coloured(level, label)];
    let is_terminal = style.width.is_some();
    let began = |at| if is_terminal { format!("for {}", short_age(now, at)) } else { since_text(at, now) };
    title.extend(since.map(began).map(Cell::new));
    writer.heading(&title);
    if !reason.is_empty() {
        writer.indented(1, reason);
    }
    let facts = facts.into_iter().map(|(name, value)| vec![Cell::new(""), Cell::new(name), Cell::new(value)]);
    writer.table_with_text(&facts.collect::<Vec<_>>());

    if !problems.is_empty() {
        writer.title("problems");
        for problem in problems {
            write_problem(&mut writer, problem, Some(object), &began(problem.since));
            write_runbook(&mut writer, problem);
        }
    }
    if let Some(service) = service
        && let Some(shown) = shown
    {
        if is_terminal {
            writer.separate();
            Objects::new(status, now).write_realservers(&mut writer, std::slice::from_ref(service));
        } else {
            writer.title("realservers");
            write_services(&mut writer, &[ServiceRow { service, delivery, shown }], now);
        }
    }

    let events = events.iter().filter(|event| object.includes(&event.object));
    let events: Vec<&Event> = events.take(MAX_EVENTS).collect();
    if !events.is_empty() {
        writer.title("events");
    }
    if is_terminal {
        let mut rows = EventRows::new(style);
        writer.text.extend(events.into_iter().map(|event| rows.format(event)));
    } else {
        let row = |event: &Event| {
            vec![
                Cell::new(""),
                Cell::new(instant(event.at)),
                Cell::new(event.object.to_string()),
                Cell::new(&event.what),
            ]
        };
        writer.table_with_text(&events.into_iter().map(row).collect::<Vec<_>>());
    }
    writer.text
}

/// Explains which directors advertise a VIP.
#[must_use]
pub fn explain_routed_vip(vip: &RoutedVip) -> String {
    let advertisers: Vec<&str> = vip.advertisers().collect();
    let advertisers = if advertisers.is_empty() { "no director".to_owned() } else { advertisers.join(", ") };
    let mut writer = StyledWriter::new(Style::default());
    writer.line(&[Cell::new(format!("{} is advertised by {advertisers}", vip.name))]);

    let answer = |value: Option<bool>, yes, no| match value {
        None => "unknown",
        Some(true) => yes,
        Some(false) => no,
    };
    let head = ["", "node", "advertises", "services", "realservers", "why"].map(Cell::new).into();
    let row = |director: &RoutedVipDirector| {
        let serving = director.serving.map(|serving| format!("{serving} of {}", vip.services));
        vec![
            Cell::new(""),
            Cell::new(&director.node),
            Cell::new(answer(director.advertised, "yes", "no")),
            Cell::new(serving.as_deref().unwrap_or("unknown")),
            Cell::new(answer(director.selection_match, "same", "others")),
            Cell::new(&director.reason),
        ]
    };
    let rows: Vec<Vec<Cell>> = std::iter::once(head).chain(vip.directors.iter().map(row)).collect();
    writer.table(&rows);
    writer.text
}

fn summary(status: &Status, now: Timestamp) -> [Cell; 4] {
    let config = &status.config;
    let digest = short_digest(&config.sha256);
    let loaded_at = instant(config.loaded_at);
    let age = age(now, config.loaded_at);
    [
        Cell::coloured(status.health.level(), status.summary()),
        Cell::new(&status.node),
        Cell::new(format!("lvsd {}", status.version)),
        Cell::new(format!("{} ({digest}, loaded {loaded_at}, {age} ago)", config.path)),
    ]
}

fn refusal(status: &Status) -> Option<Cell> {
    let error = status.config.error.as_ref()?;
    Some(Cell::coloured(Level::Warn, format!("the current file was refused: {error}")))
}

fn since_text(at: Timestamp, now: Timestamp) -> String {
    format!("since {} ({})", instant(at), age(now, at))
}

/// Writes a problem and its suggested command. Omits the command if it is just `lvsd explain` for the object being `explained`.
fn write_problem(writer: &mut StyledWriter, problem: &Finding, explained: Option<&Subject>, began: &str) {
    writer.heading(&[
        Cell::new(""),
        Cell::coloured(problem.severity.level(), problem.severity.into_str()),
        Cell::new(problem.object.to_string()),
        Cell::new(began),
    ]);
    writer.indented(2, &problem.what);
    let is_repeated = explained.is_some_and(|object| object.command() == problem.command);
    if !problem.command.is_empty() && !is_repeated {
        writer.line(&[Cell::new(""), Cell::new(""), Cell::new(format!("# {}", problem.command))]);
    }
}

/// Pipes keep their released lines.
fn write_runbook(writer: &mut StyledWriter, problem: &Finding) {
    if writer.is_terminal() {
        writer.indented(2, format!("Runbook: {}", runbook_path(runbooks::name_for(problem.topic))));
    }
}

fn write_cluster(writer: &mut StyledWriter, cluster: &Cluster, now: Timestamp) {
    let (level, quorum) = cluster.quorum();
    let mut quorum_row =
        vec![Cell::new(""), Cell::coloured(level, quorum), Cell::new(age(now, cluster.since))];
    quorum_row.extend(cluster.facts().iter().map(Cell::new));
    writer.table(&[quorum_row]);
    for risk in &cluster.risks {
        writer.table(&[vec![Cell::new(""), Cell::coloured(Level::Warn, "unsafe"), Cell::new(risk)]]);
    }
    writer.table(&cluster.nodes.iter().map(|node| node_row(cluster, node, now)).collect::<Vec<_>>());
    let rejections = cluster.rejections();
    if !rejections.is_empty() {
        writer.table(&[vec![Cell::new(""), Cell::new("rejected"), Cell::new(rejections)]]);
    }
}

fn node_row(cluster: &Cluster, node: &Node, now: Timestamp) -> Vec<Cell> {
    let mut row = vec![
        Cell::new(""),
        Cell::new(&node.name),
        Cell::new(node.role.to_string()),
        Cell::coloured(node.level(), cluster.state_of(node)),
        Cell::new(age(now, node.since)),
        Cell::new(node.heard()),
    ];
    row.extend(node.links.iter().map(|link| {
        let text = format!("{} {}, {} lost", link.address, link.state.into_str(), link.lost);
        Cell::coloured(link.state.level(), text)
    }));
    // This node has no heartbeat links to itself, but all table rows need the same number of cells.
    let links = cluster.nodes.iter().map(|node| node.links.len()).max().unwrap_or_default();
    row.extend((node.links.len()..links).map(|_| Cell::new("")));
    row.push(Cell::new(cluster.remark(node)));
    row
}

fn vip_row(deliveries: &Deliveries<'_>, vip: &Vip, now: Timestamp) -> Vec<Cell> {
    let (level, location) = deliveries.location(vip);
    vec![
        Cell::new(""),
        Cell::new(&vip.name),
        Cell::new(vip.address_texts().join(" ")),
        Cell::new(&vip.interface),
        Cell::coloured(level, location),
        Cell::new(vip.state_since().map_or_default(|since| age(now, since))),
        Cell::new(vip.lease()),
        Cell::new(vip.remark()),
    ]
}

fn routed_vip_row(vip: &RoutedVip, now: Timestamp) -> Vec<Cell> {
    vec![
        Cell::new(""),
        Cell::new(&vip.name),
        Cell::new(vip.address_texts().join(" ")),
        Cell::coloured(vip.state.level(), vip.state.into_str()),
        Cell::new(age(now, vip.since)),
        Cell::new(vip.share()),
        Cell::new(vip.remark()),
    ]
}

struct ServiceRow<'a> {
    service: &'a Service,
    delivery: Delivery,
    shown: Shown<'a>,
}

/// Writes services and their realservers. All services have the same column widths.
fn write_services(writer: &mut StyledWriter, services: &[ServiceRow<'_>], now: Timestamp) {
    let indent = || [Cell::new(""), Cell::new("")].into_iter();
    let titles = REALSERVER.map(|(title, align, _)| Cell { align, ..Cell::new(title) });
    let titles: Vec<Cell> = indent().chain(titles).collect();
    let realserver_row = |realserver| {
        let cells = REALSERVER.map(|(_, align, cell)| Cell { align, ..cell(realserver, now) });
        indent().chain(cells).collect()
    };

    let service_rows: Vec<_> = services.iter().map(|row| service_row(row, now)).collect();
    let realserver_rows: Vec<Vec<_>> = services
        .iter()
        .map(|row| row.service.realservers_by_level().into_iter().map(realserver_row).collect())
        .collect();

    let service_widths = widths(&service_rows);
    let realserver_widths = widths(realserver_rows.iter().flatten().chain([&titles]));
    for (service, realservers) in service_rows.iter().zip(&realserver_rows) {
        writer.row(service, &service_widths);
        if !realservers.is_empty() {
            writer.row(&titles, &realserver_widths);
        }
        for row in realservers {
            writer.row(row, &realserver_widths);
        }
    }
}

fn service_row(row: &ServiceRow<'_>, now: Timestamp) -> Vec<Cell> {
    let service = row.service;
    let Shown { level, state, reason, since } = row.shown;
    let since = since.map_or_default(|since| age(now, since));
    let verb = if row.delivery.overrules(service) { "ready" } else { "serving" };
    let minimum = match service.min_serving {
        0 => String::new(),
        minimum => format!(" (at least {minimum})"),
    };
    vec![
        Cell::new(""),
        Cell::new(&service.name),
        Cell::new(format!("{} {}", service.protocol, service.address).trim_start()),
        Cell::new(format!("{} {}", service.scheduler, service.forward)),
        Cell::coloured(level, state),
        Cell::new(since),
        Cell::new(format!("{}/{} {verb}{minimum}", service.serving, service.configured().count())),
        Cell::new(format!("{} conn/s", rate(service.total().connections_per_second))),
        Cell::new(reason),
    ]
}

#[cfg(test)]
mod tests;
