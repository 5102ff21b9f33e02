//! Looks up the fully qualified domain name (FQDN) of this machine.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use config::names;
use support::background::Pending;
use tokio::sync::Mutex;

/// How long to wait for the lookup of this machine's FQDN.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a failed lookup of this machine's FQDN is cached.
const RETRY: Duration = Duration::from_secs(60);

/// Returns this machine's FQDN, or `None` if the host name has no domain, or as long as the name service does not answer.
pub async fn qualified() -> Option<String> {
    static NAME: OnceLock<String> = OnceLock::new();
    static LAST_LOOKUP: Mutex<Option<Instant>> = Mutex::const_new(None);
    let mut last = LAST_LOOKUP.lock().await;
    if NAME.get().is_none() && last.is_none_or(|start| start.elapsed() > RETRY) {
        *last = Some(Instant::now());
        // The lookup thread stores the name itself, so that an answer after the deadline serves later callers.
        Pending::start("host name", TIMEOUT, || look_up().map(|name| NAME.set(name))).result().await;
    }
    NAME.get().cloned()
}

fn look_up() -> Option<String> {
    // While the name service hangs, further lookup threads end at once.
    static RUNNING: Mutex<()> = Mutex::const_new(());
    let _running = RUNNING.try_lock().ok()?;
    let host = nix::unistd::gethostname().ok()?.into_string().ok()?;
    let name = if host.contains('.') { host } else { names::canonical(&host)? };
    (name.contains('.') && !name.ends_with(".localdomain")).then_some(name)
}
