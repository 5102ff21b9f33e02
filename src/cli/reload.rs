//! `lvsd reload`.

use std::env;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use lvsd::api::{ReloadQuery, Reloaded};
use lvsd::config::Difference;
use lvsd::director::ReloadChecks;
use lvsd::support::format::printable;
use lvsd::support::log;

use super::client::{Daemon, TIMEOUT, converse, within};
use super::output::{exit_status, print_json, print_listing, print_message, print_remark};

/// How long the command waits for first results. A broken path through the VIP shows after 12 to 20 s.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(25);
const CHECKS_PAUSE: Duration = Duration::from_millis(400);

#[derive(Args)]
pub(super) struct Options {
    /// Delete removed realservers at once instead of draining them.
    #[arg(long)]
    now: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn reload(socket: &Path, options: &Options) -> anyhow::Result<ExitCode> {
    let query = ReloadQuery { now: options.now };
    let mut reply: Reloaded =
        converse(socket, async |daemon| daemon.post_as_user("/v1/reload", &query, Vec::new()).await)?;
    // Differences and refusals quote the configuration file, and must stay out of the log. systemd sets `MAINPID` for `ExecReload=`, which
    // also detects a unit that does not log to the journal.
    if log::is_journal() || env::var_os("MAINPID").is_some() {
        reply.differences = Difference::conceal(&reply.differences, "settings");
        if !reply.done {
            reply.message =
                "the daemon has refused the reload; its log and `lvsd plan` have the reason".into();
        }
    }

    if options.json {
        print_json(&reply)?;
    } else if reply.done {
        for difference in &reply.differences {
            print_listing(&format!("{difference}\n"))?;
        }
        print_message(&reply.message)?;
        // The reload has succeeded, so nothing that follows changes the exit status.
        if io::stdout().is_terminal()
            && let Err(error) = converse(socket, report_first_checks)
        {
            print_remark(format_args!("note: the first results of the checks are unknown: {error:#}"));
        }
    } else {
        print_remark(&reply.message);
    }
    Ok(exit_status(reply.done))
}

async fn report_first_checks(daemon: &Daemon) -> anyhow::Result<()> {
    let deadline = Instant::now() + CHECKS_TIMEOUT;
    let ask = || within(TIMEOUT, daemon.get::<ReloadChecks>("/v1/reload/checks", &()));
    let mut checks = ask().await?;
    if checks.running {
        print_message("the file is active; waiting for its first checks (Ctrl-C ends only the wait)")?;
    }
    while checks.running && Instant::now() < deadline {
        tokio::time::sleep(CHECKS_PAUSE).await;
        checks = ask().await?;
    }

    for line in checks.results.iter().chain(&checks.remedy) {
        print_listing(&(printable(line) + "\n"))?;
    }
    if checks.running {
        print_message("some checks have no result yet; see `lvsd status`")?;
    }
    Ok(())
}
