//! The director that has the imported file, and leads all machines through the migration.

mod listener;

use std::collections::BTreeMap;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use failover::keys::KeyRing;
use lvsd::api::Reply;
use lvsd::config::text::shell_word;
use lvsd::config::{Cluster, Config, NoQuorumPolicy, Role};
use lvsd::kernel::random;
use lvsd::support::threads;
use tokio::runtime::Runtime;

use super::message::{Answer, Order, Report, Step};
use super::participant::Participant;
use crate::cli::client::converse;
use crate::cli::member::Machine;
use listener::Follower;

use crate::cli::output::print_progress;

/// The longest step kills the other program and starts lvsd. If that fails, systemd can take 90 s for each start and each stop.
const STEP_TIMEOUT: Duration = Duration::from_mins(6);
/// How long the new cluster may take after its `initdead` to elect a leader and to store the file as a version.
const FORMING_TIME: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_secs(1);

/// Migrates this director together with all other nodes of `config`.
pub(in crate::cli::migrate) fn lead(
    socket: &Path,
    file: &Path,
    unit: &str,
    config: &Config,
) -> anyhow::Result<()> {
    let (machine, identity) = Machine::open(None, Role::Director, file)?;
    let name = machine.name.clone();
    let text = config.text.expose().clone();
    let me = Participant::prepare(machine, socket, Some(unit), text.clone())?;
    check_failover(&me.cluster)?;

    let mut node_keys = BTreeMap::from([(name.clone(), identity.key())]);
    let runtime = threads::runtime()?;
    let followers = runtime.block_on(listener::receive(&me.cluster, me.me()?, identity, unit, text))?;
    node_keys.extend(followers.iter().map(|follower| (follower.name.clone(), follower.key)));

    let mut migration = Migration { runtime, name, me, followers, switched_owners: Vec::new() };
    let result = migration.run(socket, unit, node_keys);
    migration.finish(&result);
    print_progress(result?);
    Ok(())
}

/// The other program has failed over between two machines, so lvsd must not silently stop doing that.
fn check_failover(cluster: &Cluster) -> anyhow::Result<()> {
    ensure!(
        cluster.nodes.len() > 2 || cluster.tie_break.is_some() || cluster.policy == NoQuorumPolicy::Ignore,
        "two machines cannot fail over without a third vote; repeat the import with --gateway auto, or with --witness NAME=ADDRESS"
    );
    Ok(())
}

struct Migration<'a> {
    /// Drives the streams to the followers. The steps of this machine start runtimes of their own.
    runtime: Runtime,
    name: String,
    me: Participant<'a>,
    followers: Vec<Follower>,
    /// The owners of VIPs that have got the order to start lvsd.
    switched_owners: Vec<String>,
}

impl Migration<'_> {
    /// Returns the summary for the operator.
    fn run(
        &mut self,
        socket: &Path,
        unit: &str,
        node_keys: BTreeMap<String, [u8; 32]>,
    ) -> anyhow::Result<String> {
        let all: Vec<String> = node_keys.keys().cloned().collect();
        let begin_again = |error| {
            anyhow!(
                "{error:#}\n{unit} runs on all directors. Correct this, and begin again on the first one."
            )
        };
        self.take(&Step::TestLinks, &all).map_err(begin_again)?;
        if let Err(error) = self.switch(&all, node_keys) {
            self.undo(&all, unit).map_err(|failure| anyhow!("{error:#}\n{failure:#}"))?;
            return Err(begin_again(error));
        }

        convert(socket, &self.me.cluster).map_err(|error| {
            anyhow!("lvsd runs on all machines, but its cluster is not joined yet: {error:#}\nSee `lvsd status`, and run `lvsd cluster convert`.")
        })?;
        Ok(format!(
            "lvsd has replaced {unit} on all directors. `lvsd status` shows the cluster, and `lvsd apply` changes its file.\n\
             To undo this, run `lvsd migrate --back {}` on each director, on the owner of the VIPs first.",
            shell_word(unit)
        ))
    }

    fn switch(&mut self, all: &[String], node_keys: BTreeMap<String, [u8; 32]>) -> anyhow::Result<()> {
        let install = Step::Install { heartbeat_keys: KeyRing::generate(random()?).to_text(), node_keys };
        let (me, others): (Vec<_>, Vec<_>) = all.iter().cloned().partition(|name| *name == self.name);
        let mut owners = self.take(&install, &others)?;
        owners.extend(self.take(&install, &me)?);

        let is_witness =
            |name: &String| self.me.cluster.node(name).is_some_and(|node| node.role == Role::Witness);
        let (witnesses, directors): (Vec<_>, Vec<_>) = all.iter().cloned().partition(is_witness);
        let (owners, backups): (Vec<_>, Vec<_>) =
            directors.into_iter().partition(|name| owners.contains(name));
        self.start_lvsd(&witnesses)?;
        self.start_lvsd(&backups)?;
        self.switched_owners.clone_from(&owners);
        self.start_lvsd(&owners)
    }

    fn start_lvsd(&mut self, names: &[String]) -> anyhow::Result<()> {
        self.take(&Step::Switch, names)?;
        if !names.is_empty() {
            print_progress(format_args!("lvsd runs on {}.", names.join(" and ")));
        }
        Ok(())
    }

    /// The owners return first. If one of them may still run lvsd, the other program on a backup would take its VIP, so the backups stay.
    fn undo(&mut self, all: &[String], unit: &str) -> anyhow::Result<()> {
        let word = shell_word(unit);
        let (owners, others): (Vec<_>, Vec<_>) =
            all.iter().cloned().partition(|name| self.switched_owners.contains(name));
        self.take(&Step::Undo, &owners).map_err(|error| {
            anyhow!(
                "Not all owners of VIPs have returned to {unit}, so lvsd stays on the other machines:\n{error:#}\n\
                 If `lvsd status` shows all nodes, finish with `lvsd cluster convert`. Otherwise run `lvsd migrate --back {word}` on each \
                 director, on the owners first."
            )
        })?;
        self.take(&Step::Undo, &others).map_err(|error| {
            anyhow!("Not all machines have returned to {unit}:\n{error:#}\nRun `lvsd migrate --back {word}` on those directors.")
        })?;
        Ok(())
    }

    /// Has these machines take a step at the same time. Returns those that have a VIP.
    fn take(&mut self, step: &Step, names: &[String]) -> anyhow::Result<Vec<String>> {
        let order = Order::Step(step.clone());
        let mut followers: Vec<_> =
            self.followers.iter_mut().filter(|follower| names.contains(&follower.name)).collect();
        for follower in &mut followers {
            // The missing answer shows that a follower has left. The others still get the order, which can be `Undo`.
            let _ = self.runtime.block_on(follower.channel.send(&order));
        }

        let mut results = Vec::new();
        if names.contains(&self.name) {
            results.push((self.name.clone(), self.me.take(step)));
        }
        for follower in followers {
            let answer = self.runtime.block_on(follower.channel.receive::<Answer<Report>>(STEP_TIMEOUT));
            let answer = answer.context("the command there has ended or hangs");
            results
                .push((follower.name.clone(), answer.and_then(|answer| answer.map_err(listener::reported))));
        }

        let mut owners = Vec::new();
        let mut errors = Vec::new();
        for (name, result) in results {
            match result {
                Ok(Report { has_vip: true }) => owners.push(name),
                Ok(Report { has_vip: false }) => {}
                Err(error) => errors.push(format!("{name}: {error:#}")),
            }
        }
        ensure!(errors.is_empty(), errors.join("\n"));
        Ok(owners)
    }

    fn finish(&mut self, result: &anyhow::Result<String>) {
        let order = Order::Finish(result.as_ref().cloned().map_err(|error| format!("{error:#}")));
        for follower in &mut self.followers {
            // A follower that has left needs no result.
            let _ = self.runtime.block_on(follower.channel.send(&order));
        }
    }
}

/// Repeats `lvsd cluster convert` until the new cluster is ready for it.
fn convert(socket: &Path, cluster: &Cluster) -> anyhow::Result<()> {
    let deadline = Instant::now() + cluster.initdead + FORMING_TIME;
    loop {
        let reply = converse(socket, async |daemon| {
            daemon.post_as_user("/v1/cluster/convert", &(), Vec::new()).await
        });
        let why = match reply {
            Ok(Reply { done: true, .. }) => return Ok(()),
            Ok(Reply { message, .. }) => message,
            Err(error) => format!("{error:#}"),
        };
        if Instant::now() > deadline {
            bail!(why);
        }
        sleep(RETRY);
    }
}
