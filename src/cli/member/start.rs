//! Starts the daemon of a machine that has joined, or says how to start it.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use lvsd::api::SOCKET;
use lvsd::config::Role;
use lvsd::config::text::shell_word;
use lvsd::daemon::node_name;
use lvsd::status::Status;

use super::{Machine, files};
use crate::cli::DEFAULT_CONFIG;
use crate::cli::allow_apply::write_drop_in;
use crate::cli::client::{TIMEOUT, converse, within};
use crate::cli::systemd::{property, systemctl};

const DIRECTOR_UNIT: &str = "lvsd.service";
pub(in crate::cli) const WITNESS_UNIT: &str = "lvsd-witness.service";
const HEARD_TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy)]
struct Units {
    /// The systemd unit for this machine's role.
    unit: &'static str,
    /// The systemd unit for the other role.
    other: &'static str,
}

pub(in crate::cli) struct Start<'a> {
    machine: &'a Machine,
    socket: &'a Path,
    /// The systemd units, or why no unit can run this node.
    units: Result<Units, &'static str>,
    is_manual: bool,
}

impl<'a> Start<'a> {
    pub(in crate::cli) fn choose(
        machine: &'a Machine,
        socket: &'a Path,
        is_manual: bool,
    ) -> anyhow::Result<Self> {
        let units = match machine.role {
            Role::Director => Units { unit: DIRECTOR_UNIT, other: WITNESS_UNIT },
            Role::Witness => Units { unit: WITNESS_UNIT, other: DIRECTOR_UNIT },
        };
        let units = if !Path::new("/run/systemd/system").exists() {
            Err("systemd does not run here")
        } else if !machine.state.is_used_by_unit || machine.file != Path::new(DEFAULT_CONFIG) {
            Err("The systemd unit would use other files")
        } else if !node_name(None)?.eq_ignore_ascii_case(&machine.name) {
            Err("The systemd unit would use the host name")
        } else if !is_installed(units.unit) {
            Err("The systemd unit is missing or masked")
        } else {
            Ok(units)
        };
        Ok(Self { machine, socket, units, is_manual })
    }

    /// Stops the unit of a retired node. Without a unit, the lock of the state directory asks the operator to stop the daemon.
    pub(in crate::cli) fn stop(&self) -> anyhow::Result<()> {
        let Ok(Units { unit, .. }) = self.units else { return Ok(()) };
        systemctl(&["stop", unit])
    }

    /// Makes sure that a reboot starts no unit of the wrong role, or without its write access.
    pub(in crate::cli) fn prepare(&self) -> anyhow::Result<()> {
        let Ok(Units { unit, other }) = self.units else { return Ok(()) };
        if unit == DIRECTOR_UNIT
            && let Some(directory) = files::target(&self.machine.file).parent()
            && let Some(of_link) = self.machine.file.parent()
        {
            let directory = directory.canonicalize()?;
            // `lvsd cluster rotate-key` replaces `authkeys`, which is beside a symbolic link and not beside its target.
            let of_link = of_link.canonicalize()?;
            let mut directories = vec![directory.as_path(), of_link.as_path()];
            directories.dedup();
            write_drop_in(&directories)?;
        }
        if is_installed(other) {
            systemctl(&["disable", "--no-reload", other])?;
        }
        if !self.is_manual {
            systemctl(&["enable", "--no-reload", unit])?;
        }
        systemctl(&["daemon-reload"])
    }

    /// Returns lines for the operator.
    pub(in crate::cli) fn run(&self) -> anyhow::Result<String> {
        match self.units {
            Err(why) => Ok(format!("{why}. {}", self.instruction())),
            Ok(Units { unit, .. }) if self.is_manual => {
                Ok(format!("Start the daemon with:\n\n  systemctl enable --now {unit}\n"))
            }
            Ok(Units { unit, .. }) => {
                systemctl(&["start", unit])?;
                self.until_heard(unit)?;
                Ok(format!("{unit} is enabled and runs, and the cluster hears it"))
            }
        }
    }

    fn instruction(&self) -> String {
        let Machine { name, file, state, .. } = self.machine;
        let quoted = |path: &Path| shell_word(&path.to_string_lossy()).to_string();
        let mut words = Vec::new();
        if state.path != Path::new("/var/lib/lvsd") {
            words.push(format!("STATE_DIRECTORY={}", quoted(&state.path)));
        }
        words.push(format!("lvsd run --node {name}"));
        if file != Path::new(DEFAULT_CONFIG) {
            words.push(format!("-c {}", quoted(file)));
        }
        if self.socket != Path::new(SOCKET) {
            words.push(format!("--socket {}", quoted(self.socket)));
        }

        let user = if state.owner.is_some() { " as the owner of its state directory" } else { "" };
        format!("Start the daemon{user} with:\n\n  {}\n", words.join(" "))
    }

    fn until_heard(&self, unit: &str) -> anyhow::Result<()> {
        let name = &self.machine.name;
        let deadline = Instant::now() + HEARD_TIMEOUT;
        loop {
            let answer = converse(self.socket, async |daemon| {
                within(TIMEOUT, daemon.get::<Status>("/v1/status", &())).await
            });
            let status = answer.with_context(|| {
                format!("{unit} has started, but has no status; see `journalctl -u {unit}`")
            })?;
            let nodes = status.cluster.iter().flat_map(|cluster| &cluster.nodes);
            let mut heard_peers = nodes.filter(|node| node.name != *name && node.state.is_heard());
            if heard_peers.any(|peer| peer.peers_heard.contains(name)) {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "{unit} runs, but exchanges no heartbeats with the cluster; see `lvsd status`, and allow the cluster's UDP port in the firewalls of all nodes"
            );
            sleep(POLL_INTERVAL);
        }
    }
}

fn is_installed(unit: &str) -> bool {
    property(unit, "LoadState") == "loaded"
}
