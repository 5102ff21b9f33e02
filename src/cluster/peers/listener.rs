//! Accepts the streams of other nodes.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use failover::NodeId;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::live::LiveSettings;
use super::message::Message;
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
pub(in crate::cluster) async fn listen<F: Future<Output = ()> + Send>(
    live: LiveSettings,
    own: IpAddr,
    calls: Calls,
    serve: impl Fn(NodeId, Message, Reader, Writer) -> F + Clone + Send + 'static,
) -> anyhow::Result<()> {
    let mut is_reported = false;
    let listener = loop {
        match stream::listen(&live.get(), own) {
            Ok(listener) => break listener,
            Err(error) if !is_reported => {
                let port = live.get().port;
                tracing::warn!(%error, "cannot listen for other directors at TCP port {port} of {own}");
                is_reported = true;
            }
            Err(_) => {}
        }
        sleep(RETRY).await;
    };
    // Idle connections from the host of a witness, or from strangers, must not keep directors waiting.
    let [unknown, others, strangers] = [(); 3].map(|()| Arc::new(Semaphore::new(MAX_UNKNOWN)));
    let mut peers = JoinSet::new();
    loop {
        while peers.try_join_next().is_some() {}
        let permit = Arc::clone(&unknown).acquire_owned().await?;
        let incoming = listener.accept().await;
        let settings = live.get();
        match incoming {
            Ok((stream, from)) if settings.other_nodes().any(|node| node.links.contains(&from.ip())) => {
                let is_director = settings.peers.iter().any(|peer| peer.links.contains(&from.ip()));
                let Ok(permit) =
                    (if is_director { Ok(permit) } else { Arc::clone(&others).try_acquire_owned() })
                else {
                    continue;
                };
                let (live, serve, handlers) = (live.clone(), serve.clone(), calls.handlers.clone());
                peers.spawn(async move {
                    // A machine that repeats its join, or a former member, can have the address of a member.
                    let Ok(Some(stream)) = handlers.dispatch(stream).await else { return };
                    let accepted = stream::accept(&settings, stream).await;
                    drop(permit);
                    match accepted {
                        Ok((node, first, ..)) if !is_allowed(&settings, node, from.ip(), &first) => {
                            tracing::debug!(%from, "refused a stream that is only for directors");
                        }
                        Ok((peer, first, reader, writer)) => {
                            let Some(node) = settings.node(peer) else { return };
                            let keys = reader.keys.clone();
                            let revoked = async {
                                live.until_revoked(keys).await;
                                sleep(KEY_GRACE).await;
                            };
                            tokio::select! {
                                biased;
                                () = revoked => {}
                                () = live.until_removed(node) => {}
                                () = serve(peer, first, reader, writer) => {}
                            }
                        }
                        Err(error) => tracing::debug!(%error, %from, "refused a connection"),
                    }
                });
            }
            Ok((stream, from)) if calls.handlers.admit(from.ip()) => {
                let Ok(permit) = Arc::clone(&strangers).try_acquire_owned() else { continue };
                let handlers = calls.handlers.clone();
                peers.spawn(async move {
                    drop(handlers.dispatch(stream).await);
                    drop(permit);
                });
            }
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection");
                sleep(RETRY).await;
            }
        }
    }
}

/// Whether a node may open a stream with this message. The address counts too, since a witness can sign the greeting of a director.
fn is_allowed(settings: &Settings, node: NodeId, from: IpAddr, first: &Message) -> bool {
    let peers = || settings.peers.iter();
    matches!(first, Message::KeyCall | Message::EncryptedCall)
        || peers().any(|peer| peer.id == node) && peers().any(|peer| peer.links.contains(&from))
}
