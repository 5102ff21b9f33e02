//! The rules for a new version that concern the whole cluster. Each node also admits the file by itself, in its trial.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{bail, ensure};
use failover::Feature;
use failover::core::NodeView;
use failover::rollout::{Directors, Obstacle, Origin};

use super::supersede::RECOVERY_REMEDY;
use super::{Proposal, conflict};
use crate::config::{Config, VirtualService};
use crate::rollout::document;
use crate::rollout::peers::Peers;
use crate::rollout::text::{Text, describe, keys_after_0_4};

/// The most characters of a comment, which becomes a part of the CIB.
const MAX_COMMENT: usize = 1000;
/// The feature of the latest release that has added a [`NewSetting`].
const LATEST_SETTINGS: Feature = Feature::SettingsAfter0_4;

/// A setting in a file that not every release accepts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct NewSetting {
    /// The feature of the nodes that accept the setting.
    feature: Feature,
    /// Why an earlier release refuses the file, such as "does not know `tcx` of \[host\]".
    refusal: String,
}

impl Proposal<'_> {
    /// Refuses a change that may not follow the current version now.
    pub(super) async fn check_base(&self) -> anyhow::Result<()> {
        let length = self.options.comment.as_ref().map_or(0, |comment| comment.chars().count());
        ensure!(length <= MAX_COMMENT, "the comment has {length} characters; shorten it to {MAX_COMMENT}");

        let version = self.base_version().unwrap_or_default();
        if self.options.base.is_some_and(|expected| expected != version) {
            bail!(conflict(version));
        }

        self.check_signer()?;
        let directors = Directors {
            total: self.context.peers.as_ref().map_or(1, Peers::directors),
            others_heard: self.peers.iter().filter(|peer| peer.is_director).count(),
            have_base: self.has_base().await?,
        };
        match self.change.obstacle(self.base.as_ref(), directors) {
            None => Ok(()),
            Some(Obstacle::Unconfirmed) => bail!(
                "another change, version {version}, awaits its confirmation; run `lvsd confirm`, or `lvsd rollback` without --confirm"
            ),
            Some(Obstacle::Guarded) => {
                bail!("another change, version {version}, is in its first checks; try again after them")
            }
            Some(Obstacle::NoSecondDirector) => bail!(
                "two directors must store the file, but no other director with `lvsd allow-apply` is heard. Start one, or use --single-copy: \
                 the other directors get the file when they return"
            ),
            Some(Obstacle::MissingBase) => bail!(
                "no running director has version {version}, and this file would undo that version unseen. Start a director that has \
                 the version, or use --supersede"
            ),
            Some(Obstacle::NothingToSupersede) => {
                bail!("a running director has version {version}; read `lvsd history`, and omit --supersede")
            }
            Some(Obstacle::NoWayBack) => {
                bail!(
                    "lvsd could not return to version {version}, which no running director has; omit \
                     --confirm"
                )
            }
        }
    }

    /// A director that has missed a join cannot verify the versions of the new director. Only another director can pass them on.
    fn check_signer(&self) -> anyhow::Result<()> {
        let Some((peers, trust)) = self.context.cluster() else { return Ok(()) };
        let is_alone = self.context.heard_directors().is_empty() && peers.directors() > 1;
        if !is_alone || self.change.changes_members {
            return Ok(());
        }
        let committed = peers.proposer.committed();
        let has_revision = committed.cib().extension(document::KEY).is_some();
        ensure!(
            !has_revision || document::read(committed.cib(), &trust).is_some(),
            "the current version is from a director whose key this director does not know. {RECOVERY_REMEDY}"
        );
        Ok(())
    }

    /// Whether the file of the current version is available. A director without a cluster has no other copy to wait for.
    async fn has_base(&self) -> anyhow::Result<bool> {
        let Some(base) = &self.base else { return Ok(true) };
        if self.context.peers.is_none() {
            return Ok(true);
        }
        Ok(self.context.find_text(base.checksum).await?.is_some())
    }

    /// A node that is down cannot refuse the file in the trial, but would get it later.
    pub(super) async fn check_new_settings(&self) -> anyhow::Result<()> {
        let Some(peers) = &self.context.peers else { return Ok(()) };
        let report = Arc::clone(&peers.report.borrow());
        // The level covers only the nodes that were heard.
        let level = report.view.format_level;
        let is_unheard = |node: &&NodeView| node.silence.is_none() && node.name != self.context.name;
        let unheard = report.view.nodes.iter().find(is_unheard);
        // The cluster has had the settings of an earlier version before, and a dead node must not prevent the repair.
        let unheard = unheard.filter(|_| self.change.origin != Origin::Rollback);
        if level.has(LATEST_SETTINGS) && unheard.is_none() {
            return Ok(());
        }

        let mut added = self.new_settings(Arc::clone(&self.text)).await?;
        if added.is_empty() {
            return Ok(());
        }
        // A setting that the cluster already has must not prevent other changes, such as the removal of the older node.
        let former = self.context.find_text(self.former).await?;
        if let Some(former) = &former {
            added = &added - &self.new_settings(Arc::clone(former)).await?;
        }
        if let Some(NewSetting { refusal, .. }) = added.iter().find(|setting| !level.has(setting.feature)) {
            bail!("a node has an earlier release, which {refusal}; upgrade all nodes first");
        }

        // An unheard node is assumed to have the previous release. Without a copy of the former file, `--supersede` must remain possible.
        if let Some(unheard) = unheard.filter(|_| former.is_some())
            && let Some(NewSetting { refusal, .. }) =
                added.iter().find(|setting| setting.feature == LATEST_SETTINGS)
        {
            let name = &unheard.name;
            bail!(
                "{name} is down, and may have an earlier release, which {refusal}; start or remove that node first"
            );
        }
        Ok(())
    }

    /// The settings of a file that an earlier release would refuse.
    async fn new_settings(&self, text: Text) -> anyhow::Result<BTreeSet<NewSetting>> {
        let mut settings = BTreeSet::new();
        for key in keys_after_0_4(Arc::clone(&text)).await {
            settings.insert(NewSetting {
                feature: Feature::SettingsAfter0_4,
                refusal: format!("does not know `{key}`"),
            });
        }
        for refusal in refusals_below_level_5(&self.describe(text).await?) {
            settings.insert(NewSetting { feature: Feature::SettingsOf0_4, refusal });
        }
        Ok(settings)
    }

    /// The VIPs and services of a file. Empty if the file is invalid here.
    pub(super) async fn describe(&self, text: Text) -> anyhow::Result<Config> {
        describe(&self.context.path, text).await
    }
}

/// Why a node below format level 5 would refuse a file.
fn refusals_below_level_5(config: &Config) -> BTreeSet<String> {
    let keys = config.vips.iter().flat_map(|vip| &vip.new_keys);
    let mut reasons: BTreeSet<_> = keys.map(|key| format!("does not know `{key}` of a VIP")).collect();
    if config.routed_vips.iter().any(|vip| vip.redundancy_timeout.is_some()) {
        reasons.insert("does not know `redundancy_timeout` of a VIP".to_owned());
    }
    if config.services.iter().any(VirtualService::has_separate_source) {
        reasons.insert("accepts only a service's own addresses in `source_addresses`".to_owned());
    }
    if config.vips.iter().any(|vip| vip.declared_interface.is_auto()) {
        reasons.insert("does not know interface = \"auto\"".to_owned());
    }
    let of_vips = config.vips.iter().flat_map(|vip| &vip.monitors).map(|vip_monitor| &vip_monitor.monitor);
    let mut monitors = config.cluster.iter().flat_map(|cluster| &cluster.monitors).chain(of_vips);
    if monitors.any(|monitor| matches!(monitor.check, healthcheck::Check::Link(_))) {
        reasons.insert("does not know monitors of the type \"link\"".to_owned());
    }
    if config.host.tcx.is_some() {
        reasons.insert("does not know `tcx` of [host]".to_owned());
    }
    reasons
}
