//! `lvsd explain` and `lvsd vip explain`.

use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::client::{converse, within};
use super::names;
use super::output::print_json;
use crate::api::ExplainQuery;
use crate::cluster::cib::explanation::Explanation;
use crate::director::{FailedCheck, RealserverQuery};
use crate::realservers::names::is_named;
use crate::status::explain::{self, Subject, SubjectKind};
use crate::status::text::{explain_routed_vip, render_explanation};
use crate::status::{Finding, Problem, Realserver, RoutedVip, Status};
use crate::support::events::Event;
use crate::support::format::printable_json;
use crate::support::object::Object;

/// How long `lvsd explain` waits for the requests of failed checks.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Args)]
pub(super) struct Options {
    kind: SubjectKind,
    /// The name. A realserver can be written with its service, as SERVICE/REALSERVER, or as an address.
    name: String,
    /// The name of the realserver, if NAME is its service.
    realserver: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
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
    ensure!(
        realserver.is_none() || kind == SubjectKind::Realserver,
        "a {} has only one name; leave the last word out",
        kind.into_str()
    );
    let (status, mut events, failed): (Status, Vec<Event>, Vec<FailedCheck>) =
        converse(socket, async |daemon| {
            let failed = if matches!(kind, SubjectKind::Service | SubjectKind::Realserver) {
                // The rest is useful also if the director is busy, or has an earlier release.
                within(CHECKS_TIMEOUT, daemon.get("/v1/checks/failed", &())).await.unwrap_or_default()
            } else {
                Vec::new()
            };
            Ok((daemon.get("/v1/status", &()).await?, daemon.get("/v1/events", &()).await?, failed))
        })?;
    events.reverse();
    let subjects = match (kind, realserver) {
        (SubjectKind::Realserver, Some(realserver)) => {
            realservers(&status, &names::realserver(Some(name), realserver)?)
        }
        (SubjectKind::Realserver, None) => realservers(&status, &names::realserver(None, name)?),
        _ => vec![Subject { kind, name }],
    };
    let (now, mut explained) = (Timestamp::now(), Vec::new());
    for subject in &subjects {
        let mut explanation = status.explain(subject, now).with_context(|| status.missing(subject))?;
        let failed =
            failed.iter().find(|it| subject.includes(&Object::realserver(&it.service, &it.realserver)));
        explanation.facts.extend(failed.map(|it| ("failed request", it.request.clone())));
        explained.push((subject, explanation));
    }
    if json {
        print_json(&explained.iter().map(|(subject, it)| to_json(subject, it, &events)).collect::<Vec<_>>())?;
    } else {
        let texts: Vec<_> = explained
            .into_iter()
            .map(|(subject, it)| render_explanation(it, subject, &events, now))
            .collect();
        io::stdout().write_all(texts.join("\n").as_bytes())?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The realservers with this name or address in all services, unless the query names one. An unknown name is returned as it is.
fn realservers(status: &Status, RealserverQuery { service, realserver }: &RealserverQuery) -> Vec<Subject> {
    let subject = |name| Subject { kind: SubjectKind::Realserver, name };
    let written = service.as_ref().map_or_else(|| realserver.clone(), |it| format!("{it}/{realserver}"));
    let is_wanted =
        |it: &&Realserver| it.address.parse().is_ok_and(|address| is_named(realserver, &it.name, address));
    let mut found = Vec::new();
    for service in status.services.iter().filter(|it| service.as_ref().is_none_or(|name| *name == it.name)) {
        let wanted = service.realservers.iter().filter(is_wanted);
        found.extend(wanted.map(|it| format!("{}/{}", service.name, it.name)));
    }
    // SERVICE/REALSERVER means one realserver, even if its name is the address of others.
    if found.is_empty() || found.contains(&written) {
        found = vec![written];
    }
    found.into_iter().map(subject).collect()
}

fn to_json(subject: &Subject, explanation: &explain::Explanation<'_>, events: &[Event]) -> Value {
    let facts = explanation.facts.iter().map(|(name, value)| json!({ "name": name, "value": value }));
    let problems = explanation.problems.iter().map(|it| Problem::from(Finding::clone(it)));
    json!({
        "kind": subject.kind.into_str(),
        "name": subject.name,
        "state": explanation.state,
        "since": explanation.since,
        "reason": explanation.reason,
        "facts": facts.collect::<Vec<_>>(),
        "problems": problems.collect::<Vec<_>>(),
        "realservers": explanation.service.map(|it| &it.realservers),
        "events": events.iter().filter(|it| subject.includes(&it.object)).collect::<Vec<_>>(),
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
    if let (Some(vip), Some(_), false) = (&vip, &without, routed.is_empty()) {
        bail!("vip {vip} is routed and does not move when a node fails: leave --without out");
    }
    // Skip the placement query if it cannot apply: it needs a cluster and a failover VIP.
    let has_placed = status.cluster.is_some() && !status.vips.is_empty();
    let only_routed = !routed.is_empty() && (vip.is_some() || !has_placed);
    let placed: Vec<Explanation> = if only_routed {
        Vec::new()
    } else {
        let query = ExplainQuery { vip, without };
        converse(socket, async |daemon| daemon.get("/v1/vip/explain", &query).await)?
    };
    let text = if json {
        let all = placed.iter().map(serde_json::to_value).chain(routed.iter().map(serde_json::to_value));
        printable_json(&serde_json::to_string(&all.collect::<Result<Vec<_>, _>>()?)?) + "\n"
    } else {
        let all = placed.iter().map(ToString::to_string).chain(routed.iter().map(explain_routed_vip));
        all.collect::<Vec<_>>().join("\n")
    };
    io::stdout().write_all(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}
