//! Changes the cluster's document.

use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Weak};
use std::time::Duration;

use failover::cib::{Cib, Document, Problems, Version};
use failover::core::ProposalError;
use tokio::sync::{oneshot, watch};

use super::os::Waker;
use super::report::{Command, Report};

/// How often [`Proposer::edit`] tries if other changes are committed first.
const ATTEMPTS: usize = 8;
/// How long `Proposer::edit` waits for the conflicting document before it tries again.
const DOCUMENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Why [`Proposer::edit`] failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EditError {
    /// The edited document is invalid.
    #[error("{0}")]
    Invalid(#[from] Problems),
    /// The cluster did not commit the document.
    #[error(transparent)]
    Declined(#[from] ProposalError),
}

/// Proposes documents to the cluster. It does not keep the cluster thread running.
#[derive(Clone, Debug)]
pub struct Proposer {
    pub(super) commands: Weak<SyncSender<Command>>,
    pub(super) waker: Waker,
    pub(super) report: watch::Receiver<Arc<Report>>,
}

impl Proposer {
    /// The latest document that this node knows to be committed.
    #[must_use]
    pub fn committed(&self) -> Document {
        self.report.borrow().view.document.clone()
    }

    /// Proposes a document that replaces version `base`, and waits for the result.
    pub async fn propose(&self, base: Version, document: Document) -> Result<Version, ProposalError> {
        let (reply, result) = oneshot::channel();
        let sent = self
            .commands
            .upgrade()
            .is_some_and(|commands| commands.try_send(Command::Propose { base, document, reply }).is_ok());
        if !sent {
            return Err(ProposalError::NoQuorum);
        }
        self.waker.wake();
        result.await.unwrap_or(Err(ProposalError::Uncertain))
    }

    /// Edits the committed document, again if another change is committed first.
    ///
    /// A document that `change` leaves as it is gets proposed as well, since only the DC knows whether it is the
    /// latest.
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
            let newer = self.report.wait_for(|report| report.view.document.version() != base);
            let _ = tokio::time::timeout(DOCUMENT_TIMEOUT, newer).await;
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
