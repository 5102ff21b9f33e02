//! Exchanges summaries of the directors' status, also if connections are not synchronised.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use failover::NodeId;
use jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::sleep;

use super::message::Message;
use super::stream::{self, MAX_TEXT, Reader, Writer};
use super::{Peer, PeerError, Settings};
use crate::status::Status;
use crate::status::summary::Summary;

/// The time between two attempts to connect, and between two summaries.
const INTERVAL: Duration = Duration::from_secs(1);
/// A director sends a summary whenever it has a new status: at least every 10 s, because of its history.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// The summaries of all directors. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Summaries {
    /// That of this director, as JSON.
    own: watch::Sender<Arc<[u8]>>,
    others: watch::Sender<BTreeMap<NodeId, Arc<Summary>>>,
}

impl Summaries {
    /// Sends a summary of this director's status to the others, with [`Summary::own_servers`].
    pub fn publish(&self, status: &Status, own_servers: &BTreeSet<IpAddr>) {
        // Without a receiver, this saves the work.
        if self.own.receiver_count() > 0
            && let Ok(summary) =
                serde_json::to_vec(&Summary { own_servers: own_servers.clone(), ..Summary::of(status) })
        {
            if summary.len() > MAX_TEXT && self.own.borrow().len() <= MAX_TEXT {
                tracing::warn!(
                    "the summary of the status exceeds the limit of {MAX_TEXT} bytes; other directors do not get it"
                );
            }
            self.own.send_replace(summary.into());
        }
    }

    /// The latest summaries of the directors that can be reached.
    #[must_use]
    pub fn others(&self) -> BTreeMap<NodeId, Arc<Summary>> {
        self.others.borrow().clone()
    }

    pub(in crate::cluster) fn forget_others(&self) {
        self.others.send_replace(BTreeMap::new());
    }

    /// Sends the summaries of this director to another one, until the stream ends.
    pub(in crate::cluster) async fn send(&self, mut writer: Writer) -> Result<Infallible, PeerError> {
        let mut own = self.own.subscribe();
        own.mark_unchanged();
        loop {
            // The sender lives as long as `self`.
            drop(own.changed().await);
            let summary = Arc::clone(&own.borrow_and_update());
            writer.send_parts(&summary).await?;
            sleep(INTERVAL).await;
        }
    }

    /// Receives the summaries of a director, again and again.
    pub(in crate::cluster) async fn receive(self, settings: Arc<Settings>, peer: Peer) -> anyhow::Result<()> {
        let mut first_link = 0;
        loop {
            let result = async {
                let (reader, mut writer) = stream::connect(first_link, &settings, &peer).await?;
                writer.send(&Message::SubscribeSummaries).await?;
                self.read(peer.id, reader).await
            };
            let Err(error) = result.await;
            tracing::debug!(%error, peer = peer.name, "no summaries of the status");
            self.others.send_if_modified(|others| others.remove(&peer.id).is_some());
            first_link += 1;
            sleep(INTERVAL).await;
        }
    }

    async fn read(&self, peer: NodeId, mut reader: Reader) -> Result<Infallible, PeerError> {
        loop {
            let bytes = reader.receive_parts(SILENCE_TIMEOUT).await?;
            let summary = serde_json::from_slice(&bytes).map_err(|_| PeerError::Malformed)?;
            let summary = Summary { received_at: Some(Timestamp::now()), ..summary };
            self.others.send_modify(|others| drop(others.insert(peer, Arc::new(summary))));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use failover::keys::KeyRing;

    use super::*;
    use crate::cluster::peers::listener;
    use crate::status::sample::rich;

    const ADDRESSES: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2))];

    /// The settings of one of two directors on the loopback interface.
    fn settings(me: usize, port: u16) -> Arc<Settings> {
        let id = |index| NodeId::new(index).unwrap();
        let peer = Peer { id: id(1 - me), name: "peer".into(), links: vec![ADDRESSES[1 - me]] };
        Arc::new(Settings {
            cluster: "test".into(),
            me: id(me),
            keys: KeyRing::parse("auth 1\n1 sha256 0123456789abcdef0123456789abcdef\n").unwrap(),
            port,
            own: vec![ADDRESSES[me]],
            peers: vec![peer],
            vips: Vec::new(),
            connections: false,
            has_source_nat: false,
        })
    }

    #[tokio::test]
    async fn a_director_gets_the_summary_of_another_one_until_it_ends() {
        let port = std::net::TcpListener::bind((ADDRESSES[0], 0)).unwrap().local_addr().unwrap().port();
        let [sender, receiver] = [Summaries::default(), Summaries::default()];
        let sending = sender.clone();
        let serve = move |_, first, _, mut writer: Writer| {
            let sending = sending.clone();
            async move {
                assert_eq!(first, Message::SubscribeSummaries);
                // As a later release may do.
                writer.send_body(&[200, 1, 2]).await.unwrap();
                writer.send(&Message::CopyComplete).await.unwrap();
                drop(sending.send(writer).await);
            }
        };
        let listening = tokio::spawn(listener::listen(settings(0, port), ADDRESSES[0], serve));
        let (settings, id) = (settings(1, port), NodeId::new(0).unwrap());
        tokio::spawn(receiver.clone().receive(Arc::clone(&settings), settings.peers[0].clone()));

        let mut status = rich();
        // Needs several messages.
        for number in 0..5_000 {
            let mut realserver = status.services[0].realservers[0].clone();
            realserver.name = format!("realserver-{number}").into();
            status.services[0].realservers.push(realserver);
        }
        let mut others = receiver.others.subscribe();
        while sender.own.receiver_count() == 0 {
            sleep(Duration::from_millis(10)).await;
        }
        sender.publish(&status, &BTreeSet::new());
        others.wait_for(|others| others.contains_key(&id)).await.unwrap();
        let summary = &receiver.others()[&id];
        assert_eq!(**summary, Summary { received_at: summary.received_at, ..Summary::of(&status) });
        listening.abort();
        others.wait_for(BTreeMap::is_empty).await.unwrap();
    }
}
