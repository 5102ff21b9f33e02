//! The text of a CIB document, and what identifies it.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::types::Term;
use sha2::{Digest as _, Sha256};

use super::{Cib, Problems};

/// The version of a CIB document, written as in Heartbeat: `admin_epoch.epoch.num_updates`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// The most significant part of the CIB's version, increased only by operators.
    pub admin_epoch: u32,
    /// The part of the CIB's version that counts changes of the configuration.
    pub epoch: u32,
    /// The part of the CIB's version that counts changes outside the configuration, such as fail counts. A new epoch resets the count to 0.
    pub num_updates: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a version: write it as \"0.3.1\" (admin_epoch.epoch.num_updates)")]
pub struct InvalidVersion(String);

impl Version {
    /// The CIB's version after a change of the configuration.
    #[must_use]
    pub const fn next_epoch(self) -> Self {
        Self { epoch: self.epoch.saturating_add(1), num_updates: 0, ..self }
    }

    /// The CIB's version after a change outside the configuration, such as a new fail count.
    #[must_use]
    pub const fn next_update(self) -> Self {
        Self { num_updates: self.num_updates.saturating_add(1), ..self }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { admin_epoch, epoch, num_updates } = self;
        write!(f, "{admin_epoch}.{epoch}.{num_updates}")
    }
}

impl FromStr for Version {
    type Err = InvalidVersion;

    fn from_str(text: &str) -> Result<Self, InvalidVersion> {
        let mut parts = text.split('.').map(|part| part.parse().ok().filter(|_| !part.starts_with('+')));
        match (parts.next(), parts.next(), parts.next(), parts.next()) {
            (Some(Some(admin_epoch)), Some(Some(epoch)), Some(Some(num_updates)), None) => {
                Ok(Self { admin_epoch, epoch, num_updates })
            }
            _ => Err(InvalidVersion(text.to_owned())),
        }
    }
}

/// Identifies a CIB document. Ids are ordered by election term, then version; the document with the greater id wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DocumentId {
    /// The term of the cluster leader (DC) that proposed the CIB document.
    pub term: Term,
    pub version: Version,
}

impl fmt::Display for DocumentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of term {}", self.version, self.term.0)
    }
}

/// The first 64 bits of the SHA-256 of a CIB document's text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(u64);

impl Digest {
    #[must_use]
    pub fn of(text: &str) -> Self {
        Self(Sha256::digest(text).first_chunk().map_or(0, |start| u64::from_be_bytes(*start)))
    }

    #[must_use]
    pub const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    #[must_use]
    pub const fn bits(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A valid CIB document with its text. Directors store and send the text unchanged.
#[derive(Clone, PartialEq, Eq)]
pub struct Document {
    id: DocumentId,
    digest: Digest,
    text: Arc<str>,
    cib: Arc<Cib>,
}

impl Document {
    /// The CIB document of a new cluster.
    #[must_use]
    pub fn empty() -> Self {
        let cib = Cib::default();
        let text: Arc<str> = cib.to_string().into();
        Self { id: DocumentId::default(), digest: Digest::of(&text), text, cib: Arc::new(cib) }
    }

    /// Writes a CIB document, and checks that directors can read it.
    pub fn write(cib: &Cib) -> Result<Self, Problems> {
        Self::read(Term(0), cib.to_string().as_bytes())
    }

    /// Parses and validates the text of a CIB document that the cluster leader (DC) of `term` proposed.
    pub fn read(term: Term, text: &[u8]) -> Result<Self, Problems> {
        let cib = Cib::read(text)?;
        let text: Arc<str> = String::from_utf8_lossy(text).into();
        let id = DocumentId { term, version: cib.version };
        Ok(Self { id, digest: Digest::of(&text), text, cib: Arc::new(cib) })
    }

    /// A copy of the CIB document with unchanged text, as proposed by the cluster leader (DC) of `term`.
    #[must_use]
    pub fn with_term(&self, term: Term) -> Self {
        let id = DocumentId { term, ..self.id };
        Self { id, ..self.clone() }
    }

    #[must_use]
    pub const fn id(&self) -> DocumentId {
        self.id
    }

    #[must_use]
    pub const fn version(&self) -> Version {
        self.id.version
    }

    #[must_use]
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    #[must_use]
    pub const fn cib(&self) -> &Arc<Cib> {
        &self.cib
    }
}

impl fmt::Debug for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.id, self.digest)
    }
}
