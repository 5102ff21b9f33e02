//! `lvsd migrate`: replaces another program by lvsd while clients are connected, or the other way round.
//!
//! On each director, `checks` finds out whether lvsd would serve, and `switch` replaces the program. If a cluster has no keys yet, all its
//! machines take these steps `together`.

mod back;
mod checks;
mod keepalived;
mod monitors;
mod switch;
mod sync_daemons;
mod together;
mod virtual_mac;

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::Args;
use lvsd::config::text::shell_word;

use super::output::print_progress;

pub(super) use monitors::try_monitors;

#[derive(Args)]
pub(super) struct Options {
    /// The systemd unit of the other program, such as keepalived or ldirectord.
    #[arg(required_unless_present = "witness")]
    unit: Option<String>,
    /// Stop lvsd, and start the other program in its place.
    #[arg(long, conflicts_with = "join")]
    back: bool,
    /// Get the file and the keys from the director on which `lvsd migrate` waits.
    ///
    /// With `-` as the token, it is read from standard input, where other users cannot see it.
    #[arg(long, num_args = 2, value_names = ["ADDRESS", "TOKEN"], action = clap::ArgAction::Set)]
    join: Vec<String>,
    /// Join as the witness, which has no program to replace.
    #[arg(long, requires = "join", conflicts_with = "unit")]
    witness: bool,
}

pub(super) fn migrate(socket: &Path, file: &Path, options: &Options) -> anyhow::Result<ExitCode> {
    let unit = options.unit.as_deref();
    if let [address, token] = options.join.as_slice() {
        together::follow(socket, file, unit, address, token)?;
        return Ok(ExitCode::SUCCESS);
    }
    let unit = unit.context("name the unit of the other program")?;
    if options.back {
        back::restore(socket, file, unit)?;
        return Ok(ExitCode::SUCCESS);
    }

    if matches!(file.try_exists(), Ok(false)) {
        bail!(
            "{} does not exist; write it with `lvsd import`, or run the command that `lvsd migrate` has printed on another director",
            file.display()
        );
    }
    let config = super::load(&super::this_node(None), file)?;
    if together::is_needed(&config) {
        together::lead(socket, file, unit, &config)?;
    } else {
        together::check_order(&config, unit)?;
        checks::check(&config, file, unit)?;
        switch::replace(&config, unit)?;
        print_progress(format_args!(
            "lvsd has replaced {unit}; `lvsd status` shows its state, and `lvsd migrate --back {}` undoes this",
            shell_word(unit)
        ));
    }
    Ok(ExitCode::SUCCESS)
}
