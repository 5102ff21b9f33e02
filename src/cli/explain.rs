//! `lvsd explain`, `lvsd status NAME` and `lvsd vip explain`.

mod lookup;

use std::ffi::OsStr;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::builder::{NonEmptyStringValueParser, PossibleValue, TypedValueParser};
use clap::{Arg, Args, Command, ValueEnum as _};
use jiff::Timestamp;
use lvsd::api::ExplainQuery;
use lvsd::cluster::cib::explanation::Explanation;
use lvsd::config::text::operand;
use lvsd::director::{FailedCheck, RealserverQuery};
use lvsd::realservers::names::is_named;
use lvsd::status::explain::{self, Subject, SubjectKind};
use lvsd::status::text::{Style, explain_routed_vip, render_explanation};
use lvsd::status::wording::Level;
use lvsd::status::{Finding, Health, Problem, Realserver, RoutedVip, Status};
use lvsd::support::events::Event;
use lvsd::support::format::printable_json;
use lvsd::support::object::Object;
use serde_json::{Value, json};
use strum::VariantArray as _;

use super::client::{Daemon, TIMEOUT, converse, within};
use super::events::of_all_starts;
use super::names;
use super::output::{self, Format, print_json, print_listing, print_message, print_text};

/// How long `lvsd explain` waits for the requests of failed checks.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(2);
/// The exit status with which clap refuses arguments.
const USAGE_ERROR: u8 = 2;

#[derive(Args)]
pub(super) struct Options {
    /// The kind of the object: service, realserver, vip or node. A name or an address alone selects the objects of all kinds.
    #[arg(value_name = "KIND", value_parser = KindOrName, hide_possible_values = true)]
    kind: String,
    /// The name. A realserver can be written with its service, as SERVICE/REALSERVER, or as an address.
    #[arg(required_if_eq_any = SubjectKind::VARIANTS.iter().map(|kind| ("kind", kind.into_str())))]
    name: Option<String>,
    /// The name of the realserver, if NAME is its service.
    realserver: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Accepts any word, and offers the kinds for completion.
#[derive(Clone)]
struct KindOrName;

impl TypedValueParser for KindOrName {
    type Value = String;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<String, clap::Error> {
        NonEmptyStringValueParser::new().parse_ref(command, argument, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(SubjectKind::VARIANTS.iter().map(|kind| PossibleValue::new(kind.into_str()))))
    }
}

#[derive(Args)]
pub(super) struct VipOptions {
    /// The name of the VIP; by default all VIPs.
    vip: Option<String>,
    /// Print what would happen if this node failed.
    #[arg(long, value_name = "NODE")]
    without: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs `lvsd explain`: prints what the status page shows about an object, and the request of a failed check.
pub(super) fn explain(
    socket: &Path,
    Options { kind, name, realserver, json }: Options,
) -> anyhow::Result<ExitCode> {
    let (Ok(kind), Some(name)) = (SubjectKind::from_str(&kind, false), name.clone()) else {
        let words: Vec<String> = [Some(kind), name, realserver].into_iter().flatten().collect();
        return match by_name(socket, &words, Format { json }, output::style()) {
            Ok(_) => Ok(ExitCode::SUCCESS),
            // Scripts expect this status for several words that begin with no kind.
            Err(error) if words.len() > 1 => {
                output::print_error(&error);
                Ok(ExitCode::from(USAGE_ERROR))
            }
            Err(error) => Err(error),
        };
    };
    ensure!(
        realserver.is_none() || kind == SubjectKind::Realserver,
        "a {} has only one name; omit the last word",
        kind.into_str()
    );
    let answers = converse(socket, async |daemon| fetch(daemon, kind).await)?;
    let subjects = match (kind, realserver) {
        (SubjectKind::Realserver, Some(realserver)) => {
            realservers(&answers.status, &names::realserver(Some(name), realserver)?)
        }
        (SubjectKind::Realserver, None) => realservers(&answers.status, &names::realserver(None, name)?),
        _ => vec![Subject { kind, name }],
    };
    print_explanations(&answers, &subjects, Format { json }, output::style())?;
    Ok(ExitCode::SUCCESS)
}

/// Explains the objects that the arguments of `lvsd status` name, and returns their health.
pub(super) fn by_name(
    socket: &Path,
    words: &[String],
    format: Format,
    style: Style,
) -> anyhow::Result<Health> {
    // A realserver needs all answers.
    let answers = converse(socket, async |daemon| {
        within(CHECKS_TIMEOUT + TIMEOUT, fetch(daemon, SubjectKind::Realserver)).await
    })?;
    let subjects = lookup::subjects(&answers.status, words)?;
    print_explanations(&answers, &subjects, format, style)
}

/// The explanation also lists problems of related objects. These count only if they make the subject fail.
fn health_of(status: &Status, subject: &Subject, explanation: &explain::Explanation<'_>) -> Health {
    if subject.kind == SubjectKind::Node && subject.name == status.node {
        return status.health;
    }
    let of_state = if explanation.level == Level::Bad { Health::Degraded } else { Health::Ok };
    let own_problems = explanation.problems.iter().filter(|problem| subject.includes(&problem.object));
    own_problems.map(|problem| problem.severity).fold(of_state, Health::max)
}

/// Returns the worst health among the subjects.
fn print_explanations(
    answers: &Answers,
    subjects: &[Subject],
    format: Format,
    style: Style,
) -> anyhow::Result<Health> {
    let Answers { status, events, failed_checks } = answers;
    let now = Timestamp::now();
    let mut health = Health::Ok;
    let mut explained = Vec::new();
    for subject in subjects {
        let mut explanation = status.explain(subject, now).with_context(|| status.missing(subject))?;
        let failed_check = failed_checks
            .iter()
            .find(|check| subject.includes(&Object::realserver(&check.service, &check.realserver)));
        if let Some(check) = failed_check {
            explanation.facts.push(("failed request".to_owned(), check.request.clone()));
        }
        health = health.max(health_of(status, subject, &explanation));
        explained.push((subject, explanation));
    }

    if format.json {
        let objects: Vec<_> =
            explained.iter().map(|(subject, explanation)| to_json(subject, explanation, events)).collect();
        print_json(&objects)?;
    } else {
        let texts: Vec<_> = explained
            .into_iter()
            .map(|(subject, explanation)| {
                render_explanation(status, explanation, subject, events, now, style)
            })
            .collect();
        io::stdout().write_all(texts.join("\n").as_bytes())?;
        if status.cluster.is_some()
            && let Some(vip) = subjects.iter().find(|subject| subject.kind == SubjectKind::Vip)
        {
            print_pointer(&format!("To compare the directors: `lvsd vip explain {}`", operand(&vip.name)))?;
        }
    }
    Ok(health)
}

/// Names a related command on a terminal. Scripts get the released output.
fn print_pointer(text: &str) -> io::Result<()> {
    if io::stdout().is_terminal() {
        print_message(format_args!("\n{text}"))?;
    }
    Ok(())
}

struct Answers {
    status: Status,
    /// Recent events, newest first.
    events: Vec<Event>,
    failed_checks: Vec<FailedCheck>,
}

async fn fetch(daemon: &Daemon, kind: SubjectKind) -> anyhow::Result<Answers> {
    let failed_checks = if matches!(kind, SubjectKind::Service | SubjectKind::Realserver) {
        // The rest is useful also if the director is busy, or has an earlier release.
        within(CHECKS_TIMEOUT, daemon.get("/v1/checks/failed", &())).await.unwrap_or_default()
    } else {
        Vec::new()
    };
    let status = daemon.get("/v1/status", &()).await?;
    let mut events = of_all_starts(daemon).await?;
    events.reverse();
    Ok(Answers { status, events, failed_checks })
}

/// The realservers with this name or address in all services, unless the query names one. An unknown name is returned as it is.
fn realservers(status: &Status, query: &RealserverQuery) -> Vec<Subject> {
    let mut names = Vec::new();
    for service in &status.services {
        if query.service.as_ref().is_some_and(|name| *name != service.name) {
            continue;
        }
        for Realserver { name, address, .. } in &service.realservers {
            if is_named(&query.realserver, name, *address) {
                names.push(format!("{}/{name}", service.name));
            }
        }
    }

    let given_name = match &query.service {
        Some(service) => format!("{service}/{}", query.realserver),
        None => query.realserver.clone(),
    };
    // SERVICE/REALSERVER means one realserver, even if its name is the address of others.
    if names.is_empty() || names.contains(&given_name) {
        names = vec![given_name];
    }
    names.into_iter().map(|name| Subject { kind: SubjectKind::Realserver, name }).collect()
}

fn to_json(subject: &Subject, explanation: &explain::Explanation<'_>, events: &[Event]) -> Value {
    let facts = explanation.facts.iter().map(|(name, value)| json!({ "name": name, "value": value }));
    let problems = explanation.problems.iter().map(|finding| Problem::from(Finding::clone(finding)));
    // Scripts expect only the events of this start.
    let events = events.iter().filter(|event| event.earlier_start.is_none());
    json!({
        "kind": subject.kind.into_str(),
        "name": subject.name,
        "state": explanation.state,
        "since": explanation.last_change,
        "reason": explanation.reason,
        "facts": facts.collect::<Vec<_>>(),
        "problems": problems.collect::<Vec<_>>(),
        "realservers": explanation.service.map(|service| &service.realservers),
        "events": events.filter(|event| subject.includes(&event.object)).collect::<Vec<_>>(),
    })
}

/// Prints the placement of failover VIPs, and which directors advertise routed VIPs.
pub(super) fn vips(socket: &Path, VipOptions { vip, without, json }: VipOptions) -> anyhow::Result<ExitCode> {
    let status: Status = converse(socket, async |daemon| daemon.get("/v1/status", &()).await)?;
    let is_wanted = |routed: &RoutedVip| match &vip {
        Some(vip) => *vip == routed.name,
        None => without.is_none(),
    };
    let routed: Vec<RoutedVip> = status.routed_vips.into_iter().filter(is_wanted).collect();
    if let Some(vip) = &vip
        && without.is_some()
        && !routed.is_empty()
    {
        bail!("vip {vip} is routed and does not move when a node fails; omit --without");
    }

    let subject = Subject { kind: SubjectKind::Vip, name: vip.as_deref().unwrap_or("NAME").to_owned() };
    let pointer = format!("For state, problems and events: `{}`", subject.command());

    // Skip the placement query if it cannot apply: it needs a cluster and a failover VIP.
    let has_placed = status.cluster.is_some() && !status.vips.is_empty();
    let only_routed = !routed.is_empty() && (vip.is_some() || !has_placed);
    let placed: Vec<Explanation> = if only_routed {
        Vec::new()
    } else {
        let query = ExplainQuery { vip, without };
        match converse(socket, async |daemon| daemon.get("/v1/vip/explain", &query).await) {
            Err(error) if status.cluster.is_none() => bail!("{error:#}\n{pointer}"),
            answer => answer?,
        }
    };

    let text = if json {
        let all = placed.iter().map(serde_json::to_value).chain(routed.iter().map(serde_json::to_value));
        let values = all.collect::<Result<Vec<_>, _>>()?;
        printable_json(&serde_json::to_string(&values)?) + "\n"
    } else {
        let all = placed.iter().map(ToString::to_string).chain(routed.iter().map(explain_routed_vip));
        all.collect::<Vec<_>>().join("\n")
    };
    if json {
        print_text(&text)?;
    } else {
        print_listing(&text)?;
        print_pointer(&pointer)?;
    }
    Ok(ExitCode::SUCCESS)
}
