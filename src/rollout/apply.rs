//! `lvsd apply` up to the commit: each node tries the file, and then stores it. An error until then has changed nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use failover::core::ProposalError;
use failover::rollout::{Author, Checksum, Origin, Revision, Stage};
use futures_util::future::join_all;

use super::Rollout;
use super::callee::{nodes_of, reduced, store, try_file};
use super::message::{Message, NodePlan, Text};
use super::node::Node;
use super::outcome::{self, Outcome, Report};
use super::peers::Peer;
use super::storage::checksum;
use crate::cluster::EditError;
use crate::config::{Config, Purpose, Vip, VirtualService};
use crate::support::events::{Cause, Kind};
use crate::support::format::listed;

/// The most characters of a comment, which becomes a part of the CIB.
const MAX_COMMENT: usize = 1000;
/// The most services or VIPs that a refusal names.
const MAX_LISTED: usize = 5;
/// The lowest [format level](failover::wire) at which nodes accept `source_addresses` of another VIP, and the `new_keys` of a VIP.
const NEW_SETTINGS_LEVEL: u8 = 5;
pub(super) const NODES_REMEDY: &str = "Only `lvsd cluster join` and `lvsd cluster remove` change them";

/// The options of `lvsd apply` and `lvsd rollback`.
#[derive(Default)]
pub struct Options {
    /// The name of the file in error messages.
    pub file: Option<String>,
    pub force: bool,
    pub overwrite: bool,
    pub dry_run: bool,
    pub confirm: Option<Duration>,
    /// The version on which the file is based.
    pub base: Option<u64>,
    pub user: Option<String>,
    pub comment: Option<String>,
    /// Only for `lvsd cluster`.
    pub members: Option<MemberChange>,
}

pub struct MemberChange {
    /// The names of the nodes after the change.
    pub(super) names: Vec<String>,
    /// The file that the change replaces, which can be a reload that is no version.
    pub(super) former: Checksum,
}

impl Rollout {
    pub async fn apply(&self, text: &[u8], options: Options) -> Report {
        match prepare(&self.0).await {
            Ok(()) => run(&self.0, text.into(), Origin::Apply, options).await,
            Err(error) => Report::default().refused(&error),
        }
    }
}

/// Brings this node up to date, and fails if it cannot change the cluster now.
pub(super) async fn prepare(node: &Node) -> anyhow::Result<()> {
    ensure!(!node.is_witness(), "this node is a witness; run the command on a director");
    if let Some(peers) = &node.peers {
        let report = Arc::clone(&peers.report.borrow());
        ensure!(
            !peers.has_earlier_release(),
            "a node has an earlier release, which accepts no files. Upgrade all nodes, or copy the file to each node and run `lvsd reload` there"
        );
        ensure!(
            peers.trust().is_some(),
            "{} is not set up for changes of the whole cluster; run `lvsd allow-apply` on each node",
            node.name
        );
        ensure!(
            report.view.quorate,
            "{} hears no majority of the nodes; `lvsd status` shows them",
            node.name
        );
    }
    node.catch_up().await?;
    ensure!(node.peers.is_some() == node.cluster().is_some(), "the daemon is busy; try again");
    Ok(())
}

pub(super) async fn run(node: &Node, text: Text, origin: Origin, options: Options) -> Report {
    let takes_part = |peer: &Peer| {
        peer.is_heard && options.members.as_ref().is_none_or(|it| it.names.contains(&peer.name))
    };
    let (base, peers) = (node.revision(), node.others().into_iter().filter(takes_part).collect());
    let former = options.members.as_ref().map(|it| it.former).or_else(|| Some(base.as_ref()?.file));
    let former = former.unwrap_or_else(|| node.state().active);
    let mut change = Change { node, peers, base, former, text, origin, options, report: Report::default() };
    match change.propose().await {
        Ok(Some(revision)) => outcome::wait(node, &revision, change.report).await,
        Ok(None) => change.report,
        Err(error) => change.report.refused(&error),
    }
}

struct Change<'a> {
    node: &'a Node,
    /// The other nodes that were heard at the start.
    peers: Vec<Peer>,
    base: Option<Revision>,
    former: Checksum,
    text: Text,
    origin: Origin,
    options: Options,
    report: Report,
}

impl Change<'_> {
    /// Returns the revision if the cluster has committed it, or may have.
    async fn propose(&mut self) -> anyhow::Result<Option<Revision>> {
        self.check_base()?;
        self.check_nodes().await?;
        self.check_new_settings().await?;
        let for_witness = self.for_witness(&self.text).await;
        self.try_everywhere(for_witness.as_deref().unwrap_or_default()).await?;
        self.check_interfaces().await?;
        let version = self.base.as_ref().map(|it| it.version);
        if self.is_unchanged().await {
            let hint = if self.report.differences.is_empty() {
                ""
            } else {
                "; `lvsd reload` reads separate files again"
            };
            self.report.end(Outcome::Unchanged, version, format!("nothing to change{hint}"));
            return Ok(None);
        }
        if self.options.dry_run {
            self.report.end(
                Outcome::Planned,
                version,
                "the file can be applied; nothing was changed".to_owned(),
            );
            return Ok(None);
        }
        if self.base.is_none() {
            // The directors have never agreed on a file, so only this director is known to have the file for a revert.
            let former = self.node.text(self.former).await?;
            self.store_everywhere(&former, &self.for_witness(&former).await?).await?;
        }
        self.store_everywhere(&self.text, &for_witness?).await?;
        self.commit().await.map(Some)
    }

    fn check_base(&self) -> anyhow::Result<()> {
        let Revision { version, is_guarded, confirm, .. } = self.base.clone().unwrap_or_default();
        let length = self.options.comment.as_ref().map_or(0, |it| it.chars().count());
        ensure!(length <= MAX_COMMENT, "the comment has {length} characters; shorten it to {MAX_COMMENT}");
        if self.options.base.is_some_and(|base| base != version) {
            bail!(conflict(version));
        }
        // A revert of this change would make its provisional base permanent.
        if self.origin == Origin::Apply || self.options.confirm.is_some() {
            ensure!(
                confirm.is_none(),
                "another change, version {version}, awaits its confirmation; run `lvsd confirm`, or `lvsd rollback` without --confirm"
            );
            ensure!(
                !is_guarded,
                "another change, version {version}, is in its first checks; try again after them"
            );
        }
        // A dead director must not prevent its own replacement.
        let has_second =
            self.options.members.is_none() && self.node.peers.as_ref().is_some_and(|it| it.directors() > 1);
        ensure!(
            !has_second || self.peers.iter().any(|it| it.is_director),
            "two directors must store the file, but no other director with `lvsd allow-apply` is heard. Start one, or edit this director's file and run `lvsd reload`"
        );
        Ok(())
    }

    /// Refuses other nodes, links or node keys than the current version has. The trial reports nodes that are invalid.
    async fn check_nodes(&self) -> anyhow::Result<()> {
        if self.options.members.is_some() || self.node.peers.is_none() {
            return Ok(());
        }
        let Some(new) = nodes_of(&self.text).await else { return Ok(()) };
        let current = nodes_of(&self.node.text(self.former).await?).await;
        ensure!(
            current.is_none_or(|it| it == new),
            "the file has other [cluster] nodes than the cluster. {NODES_REMEDY}; apply a file with the `nodes` of {}",
            self.node.file.display()
        );
        Ok(())
    }

    async fn for_witness(&self, text: &Text) -> anyhow::Result<Text> {
        if self.peers.iter().all(|it| it.is_director) {
            Ok(Text::default())
        } else {
            reduced(Arc::clone(text)).await
        }
    }

    /// Sends a file to the other nodes while this node does its `own` part. Returns each node's name and answer, this node's first.
    async fn on_all<T: serde::de::DeserializeOwned>(
        &self,
        message: Message,
        [full, reduced]: [&[u8]; 2],
        own: impl Future<Output = anyhow::Result<T>>,
    ) -> Vec<(String, anyhow::Result<T>)> {
        let calls = self
            .peers
            .iter()
            .map(|it| self.node.call(it, &message, if it.is_director { full } else { reduced }));
        let (own, others) = tokio::join!(own, join_all(calls));
        let others =
            self.peers.iter().zip(others).map(|(peer, answer)| (peer.name.clone(), answer.map(|it| it.0)));
        [(self.node.name.clone(), own)].into_iter().chain(others).collect()
    }

    async fn try_everywhere(&mut self, for_witness: &[u8]) -> anyhow::Result<()> {
        let file = self.options.file.as_deref().unwrap_or("the new file");
        let own = try_file(self.node, Arc::clone(&self.text), self.former, file);
        let message = Message::Try { base: self.former, name: file.to_owned() };
        let mut refusals = Vec::new();
        for (name, answer) in self.on_all(message, [&self.text, for_witness], own).await {
            let is_own = name == self.node.name;
            let mut plan = match answer {
                Ok(plan) => plan,
                // The other nodes would repeat the errors of an invalid file.
                Err(error) if is_own => bail!("{name}: {error:#}"),
                Err(error) => NodePlan { error: Some(format!("{error:#}")), ..NodePlan::default() },
            };
            if !plan.emptied.is_empty() && !self.options.force {
                let services = listed(&plan.emptied, MAX_LISTED);
                plan.error = Some(format!(
                    "service {services} would have no realserver; correct the file, or use --force"
                ));
            } else if plan.edited && self.options.members.is_some() {
                plan.error = Some(format!(
                    "its file was edited by hand, or is outdated; give it the active file of {} and run `lvsd reload` there, or run `lvsd apply --overwrite FILE` first",
                    self.node.name
                ));
            } else if plan.edited && !is_own && !self.options.overwrite {
                plan.error = Some("its file was edited by hand; --overwrite replaces that file, and keeps it in the history there".to_owned());
            }
            refusals.extend(plan.error.clone().map(|error| (name.clone(), error)));
            self.report.differences.append(&mut plan.differences);
            self.report.nodes.push(NodePlan { node: name, ..plan });
        }
        ensure!(refusals.is_empty(), outcome::by_nodes(refusals));
        Ok(())
    }

    /// Refuses a VIP that no director could own. One director with the interface suffices.
    async fn check_interfaces(&self) -> anyhow::Result<()> {
        let Some((own, others)) = self.report.nodes.split_first() else { return Ok(()) };
        let mut ownerless = own.without_interface.clone();
        for (peer, plan) in self.peers.iter().zip(others) {
            if peer.is_director {
                ownerless.retain(|vip| plan.without_interface.contains(vip));
            }
        }
        if ownerless.is_empty() || self.options.force {
            return Ok(());
        }
        // An interface that has failed must not block other changes.
        let before = self.describe(self.node.text(self.former).await?).await?.vips;
        let after = self.describe(Arc::clone(&self.text)).await?.vips;
        let is_unchanged = |vip: &Vip| {
            before.iter().any(|known| known.name == vip.name && known.selects_same_interface(vip))
        };
        ownerless.retain(|name| after.iter().any(|vip| vip.name.as_str() == name && !is_unchanged(vip)));
        ensure!(
            ownerless.is_empty(),
            "vip {} would have no owner: no running director has its interface; correct `interface`, or use --force",
            listed(&ownerless, MAX_LISTED)
        );
        Ok(())
    }

    /// A node that is down cannot refuse the file in the trial, but would get it later.
    async fn check_new_settings(&self) -> anyhow::Result<()> {
        let Some(peers) = &self.node.peers else { return Ok(()) };
        let has_level = {
            let view = &peers.report.borrow().view;
            let has_level = view.format_level >= NEW_SETTINGS_LEVEL;
            // The level covers only the nodes that were heard. This node has no silence either.
            let unheard = view.nodes().filter(|(_, node)| node.silence.is_none()).count();
            if has_level && unheard <= 1 {
                return Ok(());
            }
            has_level
        };
        let used = self.new_settings(Arc::clone(&self.text)).await?;
        let Some(first) = used.first() else { return Ok(()) };
        ensure!(has_level, "a node has an earlier release, which {first}; upgrade all nodes first");
        let former = self.new_settings(self.node.text(self.former).await?).await?;
        match used.difference(&former).next() {
            Some(added) => {
                bail!(
                    "a node that is down may have an earlier release, which {added}; start or remove that node first"
                )
            }
            None => Ok(()),
        }
    }

    /// Why a node below [`NEW_SETTINGS_LEVEL`] would refuse a file.
    async fn new_settings(&self, text: Text) -> anyhow::Result<BTreeSet<String>> {
        let config = self.describe(text).await?;
        let keys = config.vips.iter().flat_map(|vip| &vip.new_keys);
        let mut reasons: BTreeSet<_> = keys.map(|key| format!("does not know `{key}` of a vip")).collect();
        if config.services.iter().any(VirtualService::has_separate_source) {
            reasons.insert("accepts only a service's own addresses in `source_addresses`".to_owned());
        }
        if config.vips.iter().any(|vip| vip.declared_interface.is_auto()) {
            reasons.insert("does not know interface = \"auto\"".to_owned());
        }
        let of_vips = config.vips.iter().flat_map(|vip| &vip.monitors).map(|own| &own.monitor);
        let mut monitors = config.cluster.iter().flat_map(|cluster| &cluster.monitors).chain(of_vips);
        if monitors.any(|monitor| matches!(monitor.check, healthcheck::Check::Link(_))) {
            reasons.insert("does not know monitors of the type \"link\"".to_owned());
        }
        if config.host.tcx.is_some() {
            reasons.insert("does not know `tcx` of [host]".to_owned());
        }
        Ok(reasons)
    }

    /// The VIPs and services of a file. Empty if the file is invalid here.
    async fn describe(&self, text: Text) -> anyhow::Result<Config> {
        let path = self.node.file.clone();
        let parse = move || Config::parse_for(&Purpose::Description, &path, &text);
        Ok(tokio::task::spawn_blocking(parse).await?.unwrap_or_default())
    }

    async fn is_unchanged(&self) -> bool {
        if self.base.as_ref().is_none_or(|it| it.file != checksum(&self.text))
            || self.report.nodes.iter().any(|it| it.edited)
        {
            return false;
        }
        let mut all =
            self.node.exchange(&self.peers).await.into_iter().flatten().chain([self.node.progress()]);
        all.all(|it| it.stage == Stage::Done && it.reloaded.is_none())
    }

    async fn store_everywhere(&self, text: &Text, for_witness: &[u8]) -> anyhow::Result<()> {
        let answers =
            self.on_all(Message::Store, [text, for_witness], store(self.node, Arc::clone(text))).await;
        let errors: Vec<_> =
            answers.into_iter().filter_map(|(name, it)| Some((name, format!("{:#}", it.err()?)))).collect();
        ensure!(errors.is_empty(), outcome::by_nodes(errors));
        Ok(())
    }

    async fn commit(&self) -> anyhow::Result<Revision> {
        let Self { node, options, .. } = self;
        let author = Author {
            user: options.user.clone(),
            comment: options.comment.clone(),
            ..node.author(self.origin)
        };
        let others = node.others().into_iter().filter(|_| options.overwrite).map(|it| it.name);
        let current = node.revision();
        let mut revision = Revision {
            former: Some(self.former),
            is_guarded: self.origin == Origin::Apply && !options.force,
            confirm: options.confirm,
            overwrite: others.chain([node.name.clone()]).collect(),
            ..Revision::change(current.as_ref(), checksum(&self.text), author)
        };
        node.number(&mut revision);
        let has_base = current.map(|it| it.version) == self.base.as_ref().map(|it| it.version);
        match if has_base { node.commit(&revision).await } else { Ok(false) } {
            Ok(true) | Err(EditError::Declined(ProposalError::Uncertain)) => {}
            // The answer of the DC was lost, and the repeated proposal has met its first copy.
            Ok(false) if node.revision().is_some_and(|it| it.author == revision.author) => {}
            Ok(false) => bail!(conflict(node.revision().unwrap_or_default().version)),
            Err(error) => bail!("the cluster has not accepted the change: {error}"),
        }
        let what = format!("{} of version {}", self.origin, revision.version);
        node.events.record(Kind::OperatorCommand, node.file.display().to_string(), what, Cause::Operator);
        Ok(revision)
    }
}

fn conflict(version: u64) -> String {
    format!(
        "another change was first, and the version is now {version}; `lvsd history` shows its differences"
    )
}
