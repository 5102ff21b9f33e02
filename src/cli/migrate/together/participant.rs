//! The steps of one machine in a migration of the whole cluster.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, ensure};
use lvsd::cluster::peers::pin_keys_of;
use lvsd::config::edit::TieBreakHost;
use lvsd::config::{Cluster, Config, Node, TieBreak};
use lvsd::kernel::address::Addresses;
use lvsd::membership::tie_break_host;
use lvsd::support::files::write_privately;
use lvsd::support::paths::with_suffix;

use super::links;
use super::message::{Report, Step};
use crate::cli::client::block_on;
use crate::cli::member::start::{Start, WITNESS_UNIT};
use crate::cli::member::state::{Backups, StateDirectory};
use crate::cli::member::{Machine, files};
use crate::cli::migrate::checks::{self, has_vip};
use crate::cli::migrate::switch::{self, LVSD};
use crate::cli::migrate::sync_daemons::StoppedDaemons;
use crate::cli::systemd::{is_running, systemctl};

pub(super) struct Participant<'a> {
    machine: Machine,
    socket: &'a Path,
    /// The unit of the other program. `None` on a witness.
    unit: Option<&'a str>,
    text: Vec<u8>,
    config: Config,
    pub(super) cluster: Cluster,
    /// Whether lvsd may run here, or the other program may have ended.
    has_switched: bool,
    stopped_daemons: StoppedDaemons,
}

impl<'a> Participant<'a> {
    /// Checks that this machine can do its part with the cluster's file, and changes nothing.
    pub(super) fn prepare(
        machine: Machine,
        socket: &'a Path,
        unit: Option<&'a str>,
        text: Vec<u8>,
    ) -> anyhow::Result<Self> {
        let (config, cluster) = machine.parse(&text)?;
        let stopped_daemons = StoppedDaemons::default();
        let participant =
            Self { machine, socket, unit, text, config, cluster, has_switched: false, stopped_daemons };
        participant.check()?;
        Ok(participant)
    }

    pub(super) fn me(&self) -> anyhow::Result<&Node> {
        self.cluster.node(&self.machine.name).context("the file lacks this node")
    }

    fn check(&self) -> anyhow::Result<()> {
        let Self { machine, config, cluster, text, .. } = self;
        let present = Addresses::open()?.list()?;
        for link in &self.me()?.links {
            ensure!(
                present.iter().any(|address| address.net.addr() == *link),
                "the file gives {} the address {link}, which this machine lacks; correct --node of the import",
                machine.name
            );
        }
        // A running daemon has the lock of its state directory.
        machine.states().try_for_each(|state| state.lock().map(drop))?;
        files::test(&files::target(&machine.file), text.len())?;
        files::test(&cluster.keys, 1)?;
        let Some(unit) = self.unit else { return Ok(()) };

        if let Some(TieBreak::Gateway(gateway)) = cluster.tie_break {
            block_on(tie_break_host::check(TieBreakHost::Gateway(gateway), config, &machine.name))?;
        }
        // Relative paths in the draft must lead to the same files as later.
        let draft = with_suffix(&machine.file, ".trial");
        write_privately(&draft, text).with_context(|| format!("cannot write {}", draft.display()))?;
        let result = checks::check(config, &draft, unit);
        let _ = fs::remove_file(&draft);
        result
    }

    pub(super) fn take(&mut self, step: &Step) -> anyhow::Result<Report> {
        match step {
            Step::TestLinks => block_on(links::test(&self.cluster, self.me()?))?,
            Step::Install { heartbeat_keys, node_keys } => {
                let mut backups = Backups::default();
                self.install(heartbeat_keys, node_keys, &mut backups)
                    .map_err(|error| backups.mention_in(error))?;
            }
            Step::Switch => self.switch()?,
            Step::Undo => self.undo()?,
        }
        let kernel = Addresses::open()?.read()?;
        Ok(Report { has_vip: self.config.vips.iter().any(|vip| has_vip(&kernel, vip)) })
    }

    fn switch(&mut self) -> anyhow::Result<()> {
        let Some(unit) = self.unit else {
            // A witness that fails to start stays enabled.
            self.has_switched = true;
            return systemctl(&["enable", "--now", WITNESS_UNIT]);
        };
        let result = switch::replace(&self.config, unit);
        // After a failure, `replace` returns to the other program, which can fail too.
        self.has_switched = result.is_ok() || is_running(LVSD) || !is_running(unit);
        self.stopped_daemons = result?;
        Ok(())
    }

    fn undo(&self) -> anyhow::Result<()> {
        match self.unit {
            _ if !self.has_switched => {}
            Some(unit) => {
                switch::stop_lvsd()?;
                self.stopped_daemons.start_again();
                switch::restart(unit)?;
            }
            None => systemctl(&["disable", "--now", WITNESS_UNIT])?,
        }
        match fs::remove_file(&self.cluster.keys) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.with_context(|| format!("cannot remove {}", self.cluster.keys.display())),
        }
    }

    fn install(
        &self,
        heartbeat_keys: &str,
        node_keys: &BTreeMap<String, [u8; 32]>,
        backups: &mut Backups,
    ) -> anyhow::Result<()> {
        let machine = &self.machine;
        // The package enables the unit, and a reboot must not start lvsd beside the other program.
        systemctl(&["disable", "--no-reload", LVSD])?;
        for state in machine.states() {
            state.set_cluster_aside(&state.lock()?, backups)?;
        }
        machine.states().try_for_each(StateDirectory::forget_removal)?;

        let mut cluster = self.cluster.clone();
        for node in &mut cluster.nodes {
            node.key = node_keys.get(node.name.as_str()).copied();
        }
        machine.state.access(|directory| pin_keys_of(directory, &cluster))?;
        let is_manual = true;
        Start::choose(machine, self.socket, is_manual)?.prepare()?;
        files::write_config(&machine.file, &self.text, machine.state.owner)?;
        // A leader without these keys can begin again, so they come last.
        files::write_keys(&cluster.keys, heartbeat_keys.as_bytes(), machine.state.owner)
    }
}
