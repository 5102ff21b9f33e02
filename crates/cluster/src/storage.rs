//! The state that must survive a restart: the Raft hard state, and the accepted and the committed document.
//!
//! Each has a file and a thread that writes it, so that the cluster thread never waits for the disk. All files
//! contain the SHA-256 of their content. The documents are TOML with a header of comments:
//!
//! ```toml
//! # sha256 0f3a...
//! # cluster web
//! # node lb1
//! # term 7
//! version = "0.3.1"
//! ```

mod hard_state;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use failover::Term;
use failover::cib::{Cib, Document, DocumentId, MAX_BYTES};
use failover::core::{HardState, StoredDocuments};
use sha2::{Digest, Sha256};
use support::background;
use support::files::{is_disk_failure, write_atomically};
use support::format::hex;
use support::paths::with_suffix;
use tokio::sync::mpsc;

use self::hard_state::HardStateFile;
use super::os::{self, Waker};
use super::report::StorageError;
use super::settings::ClusterSettings;

const HARD_STATE: &str = "vote.json";
const ACCEPTED: &str = "cib-accepted.toml";
const COMMITTED: &str = "cib-committed.toml";

/// The maximum length of the comment header of a CIB file.
const MAX_HEADER_BYTES: u64 = 4096;

/// Reads the committed CIB from a state directory, without locking it. Empty if it cannot be read.
#[must_use]
pub fn stored_cib(directory: &Path) -> Cib {
    fs::read(directory.join(COMMITTED)).ok().and_then(|text| Cib::read(&text).ok()).unwrap_or_default()
}

/// The name of the node that has stored the committed CIB.
#[must_use]
pub fn stored_node(directory: &Path) -> Option<String> {
    let text = fs::read_to_string(directory.join(COMMITTED)).ok()?;
    text.lines().find_map(|line| line.strip_prefix("# node ")).map(str::to_owned)
}

/// Replaces the latest stored CIB with one that counts as committed in a new term. The cluster thread must not run.
pub fn rewrite_cib(
    directory: &Path,
    settings: &ClusterSettings,
    change: impl FnOnce(&Cib) -> anyhow::Result<Cib>,
) -> anyhow::Result<()> {
    let identity = Identity { cluster: settings.cluster.clone(), node: settings.node.clone() };
    let mut rejected = Vec::new();
    let StoredDocuments { accepted, committed } = read_documents(directory, &identity, &mut rejected)?;
    for file in rejected {
        tracing::warn!("{file}");
    }

    // Other nodes may have committed the accepted document.
    let latest = accepted.or(committed).unwrap_or_else(Document::empty);
    let (mut votes, hard_state) = HardStateFile::open(directory.join(HARD_STATE), identity.clone());
    let stored_term = hard_state.map_or(Term(0), |state| state.term);
    let Term(highest_term) = stored_term.max(latest.id().term);
    let term = Term(highest_term.saturating_add(1));
    let cib = change(latest.cib())?;
    let document = Document::write(&cib)?.with_term(term);

    let lease = hard_state.map_or_default(|state| state.lease);
    votes.write(HardState { term, vote: None, lease })?;
    for file in [ACCEPTED, COMMITTED] {
        write_document(&directory.join(file), &identity, &document)?;
    }
    Ok(())
}

/// The node to which the cluster state files belong. Files of another node or cluster are not used.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub(super) cluster: String,
    pub(super) node: String,
}

#[derive(Debug)]
pub(super) struct Storage {
    pub(super) hard_state: Writer<HardState>,
    pub(super) accepted: Writer<Document>,
    pub(super) committed: Writer<Document>,
    /// The cluster state files that cannot be written, by name.
    errors: BTreeMap<&'static str, StorageError>,
}

/// The result of writing the Raft hard state or a CIB to disk.
pub(super) enum Written {
    HardState(HardState),
    Accepted(DocumentId),
    Committed,
    /// A write has failed, and is retried. [`Storage::errors`] has the reason.
    Failed,
}

/// The cluster state that the previous lvsd process left on disk.
#[derive(Debug, Default)]
pub(super) struct Recovered {
    /// The Raft hard state. `None` if its file is missing, damaged or of another node.
    pub(super) hard_state: Option<HardState>,
    pub(super) documents: StoredDocuments,
    /// The unusable CIB files, which were renamed, and why each is unusable.
    pub(super) rejected: Vec<String>,
}

impl Storage {
    /// Reads the cluster state files, and starts the writer threads. They wake the cluster thread after each write.
    pub(super) fn open(
        directory: &Path,
        identity: &Identity,
        waker: &Waker,
    ) -> io::Result<(Self, Recovered)> {
        let mut rejected = Vec::new();
        let documents = read_documents(directory, identity, &mut rejected)?;
        let (mut file, hard_state) = HardStateFile::open(directory.join(HARD_STATE), identity.clone());
        let recovered = Recovered { hard_state, documents, rejected };

        let votes = Writer::start("votes", waker, move || {
            file.reserve();
            move |hard_state: &HardState| file.write(*hard_state)
        })?;
        let document_writer = |thread, file| {
            let path = directory.join(file);
            let owner = identity.clone();
            Writer::start(thread, waker, || {
                move |document: &Document| write_document(&path, &owner, document)
            })
        };
        let accepted = document_writer("accepted", ACCEPTED)?;
        let committed = document_writer("committed", COMMITTED)?;
        Ok((Self { hard_state: votes, accepted, committed, errors: BTreeMap::new() }, recovered))
    }

    /// Returns the result of the next completed write of a state file, without blocking.
    pub(super) fn poll(&mut self) -> Option<Written> {
        if let Ok(result) = self.hard_state.written.try_recv() {
            return Some(self.record("vote", HARD_STATE, result, Written::HardState));
        }
        if let Ok(result) = self.accepted.written.try_recv() {
            return Some(self.record("cib", ACCEPTED, result, |document| Written::Accepted(document.id())));
        }
        let result = self.committed.written.try_recv().ok()?;
        Some(self.record("cib", COMMITTED, result, |_| Written::Committed))
    }

    /// Remembers or clears the write error of `file`. `object` names the content of the file in the report of a failure.
    fn record<T>(
        &mut self,
        object: &'static str,
        file: &'static str,
        result: io::Result<T>,
        written: impl FnOnce(T) -> Written,
    ) -> Written {
        match result {
            Ok(value) => {
                self.errors.remove(file);
                written(value)
            }
            Err(error) => {
                self.errors.insert(file, StorageError { object, file, reason: error.to_string() });
                Written::Failed
            }
        }
    }

    pub(super) fn errors(&self) -> Vec<StorageError> {
        self.errors.values().cloned().collect()
    }
}

/// Writes one state file in the background, and tells the cluster thread the results.
#[derive(Debug)]
pub(super) struct Writer<T> {
    thread: background::LatestWriter<T>,
    /// Receives each value once the writer thread has it on disk. When writing begins to fail, it receives the error once.
    written: mpsc::UnboundedReceiver<io::Result<T>>,
}

impl<T: Clone + Send + 'static> Writer<T> {
    /// Starts a writer thread. `open` runs in that thread, and returns the function that writes.
    fn start<W: FnMut(&T) -> io::Result<()>>(
        name: &str,
        waker: &Waker,
        open: impl FnOnce() -> W + Send + 'static,
    ) -> io::Result<Self> {
        let (results, written) = mpsc::unbounded_channel();
        let waker = waker.clone();
        let thread = background::LatestWriter::start(name, move || {
            // Use real-time priority, since the cluster waits for these writes. The cluster thread already reports a lack of permission.
            let _ = os::raise_priority();
            let mut write = open();
            let mut has_failed = false;
            move |value: &T| {
                let result = write(value).map(|()| value.clone());
                let is_repeated_failure = has_failed && result.is_err();
                has_failed = result.is_err();
                if !is_repeated_failure {
                    let _ = results.send(result);
                    waker.wake();
                }
                !has_failed
            }
        })?;
        Ok(Self { thread, written })
    }

    pub(super) fn write(&self, value: T) {
        self.thread.write(value);
    }
}

/// Reads the accepted and the committed CIB. Renames each file that is unusable, and describes it in `rejected`.
fn read_documents(
    directory: &Path,
    identity: &Identity,
    rejected: &mut Vec<String>,
) -> io::Result<StoredDocuments> {
    let accepted_path = directory.join(ACCEPTED);
    let mut accepted = read_document(&accepted_path, identity, rejected)?;
    let committed = read_document(&directory.join(COMMITTED), identity, rejected)?;

    let is_outdated = match (&accepted, &committed) {
        (Some(accepted), Some(committed)) => committed.id() > accepted.id(),
        _ => false,
    };
    if is_outdated {
        accepted = None;
        set_aside(&accepted_path, "a newer document was committed", rejected)?;
    }
    Ok(StoredDocuments { accepted, committed })
}

fn read_document(
    path: &Path,
    identity: &Identity,
    rejected: &mut Vec<String>,
) -> io::Result<Option<Document>> {
    let document = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
        Ok(metadata) if metadata.len() > MAX_HEADER_BYTES + MAX_BYTES as u64 => Err("it is too long".into()),
        Ok(_) => parse_document(&fs::read(path)?, identity),
    };
    match document {
        Ok(document) => Ok(Some(document)),
        Err(reason) => {
            set_aside(path, &reason, rejected)?;
            Ok(None)
        }
    }
}

fn parse_document(content: &[u8], identity: &Identity) -> Result<Document, String> {
    let damaged = || "it is damaged (its SHA-256 does not match)".to_owned();
    let text = std::str::from_utf8(content).map_err(|_| damaged())?;
    let (digest, rest) = header(text, "sha256").ok_or_else(damaged)?;
    if digest != sha256(rest) {
        return Err(damaged());
    }

    let (cluster, rest) = header(rest, "cluster").ok_or_else(damaged)?;
    let (node, rest) = header(rest, "node").ok_or_else(damaged)?;
    let (term, rest) = header(rest, "term").ok_or_else(damaged)?;
    if cluster != identity.cluster || node != identity.node {
        return Err(format!("it belongs to node {node} of cluster {cluster}"));
    }
    let term = Term(term.parse().map_err(|_| damaged())?);
    Document::read(term, rest.as_bytes()).map_err(|problems| problems.to_string())
}

/// The value in the first line, which must be `# key value`, and the text after that line.
fn header<'a>(text: &'a str, key: &str) -> Option<(&'a str, &'a str)> {
    let (line, rest) = text.split_once('\n')?;
    Some((line.strip_prefix("# ")?.strip_prefix(key)?.strip_prefix(' ')?, rest))
}

fn write_document(path: &Path, identity: &Identity, document: &Document) -> io::Result<()> {
    let Identity { cluster, node } = identity;
    let term = document.id().term.0;
    let rest = format!("# cluster {cluster}\n# node {node}\n# term {term}\n{}", document.text());
    write_atomically(path, format!("# sha256 {}\n{rest}", sha256(&rest)).as_bytes())
}

/// Renames an unusable file, so that nothing is lost and the next start does not find it again.
fn set_aside(path: &Path, reason: &str, rejected: &mut Vec<String>) -> io::Result<()> {
    let aside = with_suffix(path, ".refused");
    let outcome = match fs::rename(path, &aside) {
        Ok(()) => format!("lvsd moved it to {}", aside.display()),
        Err(error) if is_disk_failure(&error) => {
            format!("lvsd ignores it, and could not move it away ({error})")
        }
        Err(error) => return Err(error),
    };
    rejected.push(format!("{} is unusable, because {reason}; {outcome}", path.display()));
    Ok(())
}

fn sha256(text: &str) -> String {
    hex(&Sha256::digest(text))
}
