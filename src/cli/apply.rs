//! `lvsd apply`, `lvsd rollback`, `lvsd confirm` and `lvsd history`.

use std::fmt::Write as _;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use clap::Args;
use jiff::Timestamp;
use lvsd::api::{ApplyQuery, Reply};
use lvsd::config::{MAX_BYTES, read_limited};
use lvsd::rollout::{ApplyReport, History, NodePlan, Version};
use lvsd::support::format::{instant, printable, short_age};

use super::client::{converse, is_interrupted};
use super::output::{Format, exit_status, print_json, print_listing, print_message, style};

#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is an option of the command")]
pub(super) struct Options {
    /// Say in the history why the configuration changes.
    #[arg(short = 'm', long, value_name = "TEXT")]
    comment: Option<String>,
    /// Return to the former file unless `lvsd confirm` follows within this time, such as 60s.
    #[arg(long, value_name = "TIME")]
    confirm: Option<String>,
    /// Only try the file on all nodes, and print the plan.
    #[arg(long)]
    dry_run: bool,
    /// Apply and keep the file even if it stops a service or a VIP.
    #[arg(long)]
    force: bool,
    /// Also replace files that were edited by hand on other nodes. Their history keeps them.
    #[arg(long)]
    overwrite: bool,
    /// Give the file the present members if it has other `nodes`, or no table `cluster`. A rollback always does that.
    #[arg(long)]
    keep_members: bool,
    /// Apply the file although no other director is running to store it. A rollback always does that.
    #[arg(long)]
    single_copy: bool,
    /// Give up the current version, which no running director has. The present members stay, and the change is not reverted.
    #[arg(long)]
    supersede: bool,
    /// Change nothing unless this is still the current version.
    #[arg(long, value_name = "VERSION")]
    base: Option<u64>,
    #[command(flatten)]
    format: Format,
}

pub(super) fn apply(socket: &Path, file: &Path, options: Options) -> anyhow::Result<ExitCode> {
    let text = read_limited(file, MAX_BYTES).with_context(|| format!("cannot read {}", file.display()))?;
    let subject = ApplyQuery { file: Some(file.display().to_string()), ..ApplyQuery::default() };
    change(socket, "/v1/apply", subject, text, options)
}

pub(super) fn rollback(socket: &Path, version: Option<String>, options: Options) -> anyhow::Result<ExitCode> {
    change(socket, "/v1/rollback", ApplyQuery { version, ..ApplyQuery::default() }, Vec::new(), options)
}

fn change(
    socket: &Path,
    route: &str,
    subject: ApplyQuery,
    text: Vec<u8>,
    options: Options,
) -> anyhow::Result<ExitCode> {
    let Options {
        comment,
        confirm,
        dry_run,
        force,
        overwrite,
        keep_members,
        single_copy,
        supersede,
        base,
        format,
    } = options;
    let query = ApplyQuery {
        force,
        overwrite,
        keep_members,
        single_copy,
        supersede,
        dry_run,
        confirm,
        base,
        comment,
        ..subject
    };
    let report: ApplyReport = converse(socket, async |daemon| {
        daemon.post_as_user(route, &query, text).await.map_err(|error| {
            if is_interrupted(&error) {
                error.context("the result is unknown; see `lvsd history`")
            } else {
                error
            }
        })
    })?;
    if format.json {
        print_json(&report)?;
        return Ok(exit_status(report.done));
    }

    let mut out = String::new();
    for difference in &report.differences {
        writeln!(out, "{difference}")?;
    }
    for (nodes, plan) in report.joint(plan_text) {
        writeln!(out, "on {nodes}:")?;
        for line in plan.lines() {
            writeln!(out, "  {line}")?;
        }
    }
    print_listing(&printable(&out))?;
    conclude(report.done, &report.message)
}

fn plan_text(plan: &NodePlan) -> String {
    let changes = plan.changes.iter().map(|change| format!("{change}\n"));
    let notes = plan.notes.iter().map(|note| format!("note: {note}\n"));
    let warnings = plan.warnings.iter().map(|warning| format!("warning: {warning}\n"));
    changes.chain(plan.tried.iter().map(ToString::to_string)).chain(notes).chain(warnings).collect()
}

fn conclude(is_done: bool, message: &str) -> anyhow::Result<ExitCode> {
    ensure!(is_done, printable(message));
    print_message(printable(message))?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn confirm(socket: &Path, format: Format) -> anyhow::Result<ExitCode> {
    let reply = converse(socket, async |daemon| daemon.post("/v1/confirm", &(), Vec::new()).await)?;
    print_reply(&reply, format)
}

pub(super) fn print_reply(reply: &Reply, format: Format) -> anyhow::Result<ExitCode> {
    if format.json {
        print_json(&reply)?;
        Ok(exit_status(reply.done))
    } else {
        conclude(reply.done, &reply.message)
    }
}

/// Prints the message of a command, or its error.
pub(super) fn print_result(result: anyhow::Result<String>, format: Format) -> anyhow::Result<ExitCode> {
    let reply = match result {
        Ok(message) => Reply { done: true, message },
        Err(error) => Reply { done: false, message: format!("{error:#}") },
    };
    print_reply(&reply, format)
}

pub(super) fn history(socket: &Path, format: Format) -> anyhow::Result<ExitCode> {
    let history: History = converse(socket, async |daemon| daemon.get("/v1/history", &()).await)?;
    if format.json {
        print_json(&history)?;
        return Ok(ExitCode::SUCCESS);
    }

    let is_terminal = style().width.is_some();
    let mut out = String::new();
    for version in &history.versions {
        let Version { number, origin, at, user, node, comment, differences, .. } = version;
        let remark = match number {
            None => " (only on this node)",
            Some(_) if *number == history.current => " (current)",
            Some(_) => "",
        };
        let by_user = user.as_ref().map_or_default(|name| format!(" by {name}"));
        let time =
            if is_terminal { format!("{} ago", short_age(Timestamp::now(), *at)) } else { instant(*at) };
        writeln!(out, "version {}{remark}  {time}  {origin}{by_user} on {node}", version.name())?;
        for line in comment.as_deref().unwrap_or_default().lines() {
            writeln!(out, "  # {line}")?;
        }
        for difference in differences {
            writeln!(out, "  {difference}")?;
        }
    }
    print_listing(&printable(&out))?;
    Ok(ExitCode::SUCCESS)
}
