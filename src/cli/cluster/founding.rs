//! `lvsd cluster init` and `lvsd cluster recover`: ask the operator, give the unit write access, and wait for the restarted daemon.

use std::io::{self, IsTerminal as _};
use std::net::IpAddr;
use std::path::Path;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use lvsd::api::{FoundingReply, InitQuery, RecoverQuery, TokenQuery};
use serde::Serialize;

use super::token;
use crate::cli::allow_apply::allow_writing;
use crate::cli::apply::print_result;
use crate::cli::client::converse;
use crate::cli::output::{Format, print_remark};

/// How long the daemon may take to stop, to start and to elect itself, with the longest `deadtime`.
const START_TIMEOUT: Duration = Duration::from_secs(200);
/// How long no daemon may answer.
const ABSENCE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args)]
pub(in crate::cli) struct InitOptions {
    /// The name of the cluster [default: the name of the first VIP].
    #[arg(long, value_name = "CLUSTER")]
    name: Option<String>,
    /// An address of this machine for heartbeats; up to four [default: its address on the interface of the first VIP].
    #[arg(long = "link", value_name = "ADDRESS")]
    links: Vec<IpAddr>,
    /// Accept the warnings without a question.
    #[arg(long)]
    yes: bool,
}

pub(super) fn init(socket: &Path, options: InitOptions, format: Format) -> anyhow::Result<ExitCode> {
    let InitOptions { name, links, yes } = options;
    let addresses: Vec<_> = links.iter().map(ToString::to_string).collect();
    let links = if addresses.is_empty() { None } else { Some(addresses.join(",")) };
    let query = |yes| InitQuery { name: name.clone(), links: links.clone(), yes };
    let result = found_cluster(socket, "/v1/cluster/init", query, yes, format).map(|message| {
        let next = join_commands(socket)
            .unwrap_or_else(|error| format!("There is no token: {error:#}. `lvsd cluster token` makes one."));
        format!("{message}\n\n{next}")
    });
    print_result(result, format)
}

pub(super) fn recover(socket: &Path, yes: bool, format: Format) -> anyhow::Result<ExitCode> {
    let result = found_cluster(socket, "/v1/cluster/recover", |yes| RecoverQuery { yes }, yes, format)
        .map(|message| format!("{message}\n`lvsd cluster token` prints the command for the next machine"));
    print_result(result, format)
}

fn join_commands(socket: &Path) -> anyhow::Result<String> {
    let command = |query| {
        let reply = token::request(socket, &query)?;
        reply.command.context(reply.message)
    };
    let for_director = command(TokenQuery { witness: false })?;
    let for_witness = command(TokenQuery { witness: true })?;
    Ok(format!(
        "Failover needs two more machines. On the second director, run:\n\n  {for_director}\n\nOn a witness, run:\n\n  {for_witness}\n\n\
         Each token works once, for 15 minutes. A director's token amounts to root on all directors.\n\
         For a third director, `lvsd cluster token` makes another one.\n\
         With only two machines, the gateway can be the witness. On the second director, run instead:\n\n  {for_director} --tie-break"
    ))
}

/// Founds a cluster of one, and returns the lines for the operator. `query` takes the value of the parameter `yes`.
fn found_cluster<Q: Serialize>(
    socket: &Path,
    route: &str,
    query: impl Fn(bool) -> Q,
    yes: bool,
    format: Format,
) -> anyhow::Result<String> {
    let post = |yes| {
        let reply: FoundingReply =
            converse(socket, async |daemon| daemon.post(route, &query(yes), Vec::new()).await)?;
        ensure!(reply.done, reply.message);
        Ok(reply)
    };
    // Without `yes`, the daemon changes nothing and only reports.
    let read_progress = || post(false);
    let start_cluster = || post(true);

    let FoundingReply { warnings, file, .. } = read_progress()?;
    let mut lines = Vec::new();
    if yes {
        lines.extend(warnings);
    } else if !warnings.is_empty() {
        confirm(&warnings.join("\n"), format)?;
    }
    let unit_changes = allow_writing(socket, &file)?;
    lines.extend(unit_changes);
    start_cluster()?;

    // The daemon restarts now, so requests can fail for a while.
    let start = Instant::now();
    let mut last_answer = Instant::now();
    while start.elapsed() < START_TIMEOUT && last_answer.elapsed() < ABSENCE_TIMEOUT {
        if let Ok(reply) = read_progress() {
            if reply.complete {
                lines.push(reply.message);
                return Ok(lines.join("\n"));
            }
            last_answer = Instant::now();
        }
        sleep(POLL_INTERVAL);
    }
    bail!(
        "{file} is written, but the cluster has not started; see `lvsd status` and the daemon's log, and then repeat this command"
    )
}

fn confirm(warnings: &str, format: Format) -> anyhow::Result<()> {
    ensure!(
        io::stdin().is_terminal() && !format.json,
        "{warnings}\nNothing was changed. To accept this, repeat the command with --yes."
    );
    print_remark(warnings);
    eprint!("Type yes to continue: ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).context("cannot read the answer")?;
    ensure!(answer.trim().eq_ignore_ascii_case("yes"), "nothing was changed");
    Ok(())
}
