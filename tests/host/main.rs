//! Tests that need no guest. They are one program, because each further program takes seconds to link.

mod cib;
mod config;
mod core_tests;
mod crates;
mod dangerous_commands;
mod dependencies;
mod documents;
mod first_steps;
mod haproxy;
mod import;
mod imports;
mod json;
mod limits;
mod log;
mod messages;
mod operator_commands;
mod pacemaker;
mod report;
mod route;
mod scripts;
mod servers;
mod status;

use std::path::Path;
use std::process::Command;
use std::{env, iter};

use lvsd::rollout::Rollout;
use lvsd::support::events::Events;
use tokio::sync::mpsc;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the command `lvsd`. Its warnings do not depend on whether this machine has nftables.
fn lvsd_command() -> Command {
    let path = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths(iter::once(root().join("tests/host/bin")).chain(env::split_paths(&path)));
    let mut command = Command::new(env!("CARGO_BIN_EXE_lvsd"));
    command.env("PATH", path.expect("no colon in the path of the repository"));
    command
}

/// A rollout that is never started.
fn idle_rollout() -> Rollout {
    Rollout::new(String::new(), "".into(), "".as_ref(), None, mpsc::channel(1).0, Events::default())
}
