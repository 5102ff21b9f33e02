//! Accepts the streams of other nodes.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use failover::NodeId;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::live::LiveSettings;
use super::message::Message;
use super::strangers::Handlers;
use super::stream::{self, Reader, Writer};
use super::{Calls, Settings};

/// The delay after a failure to listen or accept, for example because the address of a link is missing.
const RETRY: Duration = Duration::from_secs(1);
/// How long a stream outlasts the removal of a key. The call that has removed the key gets its answer in this time, and the other nodes
/// replace their streams without a failure.
const KEY_GRACE: Duration = Duration::from_secs(5);
/// The maximum number of connections per link that are not authenticated yet.
const MAX_UNKNOWN: usize = 16;

/// Accepts TCP streams from other nodes on one link, and serves each according to its first message.
pub(crate) async fn listen<F: Future<Output = ()> + Send>(
    live: LiveSettings,
    address: IpAddr,
    calls: Calls,
    serve: impl Fn(NodeId, Message, Reader, Writer) -> F + Clone + Send + 'static,
) -> anyhow::Result<()> {
    let listener = bind(&live, address).await;

    // Idle connections from the host of a witness, or from strangers, must not keep directors waiting.
    let director_permits = Arc::new(Semaphore::new(MAX_UNKNOWN));
    let other_member_permits = Arc::new(Semaphore::new(MAX_UNKNOWN));
    let stranger_permits = Arc::new(Semaphore::new(MAX_UNKNOWN));
    let mut tasks = JoinSet::new();
    loop {
        // Free the finished tasks.
        while tasks.try_join_next().is_some() {}

        // Beyond their limit, directors wait in the socket's backlog. The connections of all others are closed.
        let director_permit = Arc::clone(&director_permits).acquire_owned().await?;
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection");
                sleep(RETRY).await;
                continue;
            }
        };

        let settings = live.get();
        let is_member = settings.other_nodes().any(|node| node.links.contains(&from.ip()));
        if is_member {
            let permit = if is_director_address(&settings, from.ip()) {
                Ok(director_permit)
            } else {
                Arc::clone(&other_member_permits).try_acquire_owned()
            };
            let Ok(permit) = permit else { continue };
            let connection = MemberConnection { stream, from, settings, permit };
            let live = live.clone();
            let handlers = calls.handlers.clone();
            let serve = serve.clone();
            tasks.spawn(async move { serve_member(connection, live, handlers, serve).await });
        } else if calls.handlers.admit(from.ip()) {
            let Ok(permit) = Arc::clone(&stranger_permits).try_acquire_owned() else { continue };
            let handlers = calls.handlers.clone();
            tasks.spawn(async move {
                let _ = handlers.dispatch(stream).await;
                drop(permit);
            });
        }
    }
}

/// Retries until it can listen at `address`. Logs only the first failure.
async fn bind(live: &LiveSettings, address: IpAddr) -> TcpListener {
    let mut is_reported = false;
    loop {
        match stream::listen(&live.get(), address) {
            Ok(listener) => return listener,
            Err(error) if !is_reported => {
                let port = live.get().port;
                tracing::warn!(%error, "cannot listen for other directors at TCP port {port} of {address}");
                is_reported = true;
            }
            Err(_) => {}
        }
        sleep(RETRY).await;
    }
}

/// A connection from the address of a member, before its authentication.
struct MemberConnection {
    stream: TcpStream,
    from: SocketAddr,
    /// The settings when the connection arrived.
    settings: Arc<Settings>,
    /// Counts the connection towards [`MAX_UNKNOWN`].
    permit: OwnedSemaphorePermit,
}

/// Authenticates a connection, and serves it for as long as its node is a member and its keys are valid.
async fn serve_member<F: Future<Output = ()>>(
    connection: MemberConnection,
    live: LiveSettings,
    handlers: Handlers,
    serve: impl Fn(NodeId, Message, Reader, Writer) -> F,
) {
    let MemberConnection { stream, from, settings, permit } = connection;
    // A machine that repeats its join, or a former member, can have the address of a member.
    let Ok(Some(stream)) = handlers.dispatch(stream).await else { return };

    let accepted = stream::accept(&settings, stream).await;
    drop(permit);
    let (id, first, reader, writer) = match accepted {
        Ok(accepted) => accepted,
        Err(error) => {
            tracing::debug!(%error, %from, "refused a connection");
            return;
        }
    };
    if !is_allowed(&settings, id, from.ip(), &first) {
        tracing::debug!(%from, "refused a stream that is only for directors");
        return;
    }
    let Some(node) = settings.node(id) else { return };

    let keys = reader.keys.clone();
    let revoked = async {
        live.until_revoked(keys).await;
        sleep(KEY_GRACE).await;
    };
    tokio::select! {
        biased;
        () = revoked => {}
        () = live.until_removed(node) => {}
        () = serve(id, first, reader, writer) => {}
    }
}

/// Whether a node may open a stream with this message. The address counts too, since a witness can sign the greeting of a director.
fn is_allowed(settings: &Settings, node: NodeId, from: IpAddr, first: &Message) -> bool {
    if matches!(first, Message::KeyCall | Message::EncryptedCall) {
        return true;
    }
    settings.peers.iter().any(|peer| peer.id == node) && is_director_address(settings, from)
}

fn is_director_address(settings: &Settings, address: IpAddr) -> bool {
    settings.peers.iter().any(|peer| peer.links.contains(&address))
}
