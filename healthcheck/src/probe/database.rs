//! What the checks of all database servers have in common.

use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::{Attempt, ProbeResult, Result, in_background};
use crate::{Code, Database, DatabaseRole};

/// Runs the slow cryptography of a login in the background. Without a limit, each simultaneous check would start a thread.
pub(super) async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    static THREADS: Semaphore = Semaphore::const_new(4);
    let permit = THREADS.acquire().await;
    in_background(move || {
        let _permit = permit;
        work()
    })
    .await
}

/// Runs queries whose failure does not count: an account may lack the right to them, and a proxy may close the connection or stay silent.
/// They get half of the remaining time, so that the check still passes well before its deadline.
pub(super) async fn optional<T>(
    attempt: &Attempt<'_>,
    queries: impl Future<Output = Result<T>>,
) -> Option<T> {
    let start = Instant::now();
    let timeout = attempt.deadline().saturating_duration_since(start) / 2;
    let shortened = Attempt { timeout, start, ..*attempt };
    shortened.step(Code::L7Timeout, "no answer", queries).await.ok()
}

/// Fails if the [`optional`] `queries` find a reason why the server refuses clients.
pub(super) async fn fail_on_refusal(
    attempt: &Attempt<'_>,
    queries: impl Future<Output = Result<Option<&'static str>>>,
) -> Result<()> {
    match optional(attempt, queries).await.flatten() {
        Some(reason) => Err(ProbeResult::own(Code::L7Status, reason)),
        None => Ok(()),
    }
}

/// Compares the role of a server with the one that the monitor demands.
pub(super) fn judge_role(login: &Database, found: DatabaseRole) -> Result {
    match login.role {
        Some(role) if role != found => {
            let failure = ProbeResult::own(Code::L7Status, format!("server is a {found}, not a {role}"));
            Err(ProbeResult { has_other_role: true, ..failure })
        }
        _ => Ok(ProbeResult::own(Code::L7Ok, <&str>::from(found))),
    }
}

pub(super) fn no_tls() -> ProbeResult {
    ProbeResult::own(Code::L6Response, "server does not offer TLS; enable it there, or take `tls` out")
}

pub(super) fn password_needs_tls() -> ProbeResult {
    ProbeResult::own(Code::L7Status, "server asks for the password in clear text; add tls = true")
}
