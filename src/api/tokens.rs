//! Verifies the tokens of the TCP server, and slows down and counts wrong ones.

use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::server::{StreamFlag, StreamKind, run_blocking};
use super::{Failure, failure};
use crate::config::{Token, TokenDigest, read_tokens};
use crate::support::events::{Cause, Events, Kind};
use crate::support::threads::lock;

/// How long the answer to a wrong token waits.
const DELAY: Duration = Duration::from_secs(1);
const DISK_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Tokens {
    file: PathBuf,
    events: Events,
    wrong: AtomicU64,
    /// Why the token file is unusable. Only a change of this text is recorded as an event.
    fault: Mutex<Option<String>>,
}

impl Tokens {
    pub(super) fn new(file: PathBuf, events: Events) -> Self {
        Self { file, events, wrong: AtomicU64::default(), fault: Mutex::default() }
    }

    pub(super) fn wrong_total(&self) -> u64 {
        self.wrong.load(Ordering::Relaxed)
    }

    /// Verifies the token of an action. From then on, clients without a token cannot evict the connection.
    pub(super) async fn admit(&self, digest: TokenDigest, connection: &StreamFlag) -> Result<Token, Failure> {
        connection.set_kind(StreamKind::Unverified);
        let token = self.verify(digest, connection).await?;
        connection.set_kind(StreamKind::Action);
        Ok(token)
    }

    /// Looks a token up in the file as it is now, so that a deleted line takes effect at once.
    pub(super) async fn verify(
        &self,
        digest: TokenDigest,
        connection: &StreamFlag,
    ) -> Result<Token, Failure> {
        let tokens = self.read().await?;
        if let Some(token) = tokens.into_iter().find(|token| token.digest == digest) {
            return Ok(token);
        }

        let total = self.wrong.fetch_add(1, Ordering::Relaxed) + 1;
        // An event for each wrong token would displace all other events.
        let is_power_of_ten = total == 10_u64.pow(total.ilog10());
        if is_power_of_ten {
            let what = format!("the status page got a request with a wrong token ({total} since the start)");
            self.events.record(Kind::Warned, "status", what, Cause::Operator);
        }

        // Delayed answers must not use up the connections for other requests.
        connection.set_kind(StreamKind::Unverified);
        sleep(DELAY).await;
        Err(failure(
            StatusCode::UNAUTHORIZED,
            "the token is wrong or revoked; use a secret from `token_file` of this director",
        ))
    }

    async fn read(&self) -> Result<Vec<Token>, Failure> {
        // Neither a flood nor a disk that hangs may occupy more than one thread.
        static FREE: Semaphore = Semaphore::const_new(1);
        let file = self.file.clone();
        let reading = run_blocking(&FREE, move || read_tokens(&file));
        let fault = match timeout(DISK_TIMEOUT, reading).await {
            Ok(Some(Ok(tokens))) => {
                *lock(&self.fault) = None;
                return Ok(tokens);
            }
            Ok(Some(Err(fault))) => fault.to_string(),
            _ => format!("{} was not read within {DISK_TIMEOUT:?}: its disk may hang", self.file.display()),
        };

        let previous_fault = lock(&self.fault).replace(fault.clone());
        if previous_fault.as_ref() != Some(&fault) {
            self.events.record(Kind::Warned, "status", fault, Cause::Operator);
        }
        Err(failure(
            StatusCode::SERVICE_UNAVAILABLE,
            "the file of tokens is unusable; `lvsd events` on this director says why",
        ))
    }
}
