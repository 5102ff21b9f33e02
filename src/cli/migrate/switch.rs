//! Replaces the other program on this machine.

use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use lvsd::cluster::sync;
use lvsd::config::Config;
use lvsd::kernel::lease_filter;
use lvsd::reconcile::state::Store;

use super::keepalived;
use super::sync_daemons::StoppedDaemons;
use super::virtual_mac::MovedAddresses;
use crate::cli::output::print_remark;
use crate::cli::run;
use crate::cli::systemd::{is_running, property, systemctl};

pub(super) const LVSD: &str = "lvsd";

/// How long a killed program may take to disappear.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Kills the other program before it can remove its services and addresses, and starts lvsd, which takes them over. If that fails, the other
/// program runs again. Returns the sync daemons that it has stopped.
pub(super) fn replace(config: &Config, unit: &str) -> anyhow::Result<StoppedDaemons> {
    let mut stopped = StoppedDaemons::default();
    let mut moved = MovedAddresses::default();
    let Err(error) = switch(config, unit, &mut stopped, &mut moved) else { return Ok(stopped) };
    // The stop also fails if lvsd has no unit, which must not keep the other program from starting.
    if let Err(stop_error) = stop_lvsd() {
        if is_running(LVSD) {
            return Err(stop_error);
        }
        print_remark(format_args!("{stop_error:#}"));
    }
    stopped.start_again();
    moved.remove();
    restart(unit)?;
    Err(error.context(format!("{unit} runs again")))
}

pub(super) fn restart(unit: &str) -> anyhow::Result<()> {
    systemctl(&["enable", unit])?;
    systemctl(&["restart", unit])
}

/// Takes the steps of a migration that a failure has to undo.
fn switch(
    config: &Config,
    unit: &str,
    stopped: &mut StoppedDaemons,
    moved: &mut MovedAddresses,
) -> anyhow::Result<()> {
    disable_and_kill(unit)?;
    moved.take_from_virtual_macs(config)?;
    // If lvsd copies no connections, the operator may still rely on the present sync daemons.
    if config.syncs_connections() {
        stopped.stop_foreign()?;
        // The operator may interrupt a slow start, and then needs the settings of the daemons.
        stopped.report(unit);
    }
    start_lvsd()?;
    // This step comes last, because no lease protects the addresses until lvsd runs.
    keepalived::remove_tables();
    Ok(())
}

/// Kills the program of a unit, and disables the unit.
fn disable_and_kill(unit: &str) -> anyhow::Result<()> {
    systemctl(&["disable", unit])?;
    let suffix = if unit.contains('.') { "" } else { ".service" };
    let drop_ins = PathBuf::from(format!("/run/systemd/system/{unit}{suffix}.d"));
    // systemd applies drop-ins in lexical order, and the last setting wins.
    let no_restart = drop_ins.join("zz-lvsd-migrate.conf");
    fs::create_dir_all(&drop_ins)
        .and_then(|()| fs::write(&no_restart, "[Service]\nRestart=no\nKillMode=process\n"))
        .with_context(|| format!("cannot write {}", no_restart.display()))?;

    // The drop-in is removed even if the kill fails.
    let killed = systemctl(&["daemon-reload"]).and_then(|()| kill(unit));
    fs::remove_file(&no_restart).with_context(|| format!("cannot delete {}", no_restart.display()))?;
    systemctl(&["daemon-reload"])?;
    killed
}

fn kill(unit: &str) -> anyhow::Result<()> {
    // The other processes in keepalived's unit are servers that its scripts have started. Those of Heartbeat's unit include ldirectord.
    let main = property(unit, "MainPID").parse().ok().filter(|main| keepalived::is_keepalived(*main));
    if let Some(main) = main {
        keepalived::kill(main);
    } else {
        // Send SIGSTOP first, so that no child process can react to the death of its parent.
        for signal in ["SIGSTOP", "SIGKILL"] {
            if is_running(unit) {
                systemctl(&["kill", "--signal", signal, unit])?;
            }
        }
    }
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while is_running(unit) {
        if Instant::now() > deadline {
            bail!("{unit} still runs after SIGKILL");
        }
        sleep(Duration::from_millis(20));
    }
    Ok(())
}

fn start_lvsd() -> anyhow::Result<()> {
    // The variable stays set until the next boot: if lvsd restarts, other directors may still run the other program.
    systemctl(&["set-environment", &format!("{}=1", run::ADOPT_VARIABLE)])?;
    systemctl(&["enable", "--now", LVSD]).context("lvsd does not start; `journalctl -u lvsd` has the reason")
}

/// Stops lvsd. Another program can then take over its services and addresses.
pub(super) fn stop_lvsd() -> anyhow::Result<()> {
    systemctl(&["disable", "--now", LVSD])?;
    systemctl(&["unset-environment", run::ADOPT_VARIABLE])?;
    if let Err(error) = lease_filter::remove_all() {
        print_remark(format_args!("the filters that enforce leases stay: {error}"));
    }
    sync::remove(&Store::default_directory()).context("cannot stop the synchronisation of connections")
}
