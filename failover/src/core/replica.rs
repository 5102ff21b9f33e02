//! This node's replica of the document: accepted means that it is on disk here, committed that a majority has it.
//!
//! Only the DC changes the document; other nodes propose changes to the committed version. Nodes accept what the DC of their term
//! replicates, and a document is committed as soon as a majority has it on disk. A node votes for no candidate with an older document than
//! its own, so each new DC has every committed change. A new DC replicates its document again under its own term, and so completes or
//! replaces what an earlier DC left unfinished.

use super::election::Leadership;
use super::env::Env;
use super::event::{Notice, Outbox, Output};
use super::proposals::Proposals;
use super::transfer::{Download, Purpose, chunk};
use super::voting::may_propose;
use crate::boot_time::BootTime;
use crate::cib::{Cib, Digest, Document, DocumentId, Version};
use crate::guard::Guard;
use crate::message::{DocumentMessage, Heartbeat, ProposalOutcome, ReplicaStatus};
use crate::types::{NodeId, Term, VipId};

/// The CIB documents that this node had on disk when it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredDocuments {
    pub accepted: Option<Document>,
    pub committed: Option<Document>,
}

#[derive(Debug)]
pub(super) struct Replica {
    accepted: Document,
    /// The CIB document that is being written to disk, and is not accepted yet.
    writing: Option<Document>,
    committed: Document,
    /// The last CIB document that a majority had committed before this node had it on disk.
    unstored: Option<Document>,
    /// A peer's document that this node has read while it abstains.
    inspected: Option<Document>,
    download: Option<Download>,
    pub(super) proposals: Proposals,
    /// The result of [`Self::stage`] at the last tick.
    last_stage: Option<[Option<DocumentId>; 3]>,
    /// On the cluster leader (DC): the author and digest of the proposed CIB change being replicated, kept to send the outcome.
    proposer: Option<(NodeId, Digest)>,
    /// The last CIB document that this node could not read.
    rejected: Option<DocumentId>,
}

impl Replica {
    pub(super) fn new(stored: StoredDocuments) -> Self {
        let committed = stored.committed.unwrap_or_else(Document::empty);
        Self {
            accepted: stored.accepted.unwrap_or_else(|| committed.clone()),
            writing: None,
            committed,
            unstored: None,
            inspected: None,
            download: None,
            proposals: Proposals::default(),
            last_stage: None,
            proposer: None,
            rejected: None,
        }
    }

    pub(super) const fn committed(&self) -> &Document {
        &self.committed
    }

    /// A committed CIB document that is later than [`Self::committed`], but not on this node's disk.
    pub(super) fn unstored(&self) -> Option<&Document> {
        self.unstored.as_ref().filter(|document| document.id() > self.committed.id())
    }

    pub(super) const fn accepted(&self) -> DocumentId {
        self.accepted.id()
    }

    pub(super) fn accepted_cib(&self) -> &Cib {
        self.accepted.cib()
    }

    /// Whether a node with this document may count former voters, and so gets no lease.
    pub(super) fn is_fenced(&self, document: DocumentId) -> bool {
        self.accepted.cib().voters.as_ref().is_some_and(|voters| document < voters.fence)
    }

    /// Whether the accepted CIB document lets a node own a VIP. A majority has accepted what is committed, so no other node gets a lease on
    /// a reserved VIP, even if a new cluster leader (DC) does not know yet that the document is committed.
    pub(super) fn allows(&self, env: &Env, vip: VipId, node: NodeId) -> bool {
        let mut reservations = self.accepted.cib().reservations.iter();
        let reservation = reservations.find(|(name, _)| VipId::of(name) == vip);
        reservation.is_none_or(|(_, reserved)| env.settings.node(&reserved.node) == Some(node))
    }

    pub(super) fn status(&self) -> ReplicaStatus {
        let id = self.accepted.id();
        ReplicaStatus { id, digest: self.accepted.digest(), committed: id == self.committed.id() }
    }

    /// Whether the accepted CIB document differs in version or text from the last document known to be committed.
    pub(super) fn has_uncommitted(&self) -> bool {
        let content = |document: &Document| (document.version(), document.digest());
        content(&self.accepted) != content(&self.committed)
    }

    /// The newest CIB document on this node: the one being written to disk, or else the one on disk.
    pub(super) fn latest(&self) -> &Document {
        self.writing.as_ref().unwrap_or(&self.accepted)
    }

    /// Whether this node is the cluster leader (DC) and may replicate a new CIB document: its latest document is committed in the current
    /// term.
    pub(super) fn is_writable(&self, env: &Env, leadership: Leadership) -> bool {
        let id = self.accepted.id();
        leadership.is_dc
            && self.writing.is_none()
            && id == self.committed.id()
            && is_current(env, id, leadership.term)
    }

    /// As the new cluster leader (DC), replicates the accepted CIB document under its term.
    pub(super) fn reaccept(&mut self, env: &Env, term: Term, out: &mut Outbox) {
        if env.guards(Guard::CurrentTerm) {
            self.store(env, self.accepted.with_term(term), out);
        }
    }

    /// Starts to store a CIB document under `term`. The cluster leader (DC) then replicates it.
    pub(super) fn write(&mut self, env: &Env, document: &Document, term: Term, out: &mut Outbox) {
        self.store(env, document.with_term(term), out);
    }

    fn store(&mut self, env: &Env, document: Document, out: &mut Outbox) {
        if !env.guards(Guard::DurableDocument) {
            self.accepted = document.clone();
            out.urgent = true;
        }
        self.writing = Some(document.clone());
        out.push(Output::StoreDocument(document));
    }

    pub(super) const fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Returns the later of this node's document and the one that a peer announces. `None` until the peer's document is downloaded.
    pub(super) fn inspect(
        &mut self,
        env: &Env,
        from: NodeId,
        announced: ReplicaStatus,
        out: &mut Outbox,
    ) -> Option<Document> {
        if self.accepted.id() >= announced.id {
            return Some(self.accepted.clone());
        }
        if self.inspected.as_ref().is_some_and(|document| document.id() == announced.id) {
            return self.inspected.clone();
        }
        if self.rejected != Some(announced.id) {
            self.fetch(env, from, announced.digest, Purpose::Inspect(announced.id), out);
        }
        None
    }

    pub(super) fn end_inspection(&mut self) {
        self.inspected = None;
        self.download = None;
    }

    /// Marks a CIB document as accepted once it is on disk.
    pub(super) fn stored(&mut self, id: DocumentId, out: &mut Outbox) {
        if let Some(document) = self.writing.take_if(|writing| writing.id() == id) {
            self.accepted = document;
            out.urgent = true;
        }
    }

    /// Whether another cluster leader (DC) wrote a CIB document that this DC cannot replace. Without a majority, two nodes can write in one
    /// term; see `NoQuorumPolicy`. The next DC has the later of the two documents.
    pub(super) fn is_superseded_by(&self, other: ReplicaStatus) -> bool {
        let latest = self.latest();
        other.id > latest.id() || other.id == latest.id() && other.digest != latest.digest()
    }

    /// Learns of commits from a peer's heartbeat, and fetches a newer CIB document from the cluster leader (DC). Returns whether a document
    /// became committed.
    pub(super) fn observe(
        &mut self,
        env: &Env,
        from: NodeId,
        heartbeat: &Heartbeat,
        leadership: Leadership,
        out: &mut Outbox,
    ) -> bool {
        let announced = heartbeat.document;
        let is_announced =
            |document: &Document| announced.id == document.id() && announced.digest == document.digest();
        let has_committed =
            if announced.committed && is_announced(&self.accepted) { self.commit(out) } else { false };
        let is_writing = self.writing.as_ref().is_some_and(is_announced);
        if announced.committed && is_writing {
            self.unstored.clone_from(&self.writing);
        }

        let is_from_dc = heartbeat.leader == Some(from) && heartbeat.term == leadership.term;
        let is_replicated = is_from_dc && !leadership.is_dc && is_current(env, announced.id, leadership.term);
        if is_replicated && announced.id > self.latest().id() {
            let accepted = &self.accepted;
            if announced.digest == accepted.digest() && announced.id.version == accepted.version() {
                // Only the term in the id is newer: a new DC replicates the same text again (`reaccept`), so no download is needed.
                self.store(env, accepted.with_term(announced.id.term), out);
            } else if self.rejected != Some(announced.id) {
                self.fetch(env, from, announced.digest, Purpose::Replicate(announced.id), out);
            }
        }
        has_committed
    }

    /// Marks the accepted CIB document as committed. Returns `false` if it was committed already.
    fn commit(&mut self, out: &mut Outbox) -> bool {
        if self.accepted.id() <= self.committed.id() {
            return false;
        }
        let old_document = std::mem::replace(&mut self.committed, self.accepted.clone());
        out.push(Output::Committed(self.committed.clone()));
        let id = self.committed.id();
        let digest = self.committed.digest();
        // A new DC commits the same version again under its own term, which is no change to report.
        if old_document.version() != id.version {
            out.notify(Notice::Committed(id, digest));
        }

        self.proposals.finish(digest, ProposalOutcome::Committed, out);
        self.proposals.send_again();
        let proposer = self.proposer.take();
        if let Some((node, proposed_digest)) = proposer
            && proposed_digest == digest
        {
            answer(node, digest, ProposalOutcome::Committed, out);
        }
        true
    }

    pub(super) fn receive(
        &mut self,
        env: &Env,
        from: NodeId,
        message: &DocumentMessage,
        leadership: Leadership,
        out: &mut Outbox,
    ) {
        match *message {
            DocumentMessage::Propose { base, digest } if leadership.is_dc => {
                match self.evaluate(env, base, digest, leadership) {
                    Some(outcome) => answer(from, digest, outcome, out),
                    None if self.is_writable(env, leadership) => {
                        self.fetch(env, from, digest, Purpose::Propose(base), out);
                    }
                    // The cluster leader (DC) is busy with another CIB document; the proposer will retransmit.
                    None => {}
                }
            }
            DocumentMessage::FetchChunk { digest, offset } => self.send_chunk(from, digest, offset, out),
            DocumentMessage::Chunk { digest, length, offset, ref bytes } => {
                let Some(download) = &mut self.download else { return };
                if download.from != from || download.digest != digest {
                    return;
                }
                let Some(text) = download.receive(env, length, offset, bytes, out) else { return };
                let purpose = download.purpose;
                self.download = None;

                // A corrupt document is fetched again when the sender next announces its digest.
                if std::str::from_utf8(&text).map(Digest::of) != Ok(digest) {
                    return;
                }
                let base = match purpose {
                    Purpose::Replicate(id) => {
                        return self.on_replicated(env, id, &text, leadership.term, out);
                    }
                    Purpose::Inspect(id) => {
                        self.inspected = self.read(id, &text, out);
                        return;
                    }
                    Purpose::Propose(base) => base,
                };
                let outcome = match Document::read(leadership.term, &text) {
                    Ok(document) => self.accept_proposal(env, Some(from), base, &document, leadership, out),
                    Err(_) => Some(ProposalOutcome::Invalid),
                };
                if let Some(outcome) = outcome {
                    answer(from, digest, outcome, out);
                }
            }
            DocumentMessage::Outcome { digest, outcome } if leadership.leader == Some(from) => {
                self.proposals.finish(digest, outcome, out);
            }
            DocumentMessage::Propose { .. } | DocumentMessage::Outcome { .. } => {}
        }
    }

    fn send_chunk(&mut self, to: NodeId, digest: Digest, offset: u32, out: &mut Outbox) {
        let own = [Some(&self.accepted), self.writing.as_ref(), Some(&self.committed)].into_iter().flatten();
        let document = own.chain(self.proposals.documents()).find(|document| document.digest() == digest);
        if let Some(chunk) = document.and_then(|document| chunk(document, offset)) {
            out.transmit(to, chunk);
            self.proposals.fetched(digest);
        }
    }

    /// Starts to download a CIB document from a peer, unless that download is running. A proposed change does not interrupt another
    /// download.
    fn fetch(&mut self, env: &Env, from: NodeId, digest: Digest, purpose: Purpose, out: &mut Outbox) {
        let is_busy = self.download.as_ref().is_some_and(|download| {
            let is_same = download.from == from && download.digest == digest && download.purpose == purpose;
            is_same || matches!(purpose, Purpose::Propose(_))
        });
        if !is_busy {
            self.download = Some(Download::start(env, from, digest, purpose, out));
        }
    }

    /// Validates and stores a CIB document that was downloaded from the cluster leader (DC).
    fn on_replicated(&mut self, env: &Env, id: DocumentId, text: &[u8], term: Term, out: &mut Outbox) {
        if !is_current(env, id, term) || id <= self.latest().id() {
            return;
        }
        if let Some(document) = self.read(id, text, out) {
            self.store(env, document, out);
        }
    }

    /// Parses a downloaded CIB document, or reports why it is invalid.
    fn read(&mut self, id: DocumentId, text: &[u8], out: &mut Outbox) -> Option<Document> {
        let error = match Document::read(id.term, text) {
            Ok(document) if document.id() == id => return Some(document),
            Ok(document) => format!("it says that it is {}", document.version()),
            Err(problems) => problems.to_string(),
        };
        self.rejected = Some(id);
        out.notify(Notice::DocumentRejected(id, error));
        None
    }

    /// The cluster leader's answer to a proposed CIB change, if its digest and base version decide it: already committed, or in conflict.
    fn evaluate(
        &self,
        env: &Env,
        base: Version,
        digest: Digest,
        leadership: Leadership,
    ) -> Option<ProposalOutcome> {
        if digest == self.committed.digest() {
            return Some(ProposalOutcome::Committed);
        }
        let committed = self.committed.version();
        let is_conflict =
            self.is_writable(env, leadership) && base != committed && env.guards(Guard::CompareAndSwap);
        is_conflict.then_some(ProposalOutcome::Conflict(committed))
    }

    /// As the cluster leader (DC), starts to replicate a proposed CIB document, or returns the outcome if that is already decided. `None`
    /// means that the proposal is now being replicated, or has to wait for another document.
    /// `proposer` is `None` for the DC's own proposal.
    fn accept_proposal(
        &mut self,
        env: &Env,
        proposer: Option<NodeId>,
        base: Version,
        document: &Document,
        leadership: Leadership,
        out: &mut Outbox,
    ) -> Option<ProposalOutcome> {
        let digest = document.digest();
        let outcome = self.evaluate(env, base, digest, leadership);
        if outcome.is_some() || !self.is_writable(env, leadership) {
            return outcome;
        }

        let former_voters = self.committed.cib().voters.as_ref();
        let proposed_voters = document.cib().voters.as_ref();
        if document.version() <= self.committed.version()
            || !may_propose(&env.settings, former_voters, proposed_voters)
        {
            return Some(ProposalOutcome::Invalid);
        }

        self.proposer = proposer.map(|node| (node, digest));
        self.proposals.fetched(digest);
        self.write(env, document, leadership.term, out);
        None
    }

    /// Commits a CIB document that a majority has, repeats lost requests and continues proposals. `accepted_by` is the number of voters that
    /// have accepted this node's document in its election term. Returns whether a document was committed.
    pub(super) fn tick(
        &mut self,
        env: &Env,
        leadership: Leadership,
        accepted_by: usize,
        majority: usize,
        out: &mut Outbox,
    ) -> bool {
        let may_commit = leadership.is_dc && is_current(env, self.accepted.id(), leadership.term);
        let has_committed = if may_commit && accepted_by >= majority { self.commit(out) } else { false };
        out.urgent |= has_committed;

        let is_obsolete = self.download.as_ref().is_some_and(|download| match download.purpose {
            Purpose::Replicate(id) => leadership.is_dc || !is_current(env, id, leadership.term),
            Purpose::Propose(_) => !leadership.is_dc || env.now >= download.started + env.settings.deadtime,
            Purpose::Inspect(_) => false,
        });
        if is_obsolete {
            self.download = None;
        }
        if let Some(download) = &mut self.download {
            download.tick(env, out);
        }

        let stage = self.stage();
        if self.last_stage.replace(stage) != Some(stage) {
            self.proposals.note_progress(env);
        }
        self.proposals.expire(env, leadership.leader.is_some(), out);
        self.continue_proposals(env, leadership, out);
        has_committed
    }

    /// The documents that this node writes, has accepted and has committed.
    fn stage(&self) -> [Option<DocumentId>; 3] {
        [self.writing.as_ref().map(Document::id), Some(self.accepted.id()), Some(self.committed.id())]
    }

    fn continue_proposals(&mut self, env: &Env, leadership: Leadership, out: &mut Outbox) {
        match leadership.leader {
            Some(_) if leadership.is_dc => {
                let Some((base, document)) = self.proposals.first() else { return };
                let document = document.clone();
                if let Some(outcome) = self.accept_proposal(env, None, base, &document, leadership, out) {
                    self.proposals.finish(document.digest(), outcome, out);
                }
            }
            Some(dc) => self.proposals.send(env, dc, out),
            None => {}
        }
    }

    pub(super) fn timeouts(&self, env: &Env) -> impl Iterator<Item = BootTime> {
        let download = self.download.iter().map(|download| download.timeout(env));
        download.chain(self.proposals.timeouts(env))
    }
}

/// Whether a CIB document belongs to the current term. A later cluster leader (DC) can still replace a document of an earlier term, even if
/// a majority has accepted it (Raft, section 5.4.2).
fn is_current(env: &Env, id: DocumentId, term: Term) -> bool {
    id.term == term || !env.guards(Guard::CurrentTerm)
}

fn answer(to: NodeId, digest: Digest, outcome: ProposalOutcome, out: &mut Outbox) {
    out.transmit(to, DocumentMessage::Outcome { digest, outcome });
}
