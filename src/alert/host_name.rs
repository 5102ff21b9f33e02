//! Looks up the fully qualified domain name (FQDN) of this machine.

use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::config::names;

/// How long a caller waits for the name service.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a failed lookup is cached.
const RETRY: Duration = Duration::from_secs(60);

type Lookup = (Instant, watch::Receiver<Option<String>>);

/// Returns the FQDN, or `None` if the host name has no domain, or as long as the name service does not answer.
pub(crate) async fn qualified() -> Option<String> {
    let mut name = latest();
    tokio::time::timeout(TIMEOUT, name.wait_for(Option::is_some)).await.ok()?.ok()?.clone()
}

fn latest() -> watch::Receiver<Option<String>> {
    static LOOKUP: Mutex<Option<Lookup>> = Mutex::new(None);
    let mut lookup = LOOKUP.lock().unwrap_or_else(PoisonError::into_inner);
    lookup.take_if(|(start, name)| {
        start.elapsed() > RETRY && name.has_changed().is_err() && name.borrow().is_none()
    });
    let (_, name) = lookup.get_or_insert_with(|| {
        let (sender, name) = watch::channel(None);
        drop(thread::Builder::new().name("host name".into()).spawn(move || sender.send(look_up())));
        (Instant::now(), name)
    });
    name.clone()
}

fn look_up() -> Option<String> {
    let host = nix::unistd::gethostname().ok()?.into_string().ok()?;
    let name = if host.contains('.') { host } else { names::canonical(&host)? };
    (name.contains('.') && !name.ends_with(".localdomain")).then_some(name)
}
