//! `lvsd doctor`.

use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use lvsd::api::DoctorQuery;
use lvsd::doctor::{managers, processes};
use lvsd::status::{Diagnosis, Status, text};
use lvsd::support::events::Event;

use super::client::{Daemon, converse};
use super::output::{print_json, print_text, style};

#[derive(Args)]
pub(super) struct Options {
    /// Examine only the realservers of this service.
    service: Option<String>,
    /// Also print the notes about lvsd's own kernel settings, as in a pipe.
    #[arg(short, long, conflicts_with = "json")]
    all: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn doctor(socket: &Path, Options { service, all, json }: Options) -> anyhow::Result<ExitCode> {
    let (diagnosis, _) = converse(socket, async |daemon| examine(daemon, service).await)?;
    let style = style();
    if json {
        print_json(&diagnosis)?;
    } else if style.width.is_some() && !all {
        print_text(&text::diagnosis::render_short(&diagnosis, style))?;
    } else {
        print_text(&text::diagnosis::render(&diagnosis, style))?;
    }
    Ok(if diagnosis.findings.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(2) })
}

/// Examines one service, or all services if `service` is `None`. Returns the diagnosis and the status fetched afterwards.
pub(super) async fn examine(daemon: &Daemon, service: Option<String>) -> anyhow::Result<(Diagnosis, Status)> {
    let query = DoctorQuery { service };
    // An examination takes longer with more realservers, so a separate request detects a frozen daemon.
    daemon.text("/healthz").await?;
    let mut diagnosis: Diagnosis = daemon.get_without_timeout("/v1/doctor", &query).await?;
    let mut status: Status = daemon.get("/v1/status", &()).await?;
    let events: Vec<Event> = daemon.get("/v1/events", &()).await?;
    if let Some(name) = &query.service {
        status.services.retain(|service| service.name == *name);
    }

    // Look for network managers here, because the systemd unit hides other processes from the daemon.
    let mut untraced = status.clone();
    untraced.services.retain(|service| !diagnosis.traced.contains(&service.name));
    diagnosis.findings.extend(managers::findings(&untraced, &events));
    if query.service.is_none() {
        diagnosis.notes.extend(processes::notes(&status));
    }
    Ok((diagnosis, status))
}
