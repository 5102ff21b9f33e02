//! Asks and commands systemd, through `systemctl`.

use std::process::{Command, Stdio};

use anyhow::{Context as _, bail};

/// Whether a systemd unit has processes. A unit generated from an init script can be active without processes.
pub(super) fn is_running(unit: &str) -> bool {
    !matches!(property(unit, "SubState").as_str(), "" | "dead" | "exited" | "failed")
}

/// Whether the daemon of a systemd unit has finished its start, and is not stopping.
pub(super) fn is_ready(unit: &str) -> bool {
    let state = property(unit, "SubState");
    state == "running" || state.starts_with("reload")
}

/// A property of a systemd unit. Empty without systemd.
pub(super) fn property(unit: &str, name: &str) -> String {
    let output =
        Command::new("systemctl").args(["show", &format!("--property={name}"), "--value", unit]).output();
    output.map_or_default(|output| String::from_utf8_lossy(output.stdout.trim_ascii()).into_owned())
}

pub(super) fn systemctl(arguments: &[&str]) -> anyhow::Result<()> {
    output_of(arguments).map(drop)
}

pub(super) fn output_of(arguments: &[&str]) -> anyhow::Result<Vec<u8>> {
    let output = Command::new("systemctl").args(arguments).stdin(Stdio::null()).output();
    let output = output
        .context("cannot run systemctl; without systemd, follow the steps in docs/migration/steps.md")?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    bail!("systemctl {} failed: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim())
}
