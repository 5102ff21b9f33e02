//! The result of a lookup.

use crate::config::Server;

/// The most realservers of a name in DNS. One answer can name a thousand ports of a thousand addresses.
pub(super) const MAX_SERVERS: usize = 10_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Found {
    pub servers: Vec<Server>,
    /// Names the targets of SRV records that have no address.
    pub warning: Option<String>,
}

impl From<Vec<Server>> for Found {
    fn from(servers: Vec<Server>) -> Self {
        Self { servers, warning: None }
    }
}

/// Why the realservers of a source are unknown.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Error {
    #[error("it has more realservers than the limit of {MAX_SERVERS} for a name in DNS")]
    TooMany,
    #[error("{0}")]
    Failed(String),
}

impl From<anyhow::Error> for Error {
    fn from(error: anyhow::Error) -> Self {
        error.downcast().unwrap_or_else(|other| Self::Failed(format!("{other:#}")))
    }
}
