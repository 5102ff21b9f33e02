//! Warns on a terminal before a command that can harm clients, and leaves time for Ctrl-C.
//!
//! Nothing reads an answer, so a script on a terminal is only delayed. Ctrl-C ends the process before it has sent the command.

mod release;

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use lvsd::api::OverrideReply;
use lvsd::support::format::printable;
use serde::Serialize;

use super::client::Daemon;
use super::output::print_remark;

const PAUSE: Duration = Duration::from_secs(5);

/// A realserver can be in thousands of services, and the warnings have to be read within the pause.
const MAX_WARNINGS: usize = 8;

/// Pauses if the dry run of a command has warnings. `query` must not ask for a dry run itself.
pub(super) async fn announce(daemon: &Daemon, path: &str, query: &impl Serialize) {
    if !is_interactive() {
        return;
    }
    // Releases without dry runs refuse the parameter. The command itself reports any other failure.
    let dry_run = format!("{path}?dry_run=true");
    if let Ok(prediction) = daemon.post_as_user::<OverrideReply>(&dry_run, query, Vec::new()).await {
        pause(&prediction.warnings).await;
    }
}

/// Pauses if clients depend on the node that `lvsd release` dismantles.
pub(super) async fn announce_release(daemon: &Daemon) {
    if is_interactive() {
        pause(&release::warnings(daemon).await).await;
    }
}

fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

async fn pause(warnings: &[String]) {
    if warnings.is_empty() {
        return;
    }
    for warning in warnings.iter().take(MAX_WARNINGS) {
        print_remark(format_args!("warning: {}", printable(warning)));
    }
    if warnings.len() > MAX_WARNINGS {
        print_remark(format_args!("and {} more", warnings.len() - MAX_WARNINGS));
    }
    print_remark(format_args!("Continuing in {} seconds. Press Ctrl-C to change nothing.", PAUSE.as_secs()));
    tokio::time::sleep(PAUSE).await;
    // The command can take seconds, during which Ctrl-C would seem to have worked.
    print_remark("Continuing now.");
}
