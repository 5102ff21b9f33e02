//! Judges the trials of the nodes, and refuses a file that would stop a service or a VIP.

use std::sync::Arc;

use anyhow::ensure;

use super::Proposal;
use crate::config::Vip;
use crate::rollout::message::NodePlan;
use crate::support::format::listed;

/// The most services or VIPs that a refusal names.
const MAX_LISTED: usize = 5;

impl Proposal<'_> {
    /// Why the result of a node's trial prevents the change.
    pub(super) fn objection_to(&self, plan: &NodePlan) -> Option<String> {
        let own_name = &self.context.name;
        if !plan.emptied.is_empty() && !self.options.force {
            let services = listed(&plan.emptied, MAX_LISTED);
            return Some(format!(
                "service {services} would have no realserver; correct the file, or use --force"
            ));
        }
        if plan.edited && self.change.changes_members {
            return Some(format!(
                "its file was edited by hand, or is outdated; give it the active file of {own_name} and run `lvsd reload` there, or run `lvsd apply --overwrite FILE` first"
            ));
        }
        if plan.edited && plan.node != *own_name && !self.options.overwrite {
            return Some("its file was edited by hand; --overwrite replaces that file, and keeps it in the history there".to_owned());
        }
        plan.error.clone()
    }

    /// Refuses a VIP that no director could own. One director with the interface suffices.
    pub(super) async fn check_owners(&self) -> anyhow::Result<()> {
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
        let before = self.describe(self.context.text(self.former).await?).await?.vips;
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
}
