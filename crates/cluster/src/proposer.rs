//! Proposes changes to the CIB, the cluster's replicated document.

use std::sync::{Arc, Weak};
use std::time::Duration;

use failover::cib::{Cib, Document, Problems, Version};
use failover::core::ProposalError;
use tokio::sync::{mpsc, oneshot, watch};

use super::os::Waker;
use super::report::{ClusterReport, Command};

/// How often [`Proposer::edit`] tries if other changes of the CIB are committed first.
const ATTEMPTS: usize = 8;
/// How long `Proposer::edit` waits for the conflicting CIB version before it tries again.
const DOCUMENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Why an edit of the CIB failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EditError {
    /// The edited CIB is invalid.
    #[error("{0}")]
    Invalid(#[from] Problems),
    /// The cluster did not commit the edited CIB.
    #[error(transparent)]
    Declined(#[from] ProposalError),
}

/// Proposes new versions of the CIB to the cluster. It does not keep the cluster thread running.
#[derive(Clone, Debug)]
pub struct Proposer {
    pub(super) commands: Weak<mpsc::Sender<Command>>,
    pub(super) waker: Waker,
    pub(super) report: watch::Receiver<Arc<ClusterReport>>,
}

impl Proposer {
    /// The latest version of the CIB that this node knows to be committed.
    #[must_use]
    pub fn committed(&self) -> Document {
        self.report.borrow().view.latest_document().clone()
    }

    /// Proposes a CIB that replaces version `base`, and waits for the result.
    pub async fn propose(&self, base: Version, document: Document) -> Result<Version, ProposalError> {
        let (reply, result) = oneshot::channel();
        let commands = self.commands.upgrade().ok_or(ProposalError::NoQuorum)?;
        commands.try_send(Command::Propose { base, document, reply }).map_err(|_| ProposalError::NoQuorum)?;
        // A sender that is held while waiting would keep the cluster thread running.
        drop(commands);
        self.waker.wake();
        result.await.unwrap_or(Err(ProposalError::Uncertain))
    }

    /// Edits the committed CIB, and retries if another change is committed first.
    ///
    /// A CIB that `change` leaves as it is gets proposed as well, since only the DC knows whether it is the latest.
    pub async fn edit(&mut self, change: impl Fn(&mut Cib)) -> Result<Version, EditError> {
        let mut attempts = ATTEMPTS;
        loop {
            let committed = self.committed();
            let base = committed.version();
            let mut cib = Cib::clone(committed.cib());
            change(&mut cib);
            let document = if cib == **committed.cib() {
                committed
            } else {
                cib.version = base.next_epoch();
                Document::write(&cib)?
            };

            match self.propose(base, document).await {
                Err(ProposalError::Conflict(_)) if attempts > 1 => attempts -= 1,
                result => return Ok(result?),
            }
            // The next attempt needs the version that was committed first.
            let newer = self.report.wait_for(|report| report.view.latest_document().version() != base);
            let _ = tokio::time::timeout(DOCUMENT_TIMEOUT, newer).await;
        }
    }
}

#[cfg(test)]
mod tests;
