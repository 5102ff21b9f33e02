//! Changes of the CIB document that this node proposes, one after the other.

use std::collections::VecDeque;

use super::env::Env;
use super::event::{Outbox, Output, ProposalError};
use crate::boot_time::BootTime;
use crate::cib::{Digest, Document, Version};
use crate::message::{DocumentMessage, ProposalOutcome};
use crate::types::NodeId;

const MAX_PROPOSALS: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Proposals(VecDeque<Proposal>);

#[derive(Debug)]
struct Proposal {
    ticket: u64,
    /// The committed version of the CIB that a proposed change is based on, and is to replace.
    base: Version,
    document: Document,
    /// When this node stops waiting for its proposed CIB change to be committed.
    deadline: BootTime,
    /// When the proposed CIB change was last announced to the cluster leader (DC).
    sent: Option<BootTime>,
    /// A cluster leader (DC) may have received the CIB document, so the proposal may be committed even after its deadline.
    is_fetched: bool,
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
        let deadline = env.now + env.settings.deadtime * 2;
        self.0.push_back(Proposal { ticket, base, document, deadline, sent: None, is_fetched: false });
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

    /// Fails the proposed CIB changes that were not committed before their deadline.
    pub(super) fn expire(&mut self, env: &Env, out: &mut Outbox) {
        while let Some(late) = self.take_first_if(|first| first.deadline <= env.now) {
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
        self.0.iter().map(|proposal| proposal.deadline).chain(sent)
    }
}
