//! The other nodes of the cluster, and calls to them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use failover::cib::Version;
use failover::core::View;
use failover::placement::file_digest;
use failover::{Feature, FormatLevel, NotReady, Role};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::message::{Message, decode, decode_error, encode};
use super::text::Text;
use crate::cluster::peers::{Calls, Trust};
use crate::cluster::{ClusterReport, Handle, Proposer, sync};

/// How long a command waits for heartbeats that show its effect.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a change of the members waits for the disks of the nodes.
const DOCUMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Access to the cluster.
pub struct Peers {
    pub(super) calls: Calls,
    pub(crate) proposer: Proposer,
    pub(crate) report: watch::Receiver<Arc<ClusterReport>>,
    pub(super) sync: watch::Receiver<Arc<sync::SyncReport>>,
    pub(crate) is_witness: bool,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct OtherNode {
    pub(crate) name: String,
    pub(super) is_director: bool,
    /// A node that is stopping does not count as heard.
    pub(super) is_heard: bool,
}

impl Peers {
    #[must_use]
    pub fn of(handle: &Handle) -> Self {
        Self {
            calls: handle.sync.calls.clone(),
            proposer: handle.proposer(),
            report: handle.report.clone(),
            sync: handle.sync.report.clone(),
            is_witness: handle.witness,
        }
    }

    /// The keys of the nodes, if `lvsd allow-apply` has run here.
    pub(crate) fn trust(&self) -> Option<Arc<Trust>> {
        self.calls.trust().borrow().clone()
    }

    pub(crate) fn has_earlier_release(&self) -> bool {
        !self.format_level().has(Feature::Revisions)
    }

    pub(super) fn format_level(&self) -> FormatLevel {
        self.report.borrow().view.format_level
    }

    /// `View::voters` is no substitute: it also counts a promotion that is not committed.
    pub(crate) fn has_three_voters(&self) -> bool {
        let view = &self.report.borrow().view;
        view.latest_document().cib().voters.as_ref().is_some_and(|voters| voters.nodes.len() >= 3)
    }

    pub(super) fn misses_documents(&self) -> bool {
        misses_documents(&self.report.borrow().view)
    }

    /// Whether the DC can change the voters.
    pub(crate) async fn has_majority(&self) -> bool {
        // A new member follows the DC before it has the document that names the voters, and before it has heard all of them.
        let mut report = self.report.clone();
        let deadtime =
            report.borrow().view.nodes.iter().filter_map(|node| node.lease).max().unwrap_or_default();
        let knows_voters = report.wait_for(|report| !report.view.quorate || report.view.voters > 0);
        drop(tokio::time::timeout(deadtime + DOCUMENT_TIMEOUT, knows_voters).await);
        let hears_voters = report.wait_for(|report| !report.view.quorate || report.view.hears_majority());
        drop(tokio::time::timeout(deadtime, hears_voters).await);
        let view = &self.report.borrow().view;
        view.quorate && view.hears_majority()
    }

    /// Waits until the nodes that are heard have stored a version of the CIB. Retiring nodes do not count.
    pub(crate) async fn await_document(&self, version: Version) -> anyhow::Result<()> {
        let mut reports = self.report.clone();
        let all_stored = reports.wait_for(|report| first_without(&report.view, version).is_none());
        let _ = tokio::time::timeout(DOCUMENT_TIMEOUT, all_stored).await;
        if let Some(node) = first_without(&reports.borrow().view, version) {
            bail!("{node} has not stored the cluster's document; see `lvsd status` there");
        }
        Ok(())
    }

    /// All nodes except `me`.
    pub(super) fn others(&self, me: &str) -> Vec<OtherNode> {
        let report = Arc::clone(&self.report.borrow());
        let trust = self.trust();
        let others = report.view.nodes.iter().filter(|node| node.name != me);
        let is_trusted = |name| trust.as_ref().is_some_and(|trust| trust.is_director(name));
        others
            .map(|node| OtherNode {
                name: node.name.clone(),
                is_director: node.role == Role::Director && is_trusted(&node.name),
                is_heard: node.state.is_heard() && !node.status.leaving,
            })
            .collect()
    }

    /// The number of directors in the file, including this node.
    pub(crate) fn directors(&self) -> usize {
        self.report.borrow().view.nodes.iter().filter(|node| node.role == Role::Director).count()
    }

    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        peer: &OtherNode,
        message: &Message,
        text: &[u8],
    ) -> anyhow::Result<(T, Text)> {
        let timeout = Duration::from_secs(match message {
            Message::Exchange(_) => 2,
            // Reading the file can take 30 s, and the trial 60 s plus the longest timeout of a check.
            Message::Try { .. } | Message::Rotate(_) | Message::AwaitCopies | Message::TestLinks(_) => 180,
            Message::Store | Message::Fetch(_) | Message::History => 25,
        });
        let answer = self.calls.call_encrypted(&peer.name, &encode(message, text), timeout).await;
        let encoded = answer.map_err(|error| anyhow!("{error}"))?;
        let (result, attachment) = decode::<Result<T, String>>(&encoded)?;
        let value = result.map_err(|text| decode_error(&text))?;
        Ok((value, attachment))
    }

    /// Waits until the heartbeats of all nodes show the same file and document, so that the next status reports no difference.
    pub(super) async fn await_heartbeats(&self) {
        let mut report = self.report.clone();
        let agreement = report.wait_for(|report| {
            let heard = report.view.nodes.iter().filter(|node| node.state.is_heard());
            // A node reports its new file a moment before it reports the end of its switch.
            let is_switching = heard.clone().any(|node| node.status.not_ready == Some(NotReady::Config));
            let states = heard.map(|node| {
                (node.config_digest().map(file_digest), node.document.map(|document| document.digest))
            });
            !is_switching && states.collect::<BTreeSet<_>>().len() == 1
        });
        drop(tokio::time::timeout(HEARTBEAT_TIMEOUT, agreement).await);
    }

    /// Waits for another document, for a change of the quorum or of the nodes that are heard, or for `lvsd allow-apply`.
    pub(super) fn change(&self) -> impl Future<Output = ()> + use<> {
        let mut reports = self.report.clone();
        let mut trust = self.calls.trust();
        let watched_facts = |ClusterReport { view, .. }: &ClusterReport| {
            let heard: Vec<_> =
                view.nodes.iter().map(|node| (node.state.is_heard(), node.status.leaving)).collect();
            (view.latest_document().digest(), view.quorate, misses_documents(view), heard)
        };
        let before = watched_facts(&reports.borrow());
        let is_apply_allowed = trust.borrow_and_update().is_some();
        async move {
            let has_cluster_changed =
                async { reports.wait_for(|report| watched_facts(report) != before).await.is_ok() };
            tokio::select! {
                true = has_cluster_changed, if is_apply_allowed => {}
                Ok(()) = trust.changed() => {}
                // The cluster has ended, so nothing changes any more.
                else => std::future::pending().await,
            }
        }
    }
}

/// The first node that is heard, stays a member, and has an earlier document than `version`.
fn first_without(view: &View, version: Version) -> Option<&str> {
    let voters = view.latest_document().cib().voters.as_ref();
    let late = view.nodes.iter().find(|node| {
        let is_retiring = voters.is_some_and(|voters| voters.retiring.contains(&node.member));
        let is_behind = node.document.is_some_and(|document| document.id.version < version);
        node.state.is_heard() && !is_retiring && is_behind
    });
    late.map(|node| node.name.as_str())
}

/// Whether a peer has a later document that this node cannot get. Only the DC sends documents, and this node's file may lack the DC.
fn misses_documents(view: &View) -> bool {
    let own = view.latest_document().cib().version;
    let mut documents =
        view.nodes.iter().filter(|node| node.state.is_heard()).filter_map(|node| node.document);
    !view.quorate && documents.any(|document| document.id.version > own)
}
