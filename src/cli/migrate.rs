//! `lvsd migrate`: replaces another program by lvsd while clients are connected, or the other way round.

mod sync_daemons;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use failover::BootTime;
use ipnet::IpNet;
use lvsd::api::UnmanageQuery;
use lvsd::cluster::sync;
use lvsd::config::text::shell_word;
use lvsd::config::{Config, Interface, Purpose};
use lvsd::kernel::address::Addresses;
use lvsd::kernel::{InterfaceAddress, interface_names, lease_filter, missing_interface};
use lvsd::reconcile::state::Store;
use lvsd::rollout::last_loaded_copy;
use lvsd::status::Status;
use lvsd::support::format::error_text;

use super::output::Format;
use super::{client, operator, run};

use sync_daemons::StoppedDaemons;

const LVSD: &str = "lvsd";
const UNPROTECTED: &str = "clients may have to wait until the other program has its addresses";

/// How long a killed program may take to disappear.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The lifetime of the temporary VIP copies on `lo`. It covers stopping lvsd and starting the other program, for which systemd waits 90 s
/// each by default.
const HANDOVER_SECONDS: u32 = 180;

/// How long a started program may take to add its addresses. keepalived needs almost four seconds by default, and more on a busy
/// machine.
const TAKEOVER_SECONDS: u32 = 20;

#[derive(Args)]
pub(super) struct Options {
    /// The systemd unit of the other program, such as keepalived or ldirectord.
    unit: String,
    /// Stop lvsd, and start the other program in its place.
    #[arg(long)]
    back: bool,
}

pub(super) fn migrate(socket: &Path, config: &Path, options: &Options) -> anyhow::Result<ExitCode> {
    let Options { unit, back } = options;
    if *back {
        restore(socket, config, unit)?
    } else {
        replace(config, unit)?
    }
    Ok(ExitCode::SUCCESS)
}

/// Kills the previous load-balancer daemon before it can remove its services and addresses, and starts lvsd, which takes them over.
fn replace(file: &Path, unit: &str) -> anyhow::Result<()> {
    let config = super::load(&super::this_node(None), file)?;
    if is_running(LVSD) {
        bail!("lvsd runs already; stop it first with `systemctl stop lvsd`");
    }
    // With a missing interface, lvsd would start successfully but could not add the VIP.
    let links = Addresses::open()?.links()?;
    if let Some(why) = config.vips.iter().find_map(|vip| missing_interface(vip, &links)) {
        bail!(why);
    }
    if config.cluster.is_some()
        && let Err(error) = lease_filter::check_support()
    {
        eprintln!(
            "This kernel cannot enforce leases, so the VIPs of this machine will be missing for a few seconds: {}",
            error_text(&error)
        );
    }

    let mut stopped = StoppedDaemons::default();
    if let Err(error) = switch(&config, unit, &mut stopped) {
        // The stop also fails if lvsd has no unit, which must not keep the other program from starting.
        if let Err(stop_error) = stop_lvsd() {
            if is_running(LVSD) {
                return Err(stop_error);
            }
            eprintln!("{stop_error:#}");
        }
        stopped.start_again();
        systemctl(&["enable", unit])?;
        systemctl(&["restart", unit])?;
        return Err(error.context(format!("{unit} runs again")));
    }
    println!(
        "lvsd has replaced {unit}; `lvsd status` shows its state, and `lvsd migrate --back {}` undoes this",
        shell_word(unit)
    );
    Ok(())
}

/// Takes the steps of a migration that a failure has to undo.
fn switch(config: &Config, unit: &str, stopped: &mut StoppedDaemons) -> anyhow::Result<()> {
    disable_and_kill(unit)?;
    // If lvsd copies no connections, the operator may still rely on the present sync daemons.
    if config.syncs_connections() {
        stopped.stop_foreign()?;
        // The operator may interrupt a slow start, and then needs the settings of the daemons.
        stopped.report(unit);
    }
    start_lvsd()
}

/// Kills all processes of a unit, and disables it.
fn disable_and_kill(unit: &str) -> anyhow::Result<()> {
    systemctl(&["disable", unit])?;
    let suffix = if unit.contains('.') { "" } else { ".service" };
    let drop_ins = PathBuf::from(format!("/run/systemd/system/{unit}{suffix}.d"));
    // systemd applies drop-ins in lexical order, and the last setting wins.
    let no_restart = drop_ins.join("zz-lvsd-migrate.conf");
    fs::create_dir_all(&drop_ins)
        .and_then(|()| fs::write(&no_restart, "[Service]\nRestart=no\n"))
        .with_context(|| format!("write {}", no_restart.display()))?;

    // The drop-in is removed even if the kill fails.
    let killed = systemctl(&["daemon-reload"]).and_then(|()| kill(unit));
    fs::remove_file(&no_restart).with_context(|| format!("delete {}", no_restart.display()))?;
    systemctl(&["daemon-reload"])?;
    killed
}

fn kill(unit: &str) -> anyhow::Result<()> {
    // Send SIGSTOP first, so that no child process can react to the death of its parent.
    for signal in ["SIGSTOP", "SIGKILL"] {
        if is_running(unit) {
            systemctl(&["kill", "--signal", signal, unit])?;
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
fn stop_lvsd() -> anyhow::Result<()> {
    systemctl(&["disable", "--now", LVSD])?;
    systemctl(&["unset-environment", run::ADOPT_VARIABLE])?;
    if let Err(error) = lease_filter::remove_all() {
        eprintln!("the filters that enforce leases stay: {error}");
    }
    sync::remove().context("stop the synchronisation of connections")
}

/// Stops lvsd so that the kernel keeps its services and addresses, and starts the previous load-balancer daemon.
fn restore(socket: &Path, file: &Path, unit: &str) -> anyhow::Result<()> {
    let mut addresses = Vec::new();
    if let Some(status) = daemon_status(socket)? {
        for vip in status.vips.into_iter().filter(|vip| vip.mine) {
            addresses.extend(vip.addresses);
            // Unmanage the VIP, or another director would take it over when lvsd stops.
            if let Some(cluster) = &status.cluster {
                // The other program adds the addresses again, so they need no lease that outlasts the daemon.
                let query = UnmanageQuery { vip: vip.name, force: cluster.enforcement_error.is_some() };
                let exit_code = operator::unmanage(socket, &query, Format { json: false })?;
                if exit_code != ExitCode::SUCCESS {
                    bail!("lvsd still runs");
                }
            }
        }
    } else {
        match remaining_vips(file) {
            Ok(vips) => addresses.extend(vips),
            Err(error) => eprintln!("{UNPROTECTED}: {error:#}"),
        }
    }

    let mut kernel = Addresses::open()?;
    let copies = local_copies(&addresses, &kernel.list()?);
    add_for(&mut kernel, &copies, HANDOVER_SECONDS);
    stop_lvsd()?;
    systemctl(&["enable", "--now", unit])?;
    // Adding the copies again resets their lifetime: they now only have to last until the started program has added its addresses.
    add_for(&mut kernel, &copies, TAKEOVER_SECONDS);
    println!("{unit} has replaced lvsd");
    Ok(())
}

/// `None` if lvsd's unit is stopped, or has no daemon that answers because systemd keeps restarting the unit.
fn daemon_status(socket: &Path) -> anyhow::Result<Option<Status>> {
    if !is_running(LVSD) {
        return Ok(None);
    }
    client::converse(socket, async |daemon| match daemon.get("/v1/status", &()).await {
        Err(error) if client::is_interrupted(&error) && !is_ready(LVSD) => Ok(None),
        answer => answer.map(Some),
    })
}

/// The addresses that this machine serves without a daemon: the VIPs of a single director, or the VIPs with endless leases.
fn remaining_vips(file: &Path) -> anyhow::Result<Vec<IpNet>> {
    // A wrong edit of the file can be the reason why lvsd does not run.
    let source = last_loaded_copy(&Store::default_directory()).unwrap_or_else(|| file.to_owned());
    let text = fs::read(&source).with_context(|| format!("read {}", source.display()))?;
    let config = Config::parse_for(&Purpose::Description, file, &text)
        .map_err(|report| super::file_error(&source, &report))?;
    let config = interface_names::resolve(config, &[]);

    let kernel = Addresses::open()?.read()?;
    let leases = lease_filter::last_leases().unwrap_or_default();
    let remains = |net: &IpNet| {
        let may_answer = config.cluster.is_none() || leases.get(&net.addr()) == Some(&BootTime::MAX);
        may_answer && kernel.owns(&config, net.addr())
    };
    Ok(config.vips.iter().flat_map(|vip| &vip.addresses).copied().filter(remains).collect())
}

/// Returns the addresses to add to the loopback interface until the other program has its own.
///
/// keepalived removes its addresses when it starts, and adds them again later. Meanwhile, the kernel would forward the packets of
/// clients instead of accepting them.
fn local_copies(addresses: &[IpNet], present: &BTreeSet<InterfaceAddress>) -> Vec<InterfaceAddress> {
    let interface = Interface::new("lo").expect("a valid name");
    let mut copies = Vec::new();
    for address in addresses {
        let net = address.addr().into();
        copies.push(InterfaceAddress { interface: interface.clone(), net });
    }
    // Leave addresses alone that the administrator has already added to `lo`.
    copies.retain(|copy| !copy.is_in(present));
    copies
}

fn add_for(kernel: &mut Addresses, copies: &[InterfaceAddress], seconds: u32) {
    for copy in copies {
        if let Err(error) = kernel.add_for(&copy.interface, copy.net, seconds) {
            eprintln!("{UNPROTECTED}: {error}");
        }
    }
}

/// Whether a systemd unit has processes. A unit generated from an init script can be active without processes.
fn is_running(unit: &str) -> bool {
    !matches!(property(unit, "SubState").as_str(), "" | "dead" | "exited" | "failed")
}

/// Whether the daemon of a systemd unit has finished its start, and is not stopping.
fn is_ready(unit: &str) -> bool {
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
    let output = Command::new("systemctl").args(arguments).stdin(Stdio::null()).output();
    let output = output
        .context("cannot run systemctl; without systemd, follow the steps in docs/migration/steps.md")?;
    if output.status.success() {
        return Ok(());
    }
    bail!("systemctl {} failed: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_copies_omit_what_the_administrator_added() {
        let vips = ["192.0.2.10/24", "2001:db8::10/64", "192.0.2.11/24"].map(|text| text.parse().unwrap());
        let present = ["192.0.2.10/24 on eth0", "192.0.2.11/32 on lo"].map(|text| text.parse().unwrap());
        let copies = local_copies(&vips, &present.into());
        let copies: Vec<_> = copies.iter().map(ToString::to_string).collect();
        assert_eq!(copies, ["192.0.2.10/32 on lo", "2001:db8::10/128 on lo"]);
    }
}
