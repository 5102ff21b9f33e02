//! Access to the CIB, the cluster's replicated document, for the API.

use std::sync::Arc;
use std::time::Duration;

use failover::cib::{Document, Version};
use failover::core::ProposalError;
use jiff::Timestamp;
use tokio::sync::watch;

use super::{Cause, ClusterMember, Names};
use crate::cluster::cib::diff::diff;
use crate::cluster::cib::{ClusterState, ReadError, ReplaceError, Replacement};
use crate::cluster::{ClusterReport, Proposer, now};
use crate::config::{Cluster, Config, Diagnostic};
use crate::support::events::{Events, Kind};

/// How long [`CibSession::replace`] waits for a conflicting CIB version, to show what it changed.
const DOCUMENT_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle with which an API request reads and replaces the CIB.
pub struct CibSession {
    /// The CIB and the state of the cluster when the API session was opened.
    pub state: ClusterState,
    /// The names of nodes and VIPs.
    pub names: Names,
    /// Warnings about inconsistent cluster timers in the configuration.
    pub timing: Vec<Diagnostic>,
    pub(crate) proposer: Proposer,
    pub(crate) report: watch::Receiver<Arc<ClusterReport>>,
    pub(crate) events: Events,
}

impl ClusterMember {
    /// Opens an API session on the CIB. `config` is the active configuration.
    pub(in crate::director) fn cib_session(&self, config: &Config) -> CibSession {
        CibSession {
            state: self.cluster_state(),
            names: self.handle.names.clone(),
            timing: config.cluster.as_ref().map_or_default(Cluster::timing),
            proposer: self.handle.proposer(),
            report: self.handle.report.clone(),
            events: self.events.clone(),
        }
    }

    /// The current CIB and state of the cluster.
    pub(in crate::director) fn cluster_state(&self) -> ClusterState {
        ClusterState { report: self.report(), checks: self.connectivity_checks.clone(), without: None }
    }

    /// The latest cluster report, with the DC's flap damping state in place of the local state. The DC decides which nodes are distrusted,
    /// and this node may have restarted since their failures.
    pub(in crate::director) fn report(&self) -> Arc<ClusterReport> {
        let mut report = Arc::clone(&self.handle.report.borrow());
        if let Some(dc) = report.view.leader
            && Some(dc) != self.me
            && let Some(summary) = self.summary(dc)
        {
            let now = now();
            let wall_clock = Timestamp::now();
            for node in &mut Arc::make_mut(&mut report).view.nodes {
                node.distrusted_until = summary.distrust_left(&node.name, wall_clock).map(|left| now + left);
            }
        }
        report
    }
}

impl CibSession {
    /// Proposes a new CIB. Fails with a conflict unless it is based on the currently committed version.
    pub async fn replace(mut self, replacement: &Replacement) -> Result<Version, ReplaceError> {
        let document = Document::write(&replacement.cib).map_err(ReadError::Toml)?;
        let text = format!(
            "an operator changes the cluster document from version {} to {}",
            replacement.base,
            document.version()
        );
        self.events.record(Kind::OperatorCommand, "cib", text, Cause::Operator);
        match self.proposer.propose(replacement.base, document).await {
            Ok(version) => Ok(version),
            Err(ProposalError::Conflict(version)) => Err(self.conflict(version).await),
            Err(ProposalError::NoQuorum) => Err(ReplaceError::Minority),
            Err(other) => Err(ReplaceError::Declined(other)),
        }
    }

    /// Waits for the conflicting CIB version, and reports how it differs from the version that this session read.
    async fn conflict(&mut self, version: Version) -> ReplaceError {
        let newer = self.report.wait_for(|report| report.view.document.version() >= version);
        let _ = tokio::time::timeout(DOCUMENT_TIMEOUT, newer).await;
        let committed = Arc::clone(self.report.borrow().view.document.cib());
        let changes = diff(self.state.committed(), &committed).join("\n");
        ReplaceError::Conflict { version, changes }
    }
}
