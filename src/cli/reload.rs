//! `lvsd reload`.

use std::env;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use clap::Args;

use super::client::converse;
use super::output::{exit_status, print_json};
use crate::api::{ReloadQuery, Reloaded};
use crate::config::Difference;
use crate::support::log;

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

    let mut out = io::stdout().lock();
    if options.json {
        print_json(&reply)?;
    } else if reply.done {
        for difference in &reply.differences {
            writeln!(out, "{difference}")?;
        }
        writeln!(out, "{}", reply.message)?;
    } else {
        eprintln!("{}", reply.message);
    }
    Ok(exit_status(reply.done))
}
