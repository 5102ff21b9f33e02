//! The text of a CIB document, and its digest.

use std::fmt;
use std::sync::Arc;

use crate::types::Term;
use sha2::{Digest as _, Sha256};

use super::{Cib, DocumentId, Problems, Version};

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
