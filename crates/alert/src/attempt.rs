//! The limits of one attempt to deliver a message, and how it can fail.

use std::error::Error;
use std::time::Duration;

use healthcheck::tls;
use serde::{Deserialize, Serialize};
use support::format::error_text;

/// The timeout of one attempt to deliver a notification. Many mail servers delay their answers on purpose.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for connecting to a mail server or webhook, after which another director can try.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);

/// Why an attempt to deliver a notification failed, and whether to retry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Undelivered {
    pub(super) why: String,
    pub(super) retry: Retry,
}

/// Whether retrying a failed notification can succeed. If directors get different answers, the variant declared last wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Retry {
    Never,
    /// Retry the notification only a few times, in case a failure that looks permanent was transient.
    Briefly,
    Later,
    /// The webhook asks all directors to back off for this long (HTTP 429 or `Retry-After`).
    After(Duration),
}

/// By default, a notification that fails with an error is retried later.
impl<E: Error + 'static> From<E> for Undelivered {
    fn from(error: E) -> Self {
        Self { why: tls::describe(&error).unwrap_or_else(|| error_text(&error)), retry: Retry::Later }
    }
}

impl Undelivered {
    pub(super) fn later(why: impl Into<String>) -> Self {
        Self { why: why.into(), retry: Retry::Later }
    }
}
