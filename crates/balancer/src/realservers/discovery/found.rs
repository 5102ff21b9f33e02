//! The result of a lookup.

use config::Server;
use domain::base::wire::ParseError;
use support::format::error_text;

/// The maximum number of realservers for one DNS name. One answer can name a thousand ports of a thousand addresses.
pub(super) const MAX_SERVERS: usize = 10_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Found {
    pub servers: Vec<Server>,
    /// Names the targets of SRV records that have no address.
    pub warning: Option<String>,
}

impl Found {
    /// Keeps the `saved` realservers of the previous daemon while an SRV target has no address, since any of them may be that target. A
    /// server leaves `saved` when a lookup has found it. Both lists are sorted.
    pub(super) fn with_saved(mut self, saved: &mut Vec<Server>) -> Self {
        let key = |server: &Server| (server.address, server.port);
        saved.retain(|server| {
            self.warning.is_some() && self.servers.binary_search_by_key(&key(server), key).is_err()
        });
        self.servers.extend(saved.iter());
        self.servers.sort_unstable();
        self
    }
}

impl From<Vec<Server>> for Found {
    fn from(servers: Vec<Server>) -> Self {
        Self { servers, warning: None }
    }
}

/// Why the realservers of a DNS name or file could not be looked up.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Error {
    #[error("the name has more realservers than the limit of {MAX_SERVERS}")]
    TooMany,
    #[error("the DNS answer is truncated; permit TCP to the name server")]
    Truncated,
    #[error("DNS has no such name; write it with its whole domain")]
    NoSuchName,
    #[error("{0}")]
    Failed(String),
}

impl Error {
    pub(super) fn of(error: impl std::error::Error) -> Self {
        Self::Failed(error_text(&error))
    }
}

impl From<ParseError> for Error {
    fn from(error: ParseError) -> Self {
        Self::of(error)
    }
}
