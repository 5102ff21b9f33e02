//! The HTTP API: on the control socket for the command line, and over TCP for the status and for actions with a token.
//!
//! Both servers run on the daemon's main thread, and render large responses on Tokio's blocking threads. `server` limits the number and
//! duration of connections.
//!
//! - `Socket` is the Unix control socket, protected by its file permissions. Its command routes send a `Request` to the director thread and
//!   wait for the reply.
//! - `serve_status` is the TCP server, with optional TLS. It requires a password if one is configured (`authentication`), and otherwise
//!   checks the `Host` header against DNS rebinding (`host`).
//! - `actions` has the only commands that TCP offers, and `forms` has their pages. They need a token (`tokens`), a known host name and the
//!   same origin (`origin`).
//! - `StatusApi` backs the read-only routes of both servers. It asks the director for a fresh status, and falls back to the previous status
//!   if the director does not reply in time.
//!
//! `pages` serves the status page and its live updates, and `recorder` samples the status for the charts. `openapi` describes the `/v1/`
//! routes, so users read the doc comments of the query and response types.

mod actions;
mod allow_apply;
mod authentication;
mod caller;
mod cib;
mod doctor;
mod event_query;
mod forms;
mod founding;
mod host;
mod links;
mod log;
mod membership;
mod openapi;
mod origin;
mod pages;
mod parameters;
mod realserver;
mod recorder;
mod reload;
mod rollout;
mod server;
mod status;
#[cfg(test)]
pub(crate) mod tests;
pub mod tls;
mod tokens;

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router, middleware};
use failover::cib::Xml;
use healthcheck::Credentials;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{mpsc, oneshot};

use crate::director::{Request, RequestError};
use crate::membership::founding::Founder;
use crate::rollout::{Rollout, ShuttingDown};
use tls::Certificate;

use actions::Guard;
use openapi::ApiRouter;
use server::{Limits, serve};
use tokens::Tokens;

pub use allow_apply::{AllowApplyQuery, AllowApplyReply};
pub use cib::{Committed, ExplainQuery, Form, FormQuery, ReplaceQuery, Replaced};
pub use doctor::DoctorQuery;
pub use event_query::{EventLevel, EventQuery};
pub use founding::{FoundingReply, InitQuery, RecoverQuery};
pub use links::{AddressesQuery, RemoveLinkQuery};
pub use log::LogLevelQuery;
pub use membership::{ReplaceNodeQuery, TokenQuery, TokenReply};
pub use realserver::{OverrideQuery, OverrideReply, RealserverState, parse_duration};
pub use reload::{PlanQuery, Planned, ReloadQuery, Reloaded};
pub use rollout::{ApplyQuery, RemoveQuery};
pub use status::StatusApi;

/// The default path of the control socket.
pub const SOCKET: &str = "/run/lvsd/lvsd.sock";

/// Limits of the control socket. Its clients can control lvsd anyway, so the limits only protect against mistakes.
const LOCAL: Limits =
    Limits { connections: 64, streams: 64, waiting: 32, head: Duration::from_secs(5), whole: None };

/// Limits of the TCP server. It allows few connections, because a response takes megabytes with thousands of realservers.
const REMOTE: Limits = Limits {
    connections: 32,
    streams: 256,
    waiting: 16,
    head: Duration::from_secs(5),
    whole: Some(Duration::from_secs(60)),
};

/// The daemon's answer to an operator's command, such as a reload.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Reply {
    pub done: bool,
    /// What the command did, or why it failed.
    pub message: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeQuery {
    /// The node to put into standby or bring online. Defaults to the daemon's own node.
    pub node: Option<String>,
    pub standby: bool,
    /// Only predict the effect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveQuery {
    pub vip: String,
    /// The node to move the VIP to. Defaults to the best node other than the current owner.
    pub node: Option<String>,
    /// Only predict the effect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CleanupQuery {
    pub vip: String,
    /// The node on which to reset the VIP's fail count. Defaults to all nodes.
    pub node: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ManageQuery {
    pub vip: String,
    /// Confirms that the host holding the unmanaged VIP is down, so that the command does not wait for that host.
    #[serde(default)]
    pub force: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UnmanageQuery {
    pub vip: String,
    /// Reserves the VIP even if the kernel does not enforce its lease. Its addresses may then leave with the daemon.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct VipQuery {
    pub vip: String,
}

/// A bound control socket.
#[derive(Debug)]
pub struct Socket {
    listener: UnixListener,
    file: SocketFile,
    founder: Option<Arc<Founder>>,
}

/// Removes the socket from the file system when it is dropped.
#[derive(Debug)]
struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

impl Socket {
    /// Binds the control socket, replacing a stale socket file left by a killed daemon.
    pub fn bind(path: &Path) -> io::Result<Self> {
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory)?;
        }
        match UnixStream::connect(path) {
            Ok(_) => return Err(io::Error::new(io::ErrorKind::AddrInUse, "another lvsd uses this socket")),
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && is_socket(path) => {
                fs::remove_file(path)?;
            }
            Err(_) => {}
        }
        let listener = UnixListener::bind(path)?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o660))?;
        Ok(Self { listener, file: SocketFile(path.to_owned()), founder: None })
    }

    /// Enables `lvsd cluster init` and `lvsd cluster recover`.
    #[must_use]
    pub fn with_founder(self, founder: Arc<Founder>) -> Self {
        Self { founder: Some(founder), ..self }
    }

    /// Serves the control socket until shutdown, then finishes the requests in flight.
    pub async fn serve(
        self,
        director: mpsc::Sender<Request>,
        rollout: Rollout,
        status: StatusApi,
        xml: Xml,
        end: impl Future<Output = ()> + Send + 'static,
    ) {
        let Self { listener, file: _file, founder } = self;
        let mut router = control(director, rollout, status, xml).into_router();
        if let Some(founder) = founder {
            router = router.layer(axum::Extension(founder));
        }
        serve(listener, with_headers(router), LOCAL, None, end).await;
    }
}

/// The routes of the control socket.
fn control(director: mpsc::Sender<Request>, rollout: Rollout, status: StatusApi, xml: Xml) -> ApiRouter {
    let actions = actions::router(director.clone(), Guard::SocketPermissions);
    let commands = ApiRouter::new()
        .command(
            "/v1/release",
            "Removes everything that lvsd created, and ends the daemon",
            |Empty {}, reply| Request::Release { reply },
        )
        .merge(realserver::router())
        .report("/v1/checks/failed", "Returns the requests of the checks that fail", |reply| {
            Request::ListFailedChecks { reply }
        })
        .report(
            "/v1/connections/names",
            "Returns the names for the entries of the kernel's connection table",
            |reply| Request::NameConnections { reply },
        )
        .command("/v1/vip/cleanup", "Forgets the failures of a VIP", |CleanupQuery { vip, node }, reply| {
            Request::CleanUpVip { vip, node, reply }
        })
        .command(
            "/v1/vip/unmanage",
            "Keeps a VIP at its node, also while its daemon is stopped",
            |UnmanageQuery { vip, force }, reply| Request::UnmanageVip { vip, force, reply },
        )
        .command(
            "/v1/vip/manage",
            "Ends the effect of `/v1/vip/unmanage`",
            |ManageQuery { vip, force }, reply| Request::ManageVip { vip, force, reply },
        )
        .command("/v1/alert/test", "Sends a test message to each recipient of alerts", |Empty {}, reply| {
            Request::TestAlerts { reply }
        })
        .merge(cib::router())
        .merge(doctor::router())
        .merge(log::router())
        .with_state(Control { director, xml });
    let changes = rollout::router().merge(allow_apply::router()).with_state(rollout.clone());
    let changes = changes.merge(membership::router(rollout.clone())).merge(founding::router());
    let changes = changes.merge(links::router(rollout.clone()));
    let reloads = reload::router().with_state(rollout);
    reloads.merge(commands).merge(actions).merge(changes).merge(read_only(status, LOCAL))
}

/// Who can read the status over TCP, and act.
#[derive(Default)]
pub struct Access {
    /// The user and password required for HTTP basic authentication.
    pub credentials: Option<Credentials>,
    /// The status server's certificate. If it is set, clients must use TLS.
    pub certificate: Option<Certificate>,
    /// The names accepted in the `Host` header of actions, and of all requests when no credentials are configured.
    pub names: Vec<String>,
    /// The file with the tokens. Actions also need [`StatusApi::with_updates`].
    pub token_file: Option<PathBuf>,
}

/// Serves the status over TCP until shutdown.
pub async fn serve_status(
    listener: TcpListener,
    Access { credentials, certificate, names, token_file }: Access,
    mut status: StatusApi,
    end: impl Future<Output = ()>,
) {
    status.tokens = token_file.map(|file| Arc::new(Tokens::new(file, status.events.clone())));
    let reading = read_only(status.clone(), REMOTE);
    let mut router = match status.director.clone().zip(status.tokens.clone()) {
        Some((director, tokens)) => reading
            .merge(forms::router(status.clone(), director.clone(), Arc::clone(&tokens)))
            .merge(actions::router(director, Guard::Tokens(tokens)).described_with_token())
            .into_router()
            .layer(middleware::from_fn(origin::require_same)),
        None => reading.into_router(),
    };

    // The layer that is added last runs first: host name, then password, then origin.
    if let Some(credentials) = &credentials {
        router = authentication::require(router, credentials, status.tokens.clone());
    }
    if credentials.is_none() || status.has_actions() {
        let certificate = certificate.as_ref().map(Certificate::end_entity);
        let names = host::KnownNames { patterns: names, certificate, status: Some(status) };
        router = if credentials.is_some() {
            host::require_for_actions(router, names)
        } else {
            host::require(router, names)
        };
    }

    serve(listener, with_headers(router), REMOTE, certificate, end).await;
}

/// The read-only routes, served both on the control socket and over TCP.
fn read_only(status: StatusApi, limits: Limits) -> ApiRouter {
    status.clone().routes(limits.waiting).merge(pages::router(status))
}

fn with_headers(router: Router) -> Router {
    router.layer(middleware::map_response(status::add_headers))
}

fn is_socket(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket())
}

/// A command without parameters.
#[derive(Deserialize, JsonSchema)]
struct Empty {}

impl ApiRouter<Control> {
    /// Adds a route without parameters that returns the director's answer to a request.
    fn report<A: Serialize + JsonSchema + Send + 'static>(
        self,
        path: &'static str,
        summary: &'static str,
        request: fn(oneshot::Sender<Result<A, RequestError>>) -> Request,
    ) -> Self {
        let handler = async move |State(control): State<Control>| control.request(request).await.map(Json);
        self.get::<(), A>(path, summary, get(handler))
    }

    /// Adds a route that sends a request to the director and waits for the result.
    fn command<Q: DeserializeOwned + JsonSchema + Send + 'static>(
        self,
        path: &'static str,
        summary: &'static str,
        request: fn(Q, oneshot::Sender<Result<String, RequestError>>) -> Request,
    ) -> Self {
        let handler = async move |State(control): State<Control>, Query(query): Query<Q>| {
            let result = control.request(|reply| request(query, reply)).await;
            result.map(|message| Json(Reply { done: true, message }))
        };
        self.post::<Q, Reply>(path, summary, post(handler))
    }
}

/// The error response to a command that was not carried out.
type Failure = (StatusCode, Json<Reply>);

fn failure(code: StatusCode, message: impl Into<String>) -> Failure {
    (code, Json(Reply { done: false, message: message.into() }))
}

fn refused(message: String) -> Failure {
    failure(StatusCode::CONFLICT, message)
}

#[derive(Clone)]
struct Control {
    director: mpsc::Sender<Request>,
    xml: Xml,
}

impl Control {
    async fn request<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<T, RequestError>>) -> Request,
    ) -> Result<T, Failure> {
        ask(&self.director, request).await
    }
}

/// Sends a request to the director and waits for the result.
async fn ask<T>(
    director: &mpsc::Sender<Request>,
    request: impl FnOnce(oneshot::Sender<Result<T, RequestError>>) -> Request,
) -> Result<T, Failure> {
    let (reply, result) = oneshot::channel();
    // If the director has stopped, `reply` is dropped, which is detected below.
    let _ = director.send(request(reply)).await;
    answer_of(result.await.map_err(|_| ShuttingDown))
}

/// Gives the director's refusal, or its end, an HTTP status.
fn answer_of<T>(answer: Result<Result<T, RequestError>, ShuttingDown>) -> Result<T, Failure> {
    let Ok(result) = answer else {
        return Err(failure(StatusCode::SERVICE_UNAVAILABLE, "the daemon is shutting down"));
    };
    result.map_err(|refusal| refused(refusal.for_caller()))
}
