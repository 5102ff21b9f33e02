//! The file of the Raft hard state, `vote.json`.
//!
//! It has two slots of a fixed size with the same content, which are written one after the other. So a crash during a write or a
//! damaged block leaves one of them, and a write needs no new disk space: nodes can vote while their disks are full.
//!
//! A slot contains two lines, and then spaces: the SHA-256 of the second line, and the state as JSON.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::Duration;

use failover::core::HardState;
use failover::{NodeId, Term};
use serde::{Deserialize, Serialize};

use super::{Identity, sha256};

/// The size of each of the two copies of the Raft hard state, in bytes: the largest sector and the usual block of a file system.
const SLOT: usize = 4096;
const SLOTS: u64 = 2;

#[derive(Debug)]
pub(super) struct HardStateFile {
    path: PathBuf,
    identity: Identity,
    /// The Raft vote file, opened once disk space for both copies of the state is allocated.
    file: Option<File>,
}

/// The Raft hard state as it is stored in JSON. Fields of later releases are ignored, since a node that loses its vote could vote twice.
/// The first releases refuse unknown fields, so none may be added as long as a downgrade to these releases is possible.
#[derive(Serialize, Deserialize)]
struct Stored {
    cluster: String,
    node: String,
    term: u64,
    vote: Option<usize>,
    lease: Duration,
}

impl HardStateFile {
    /// Reads the vote file and returns the latest Raft hard state, unless the file is missing, damaged or of another node.
    pub(super) fn open(path: PathBuf, identity: Identity) -> (Self, Option<HardState>) {
        let copies = match File::open(&path) {
            Ok(file) => (0..SLOTS).filter_map(|slot| read(&file, slot, &identity)).collect(),
            Err(_) => Vec::new(),
        };
        // Term, vote and lease only ever increase in this sort order, so the greatest of the stored copies is the latest.
        let latest = copies.into_iter().max_by_key(|state| (state.term, state.vote.is_some(), state.lease));
        (Self { path, identity, file: None }, latest)
    }

    /// Preallocates the Raft vote file before the disk can fill up. [`Self::write`] returns the error if it persists.
    pub(super) fn reserve(&mut self) {
        self.file = self.allocate().ok();
    }

    pub(super) fn write(&mut self, state: HardState) -> io::Result<()> {
        let file = match self.file.take() {
            Some(file) => file,
            None => self.allocate()?,
        };

        let stored = Stored {
            cluster: self.identity.cluster.clone(),
            node: self.identity.node.clone(),
            term: state.term.0,
            vote: state.vote.map(NodeId::index),
            lease: state.lease,
        };
        let json = serde_json::to_string(&stored)? + "\n";
        let mut slot = format!("{}\n{json}", sha256(&json)).into_bytes();
        if slot.len() > SLOT {
            return Err(io::Error::other("the names of the cluster and the node are too long"));
        }
        slot.resize(SLOT, b' ');

        // Each slot is on disk before the next is written, so that a crash leaves one intact.
        let file = self.file.insert(file);
        for index in 0..SLOTS {
            file.write_all_at(&slot, index * SLOT as u64)?;
            file.sync_data()?;
        }
        Ok(())
    }

    /// Opens the Raft vote file and reserves space for both copies of the state. Existing content is kept.
    fn allocate(&self) -> io::Result<File> {
        let mut file = OpenOptions::new().read(true).append(true).create(true).open(&self.path)?;
        let missing = (SLOTS * SLOT as u64).saturating_sub(file.metadata()?.len());
        if missing > 0 {
            file.write_all(&vec![b' '; usize::try_from(missing).unwrap_or_default()])?;
            file.sync_all()?;
            if let Some(directory) = self.path.parent() {
                File::open(directory)?.sync_all()?;
            }
        }
        // Reopen without `O_APPEND`, with which Linux's `pwrite` ignores the offset and appends.
        OpenOptions::new().write(true).open(&self.path)
    }
}

/// Reads one copy of the hard state. `None` if the slot is unreadable, damaged, or of another node or cluster.
fn read(file: &File, slot: u64, identity: &Identity) -> Option<HardState> {
    let mut bytes = vec![0; SLOT];
    let length = file.read_at(&mut bytes, slot * SLOT as u64).ok()?;
    let text = std::str::from_utf8(bytes.get(..length)?).ok()?;
    let mut lines = text.split_inclusive('\n');
    let digest = lines.next()?.trim_end();
    let json = lines.next()?;
    if digest != sha256(json) {
        return None;
    }

    let stored: Stored = serde_json::from_str(json).ok()?;
    if stored.cluster != identity.cluster || stored.node != identity.node {
        return None;
    }
    let vote = match stored.vote {
        Some(index) => Some(NodeId::new(index)?),
        None => None,
    };
    Some(HardState { term: Term(stored.term), vote, lease: stored.lease })
}
