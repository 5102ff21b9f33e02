//! The version and the id of a CIB document, by which documents are ordered.

use std::fmt;
use std::str::FromStr;

use crate::types::Term;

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
        let number = |part: &str| if part.starts_with('+') { None } else { part.parse().ok() };
        let numbers: Option<Vec<_>> = text.split('.').map(number).collect();
        match numbers.as_deref() {
            Some(&[admin_epoch, epoch, num_updates]) => Ok(Self { admin_epoch, epoch, num_updates }),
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
