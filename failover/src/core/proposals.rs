//! Changes of the CIB document that this node proposes, one after the other.

use std::collections::VecDeque;
use std::time::Duration;

use super::env::Env;
use super::event::{Outbox, Output, ProposalError};
use crate::boot_time::BootTime;
use crate::cib::{Digest, Document, Version};
use crate::message::{DocumentMessage, ProposalOutcome};
use crate::types::NodeId;

const MAX_PROPOSALS: usize = 16;
/// While there is a DC, a proposal waits at least so long for the next write of a document to end. A commit needs two writes in a row, and
/// can wait behind other commits. A full or hanging disk looks like a slow one, so a longer time would delay the error.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Ends the wait if other changes always come first.
const LONGEST_WAIT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Proposals(VecDeque<Proposal>);

#[derive(Debug)]
struct Proposal {
    ticket: u64,
    /// The committed version of the CIB that a proposed change is based on, and is to replace.
    base: Version,
    document: Document,
    proposed: BootTime,
    /// When a document last took a step towards its commit, at the earliest `proposed`.
    last_progress: BootTime,
    /// When the proposed CIB change was last announced to the cluster leader (DC).
    sent: Option<BootTime>,
    /// A cluster leader (DC) may have received the CIB document, so the proposal may be committed even after its deadline.
    is_fetched: bool,
}

impl Proposal {
    /// When this node stops waiting for the commit.
    fn deadline(&self, env: &Env, has_dc: bool) -> BootTime {
        let shortest = self.proposed + env.settings.deadtime * 2;
        if !has_dc {
            return shortest;
        }
        (self.last_progress + WRITE_TIMEOUT).min(self.proposed + LONGEST_WAIT).max(shortest)
    }
}

impl Proposals {
    pub(super) fn push(
        &mut self,
        env: &Env,
        ticket: u64,
        base: Version,
        document: Document,
        out: &mut Outbox,
    ) {
        if self.0.len() == MAX_PROPOSALS {
            return out.push(Output::ProposalDone(ticket, Err(ProposalError::Busy)));
        }
        let now = env.now;
        self.0.push_back(Proposal {
            ticket,
            base,
            document,
            proposed: now,
            last_progress: now,
            sent: None,
            is_fetched: false,
        });
    }

    /// The oldest pending CIB change of this node: the version that it is based on, and its new content.
    pub(super) fn first(&self) -> Option<(Version, &Document)> {
        self.0.front().map(|proposal| (proposal.base, &proposal.document))
    }

    pub(super) fn documents(&self) -> impl Iterator<Item = &Document> {
        self.0.iter().map(|proposal| &proposal.document)
    }

    fn take_first_if(&mut self, condition: impl Fn(&Proposal) -> bool) -> Option<Proposal> {
        if self.0.front().is_some_and(condition) { self.0.pop_front() } else { None }
    }

    /// Notes that this node has begun or ended the write of a document, or has learnt of a commit.
    pub(super) fn note_progress(&mut self, env: &Env) {
        self.0.iter_mut().for_each(|proposal| proposal.last_progress = env.now);
    }

    /// Fails the proposed CIB changes that were not committed before their deadline.
    pub(super) fn expire(&mut self, env: &Env, has_dc: bool, out: &mut Outbox) {
        while let Some(late) = self.take_first_if(|first| first.deadline(env, has_dc) <= env.now) {
            let error = if late.is_fetched { ProposalError::Uncertain } else { ProposalError::NoQuorum };
            out.push(Output::ProposalDone(late.ticket, Err(error)));
        }
    }

    /// Announces the oldest proposed CIB change to the cluster leader (DC), and retransmits every half `keepalive` until there is an
    /// outcome.
    pub(super) fn send(&mut self, env: &Env, dc: NodeId, out: &mut Outbox) {
        let interval = env.settings.keepalive / 2;
        let Some(first) = self.0.front_mut() else { return };
        if first.sent.is_none_or(|sent| sent + interval <= env.now) {
            first.sent = Some(env.now);
            let base = first.base;
            let digest = first.document.digest();
            out.transmit(dc, DocumentMessage::Propose { base, digest });
        }
    }

    /// Makes the oldest proposed CIB change due for sending at once. Called after a commit, when the cluster leader (DC) can take the next
    /// proposal.
    pub(super) fn send_again(&mut self) {
        self.0.front_mut().into_iter().for_each(|first| first.sent = None);
    }

    /// Records that a cluster leader (DC) is fetching the proposed CIB document with this digest.
    pub(super) fn fetched(&mut self, digest: Digest) {
        let fetched = self.0.iter_mut().filter(|proposal| proposal.document.digest() == digest);
        fetched.for_each(|proposal| proposal.is_fetched = true);
    }

    /// Completes the oldest proposal with the cluster leader's outcome, if its CIB document has this digest.
    pub(super) fn finish(&mut self, digest: Digest, outcome: ProposalOutcome, out: &mut Outbox) {
        let is_it = |first: &Proposal| first.document.digest() == digest;
        let Some(first) = self.take_first_if(is_it) else { return };
        let result = match outcome {
            ProposalOutcome::Committed => Ok(first.document.version()),
            ProposalOutcome::Conflict(version) => Err(ProposalError::Conflict(version)),
            ProposalOutcome::Invalid => Err(ProposalError::Invalid),
        };
        out.push(Output::ProposalDone(first.ticket, result));
    }

    pub(super) fn timeouts(&self, env: &Env) -> impl Iterator<Item = BootTime> {
        let sent = self.0.front().and_then(|first| first.sent).map(|sent| sent + env.settings.keepalive / 2);
        let deadlines =
            self.0.iter().flat_map(|proposal| [false, true].map(|has_dc| proposal.deadline(env, has_dc)));
        deadlines.chain(sent)
    }
}
