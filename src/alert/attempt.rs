//! The limits of one attempt to deliver a message, and how it can fail.

use std::time::Duration;

use healthcheck::tls;
use serde::{Deserialize, Serialize};

/// The time for one attempt. Many mail servers delay their answers on purpose.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a connection may take. Then another director gets its turn.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);

/// Why an attempt has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Undelivered {
    pub(super) why: String,
    pub(super) retry: Retry,
}

/// Whether another attempt can succeed. If directors get different answers, the greatest one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Retry {
    Never,
    /// Only if the refusal was an accident.
    Briefly,
    Later,
    /// The recipient wants no message from any director for so long.
    After(Duration),
}

impl Undelivered {
    pub(super) fn new(error: &anyhow::Error, retry: Retry) -> Self {
        Self { why: tls::describe(error.as_ref()).unwrap_or_else(|| format!("{error:#}")), retry }
    }
}
