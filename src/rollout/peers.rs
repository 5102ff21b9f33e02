//! The other nodes of the cluster, and calls to them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use failover::cib::Version;
use failover::core::View;
use failover::placement::file_digest;
use failover::{NotReady, Role};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::message::{Message, Text, decode, encode};
use crate::cluster::peers::{Calls, Trust};
use crate::cluster::{Handle, Proposer, Report, sync};
use crate::support::format::printable;

/// How long a command waits for heartbeats that show its effect.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a change of the members waits for the disks of the nodes.
const DOCUMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Access to the cluster.
pub struct Peers {
    pub(super) calls: Calls,
    pub(super) proposer: Proposer,
    pub(super) report: watch::Receiver<Arc<Report>>,
    pub(super) sync: watch::Receiver<Arc<sync::Report>>,
    pub(super) is_witness: bool,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) name: String,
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
    pub(super) fn trust(&self) -> Option<Arc<Trust>> {
        self.calls.trust().borrow().clone()
    }

    pub(super) fn has_earlier_release(&self) -> bool {
        self.report.borrow().view.format_level < failover::rollout::LEVEL
    }

    pub(super) fn misses_documents(&self) -> bool {
        misses_documents(&self.report.borrow().view)
    }

    /// Whether the DC can change the voters.
    pub(super) async fn has_majority(&self) -> bool {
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
    pub(super) async fn await_document(&self, version: Version) -> anyhow::Result<()> {
        let late = |Report { view, .. }: &Report| {
            let voters = view.latest_document().cib().voters.as_ref();
            let staying =
                view.nodes.iter().filter(|node| voters.is_none_or(|it| !it.retiring.contains(&node.member)));
            let mut heard = staying.filter(|it| it.state.is_heard());
            heard.find(|it| it.document.is_some_and(|it| it.id.version < version)).map(|it| it.name.clone())
        };
        let mut report = self.report.clone();
        drop(tokio::time::timeout(DOCUMENT_TIMEOUT, report.wait_for(|it| late(it).is_none())).await);
        let late = late(&report.borrow());
        late.map_or(Ok(()), |node| {
            Err(anyhow!("{node} has not stored the cluster's document; see `lvsd status` there"))
        })
    }

    /// All nodes except `me`.
    pub(super) fn others(&self, me: &str) -> Vec<Peer> {
        let (report, trust) = (Arc::clone(&self.report.borrow()), self.trust());
        let others = report.view.nodes.iter().filter(|node| node.name != me);
        let is_trusted = |name| trust.as_ref().is_some_and(|trust| trust.is_director(name));
        others
            .map(|it| Peer {
                name: it.name.clone(),
                is_director: it.role == Role::Director && is_trusted(&it.name),
                is_heard: it.state.is_heard() && !it.status.leaving,
            })
            .collect()
    }

    /// The number of directors in the file, including this node.
    pub(super) fn directors(&self) -> usize {
        self.report.borrow().view.nodes.iter().filter(|node| node.role == Role::Director).count()
    }

    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        peer: &Peer,
        message: &Message,
        text: &[u8],
    ) -> anyhow::Result<(T, Text)> {
        let patience = Duration::from_secs(match message {
            Message::Exchange(_) => 2,
            // Reading the file can take 30 s, and the trial 60 s plus the longest timeout of a check.
            Message::Try { .. } | Message::Rotate(_) | Message::AwaitCopies => 180,
            Message::Store | Message::Fetch(_) | Message::History => 25,
        });
        let answer = self.calls.call_encrypted(&peer.name, &encode(message, text), patience).await;
        let (answer, text): (Result<T, String>, _) = decode(&answer.map_err(|error| anyhow!("{error}"))?)?;
        Ok((answer.map_err(|error| anyhow!(printable(&error)))?, text))
    }

    /// Waits until the heartbeats of all nodes show the same file and document, so that the next status reports no difference.
    pub(super) async fn await_heartbeats(&self) {
        let mut report = self.report.clone();
        let agreement = report.wait_for(|report| {
            let heard = report.view.nodes.iter().filter(|it| it.state.is_heard());
            // A node reports its new file a moment before it reports the end of its switch.
            let is_switching = heard.clone().any(|it| it.status.not_ready == Some(NotReady::Config));
            let states =
                heard.map(|it| (it.config_digest().map(file_digest), it.document.map(|it| it.digest)));
            !is_switching && states.collect::<BTreeSet<_>>().len() == 1
        });
        drop(tokio::time::timeout(HEARTBEAT_TIMEOUT, agreement).await);
    }

    /// Waits for another document, for a change of the quorum or of the nodes that are heard, or for `lvsd allow-apply`.
    pub(super) fn change(&self) -> impl Future<Output = ()> + use<> {
        let (mut report, mut trust) = (self.report.clone(), self.calls.trust());
        let essence = |Report { view, .. }: &Report| {
            let heard: Vec<_> =
                view.nodes.iter().map(|node| (node.state.is_heard(), node.status.leaving)).collect();
            (view.latest_document().digest(), view.quorate, misses_documents(view), heard)
        };
        let (known, is_on) = (essence(&report.borrow()), trust.borrow_and_update().is_some());
        async move {
            tokio::select! {
                true = async { report.wait_for(|it| essence(it) != known).await.is_ok() }, if is_on => {}
                Ok(()) = trust.changed() => {}
                else => std::future::pending().await,
            }
        }
    }
}

/// Whether a peer has a later document that this node cannot get. Only the DC sends documents, and this node's file may lack the DC.
fn misses_documents(view: &View) -> bool {
    let own = view.latest_document().cib().version;
    let mut documents = view.nodes.iter().filter(|it| it.state.is_heard()).filter_map(|it| it.document);
    !view.quorate && documents.any(|it| it.id.version > own)
}
