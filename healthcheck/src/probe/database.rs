//! What the checks of all database servers have in common.

use tokio::sync::Semaphore;

use super::{ProbeResult, Result, in_background};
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

/// Compares the role of a server with the one that the monitor demands.
pub(super) fn judge_role(login: &Database, found: DatabaseRole) -> Result {
    match login.role {
        Some(role) if role != found => {
            Err(ProbeResult::own(Code::L7Status, format!("server is a {found}, not a {role}")))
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
