//! An HTTP client for the daemon's control socket.

use std::env;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use healthcheck::tls;
use lvsd::api::Reply;
use lvsd::cluster::former::Removal;
use lvsd::reconcile::state::Store;
use lvsd::status::Status;
use lvsd::support::threads;
use nix::unistd::{Uid, User};
use reqwest::header::FROM;
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode};
use rustls::RootCertStore;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// How long the daemon may take to answer with its status.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// The limit for reads whose caller sets no shorter one. Some wait for the director, which a large reload occupies for many seconds.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The error for an unparsable response. It suggests a restart, because the old daemon keeps running after an upgrade.
const INVALID_ANSWER: &str =
    "cannot read the answer of the daemon; if it is of another version, run `systemctl restart lvsd`";

/// The daemon cannot answer at the moment.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Unavailable(String);

pub(super) struct Daemon {
    client: Client,
    socket: PathBuf,
}

impl Daemon {
    /// Creates a client for the control socket, without connecting yet.
    pub(super) fn at(socket: &Path) -> anyhow::Result<Self> {
        // The socket does not use TLS. Without a configuration, reqwest would load the certificates of this machine.
        let tls = tls::client(RootCertStore::empty())?;
        let client = Client::builder().unix_socket(socket).tls_backend_preconfigured(tls).build();
        Ok(Self { client: client.context("cannot set up the client")?, socket: socket.to_owned() })
    }

    /// Reads from the daemon. Fails after [`READ_TIMEOUT`], since the kernel also accepts connections for a frozen daemon.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &impl Serialize,
    ) -> anyhow::Result<T> {
        within(READ_TIMEOUT, self.get_without_timeout(path, query)).await
    }

    pub(super) async fn get_without_timeout<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &impl Serialize,
    ) -> anyhow::Result<T> {
        let response = self.send(self.request(Method::GET, path, query)).await?;
        let status = response.status();
        let answer = response.bytes().await.context("the answer of the daemon is incomplete")?;
        if status.is_success() {
            return serde_json::from_slice(&answer).context(INVALID_ANSWER);
        }
        let Reply { message, .. } = serde_json::from_slice(&answer).context(INVALID_ANSWER)?;
        if status == StatusCode::SERVICE_UNAVAILABLE {
            bail!(Unavailable(message))
        }
        bail!(message)
    }

    /// Returns the body of the daemon's HTTP response, whatever its status code.
    pub(super) async fn text(&self, path: &str) -> anyhow::Result<String> {
        let answer = async {
            let response = self.send(self.request(Method::GET, path, &())).await?;
            response.text().await.context("the answer of the daemon is incomplete")
        };
        within(READ_TIMEOUT, answer).await
    }

    /// Posts a command to the daemon. The response also says whether the daemon refused it.
    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &impl Serialize,
        body: Vec<u8>,
    ) -> anyhow::Result<T> {
        let response = self.send(self.request(Method::POST, path, query).body(body)).await?;
        response.json().await.context(INVALID_ANSWER)
    }

    /// Posts a command, naming the invoking user in the `From` header for the daemon to record.
    pub(super) async fn post_as_user<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &impl Serialize,
        body: Vec<u8>,
    ) -> anyhow::Result<T> {
        let response =
            self.send(self.request(Method::POST, path, query).header(FROM, user()).body(body)).await?;
        response.json().await.context(INVALID_ANSWER)
    }

    async fn send(&self, request: RequestBuilder) -> anyhow::Result<Response> {
        request.send().await.map_err(|error| {
            let error = anyhow::Error::new(error.without_url());
            let socket = self.socket.display();
            if has_cause(&error, &[io::ErrorKind::PermissionDenied]) {
                anyhow!("this user has no permission for the socket {socket}; run the command as root, for example with sudo")
            } else {
                error.context(format!("ask the daemon at {socket}"))
            }
        })
    }

    fn request(&self, method: Method, path: &str, query: &impl Serialize) -> RequestBuilder {
        self.client.request(method, format!("http://lvsd{path}")).query(query)
    }
}

/// Runs a future on this thread.
pub(super) fn block_on<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = threads::runtime();
    runtime.context("cannot start the runtime")?.block_on(future)
}

/// Connects to the daemon and runs `conversation`. Fails if there is no daemon.
pub(super) fn converse<T>(
    socket: &Path,
    conversation: impl AsyncFnOnce(&Daemon) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let result = block_on(async { conversation(&Daemon::at(socket)?).await });
    result.map_err(|error| {
        if !is_absent(&error) {
            return error;
        }
        let socket = socket.display();
        if let Some(removal) = Removal::read(&Store::default_directory()) {
            return anyhow!("no daemon answers at {socket}, since {removal}");
        }
        anyhow!("no daemon answers at {socket}; is `lvsd run` running? (--socket selects another socket)")
    })
}

pub(super) fn fetch_status(socket: &Path) -> anyhow::Result<Status> {
    converse(socket, async |daemon| within(TIMEOUT, daemon.get("/v1/status", &())).await)
}

/// Waits for an answer. Fails if the daemon takes longer than `timeout`.
pub(super) async fn within<T>(
    timeout: Duration,
    answer: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    tokio::time::timeout(timeout, answer).await.context("the daemon does not answer")?
}

/// Whether the request failed because no daemon listens on the socket.
pub(super) fn is_absent(error: &anyhow::Error) -> bool {
    has_cause(error, &[io::ErrorKind::NotFound, io::ErrorKind::ConnectionRefused])
}

/// Whether the request failed on its way, for example because the daemon restarts.
pub(super) fn is_interrupted(error: &anyhow::Error) -> bool {
    error.is::<reqwest::Error>() || error.is::<Unavailable>()
}

fn has_cause(error: &anyhow::Error, kinds: &[io::ErrorKind]) -> bool {
    error
        .chain()
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| kinds.contains(&cause.kind()))
}

/// The name of the invoking user (`SUDO_USER` under sudo), or else the numeric uid.
fn user() -> String {
    let uid = Uid::current();
    let name = match env::var("SUDO_USER") {
        Ok(name) => Some(name),
        Err(_) => User::from_uid(uid).ok().flatten().map(|user| user.name),
    };
    name.filter(|name| name.bytes().all(|byte| byte.is_ascii_graphic())).unwrap_or_else(|| uid.to_string())
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reads_from_a_frozen_daemon_end() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("lvsd.sock");
        let _listener = UnixListener::bind(&socket).unwrap();
        let daemon = Daemon::at(&socket).unwrap();

        let json = timeout(2 * READ_TIMEOUT, daemon.get::<()>("/v1/status", &())).await.unwrap();
        assert_eq!(json.unwrap_err().to_string(), "the daemon does not answer");
        let text = timeout(2 * READ_TIMEOUT, daemon.text("/healthz")).await.unwrap();
        assert_eq!(text.unwrap_err().to_string(), "the daemon does not answer");
    }
}
