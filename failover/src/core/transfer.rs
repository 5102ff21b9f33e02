//! Transfer of a CIB document in chunks. The receiver requests each chunk, which provides both retransmission and flow control.

use super::env::Env;
use super::event::Outbox;
use crate::boot_time::BootTime;
use crate::cib::{Digest, Document, DocumentId, MAX_BYTES, Version};
use crate::message::{CHUNK_BYTES, DocumentMessage};
use crate::types::NodeId;

/// How many chunks of a CIB document a download requests at the same time.
const WINDOW: usize = 8;

/// A CIB document that is being downloaded from another node.
#[derive(Debug)]
pub(super) struct Download {
    pub(super) from: NodeId,
    pub(super) digest: Digest,
    pub(super) purpose: Purpose,
    pub(super) started: BootTime,
    text: Vec<u8>,
    /// Which chunks have arrived. Empty until the first chunk tells the length of the CIB document.
    received: Vec<bool>,
    /// The index of the first chunk of the CIB document that the download has not requested yet.
    next: usize,
    last_request: BootTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The cluster leader (DC) replicates the CIB document to this node.
    Replicate(DocumentId),
    /// A peer proposes the CIB document to this cluster leader (DC), to replace the given version.
    Propose(Version),
    /// This node abstains, and reads a peer's document without accepting it.
    Inspect(DocumentId),
}

impl Download {
    /// Starts a download by requesting the first chunk, which tells the length of the CIB document.
    pub(super) fn start(env: &Env, from: NodeId, digest: Digest, purpose: Purpose, out: &mut Outbox) -> Self {
        let text = Vec::new();
        let received = Vec::new();
        let started = env.now;
        let last_request = env.now;
        let download = Self { from, digest, purpose, started, text, received, next: 0, last_request };
        download.request([0], out);
        download
    }

    fn request(&self, chunks: impl IntoIterator<Item = usize>, out: &mut Outbox) {
        for chunk in chunks {
            let offset = u32::try_from(chunk * CHUNK_BYTES).unwrap_or(u32::MAX);
            out.transmit(self.from, DocumentMessage::FetchChunk { digest: self.digest, offset });
        }
    }

    /// When the missing chunks of a CIB document are requested again.
    pub(super) fn timeout(&self, env: &Env) -> BootTime {
        self.last_request + env.settings.keepalive / 2
    }

    /// Requests the missing chunks of a CIB document again once the retransmission timeout has expired.
    pub(super) fn tick(&mut self, env: &Env, out: &mut Outbox) {
        if env.now < self.timeout(env) {
            return;
        }
        self.last_request = env.now;
        if self.received.is_empty() {
            return self.request([0], out);
        }
        let missing = self.received.iter().enumerate().filter(|(_, received)| !**received);
        self.request(missing.map(|(chunk, _)| chunk).take(WINDOW), out);
    }

    /// Stores a downloaded chunk of a CIB document, and requests further ones. Returns the text if it is complete.
    pub(super) fn receive(
        &mut self,
        env: &Env,
        length: u32,
        offset: u32,
        bytes: &[u8],
        out: &mut Outbox,
    ) -> Option<Vec<u8>> {
        let length = usize::try_from(length).ok().filter(|length| *length <= MAX_BYTES)?;
        let offset = usize::try_from(offset).ok()?;
        let requests = self.insert(length, offset, bytes);
        if !requests.is_empty() {
            self.last_request = env.now;
        }
        self.request(requests, out);

        let is_complete = !self.received.is_empty() && self.received.iter().all(|received| *received);
        if is_complete { Some(std::mem::take(&mut self.text)) } else { None }
    }

    /// Stores a downloaded chunk of a CIB document if it is valid and new. Returns the indices of the chunks to request next.
    fn insert(&mut self, length: usize, offset: usize, bytes: &[u8]) -> std::ops::Range<usize> {
        let is_first = self.received.is_empty();
        if is_first {
            self.text = vec![0; length];
            self.received = vec![false; length.div_ceil(CHUNK_BYTES)];
            // Chunk 0 was requested when the download began.
            self.next = 1;
        }

        let is_whole = offset.is_multiple_of(CHUNK_BYTES)
            && bytes.len() == CHUNK_BYTES.min(length.saturating_sub(offset));
        let known_length = self.text.len();
        let target = self.text.get_mut(offset..offset + bytes.len());
        let (Some(target), Some(received)) = (target, self.received.get_mut(offset / CHUNK_BYTES)) else {
            return 0..0;
        };
        if known_length != length || !is_whole || *received {
            return 0..0;
        }
        *received = true;
        target.copy_from_slice(bytes);

        let request_count = if is_first { WINDOW } else { 1 };
        let begin = self.next.min(self.received.len());
        self.next = (begin + request_count).min(self.received.len());
        begin..self.next
    }
}

/// The chunk of a CIB document that begins at this offset, if there is one.
pub(super) fn chunk(document: &Document, offset: u32) -> Option<DocumentMessage> {
    let text = document.text().as_bytes();
    let rest = text.get(usize::try_from(offset).ok()?..).filter(|rest| !rest.is_empty())?;
    let bytes = rest.get(..CHUNK_BYTES).unwrap_or(rest).to_vec();
    let length = u32::try_from(text.len()).unwrap_or(u32::MAX);
    Some(DocumentMessage::Chunk { digest: document.digest(), length, offset, bytes })
}
