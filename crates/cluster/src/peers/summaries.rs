//! The stream on which a director follows a peer, also if connections are not synchronised.
//!
//! The stream carries two kinds of JSON texts. A [`PeerReport`] influences traffic, and is sent as soon as it changes. A summary of the status
//! is only displayed, and is sent whenever a status was built; this module does not know its format.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use failover::{LinkId, NodeId};
use jiff::Timestamp;
use model::PeerReport;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::live::LiveSettings;
use super::message::Message;
use super::stream::{self, MAX_TEXT, Reader, Text, Writer};
use super::{Peer, PeerError};

/// The time between two attempts to connect to a peer, and the minimum time between two status summaries.
const INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two reports to a peer, which limits the traffic when many checks fail one after the other.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// The event loop repeats an unchanged peer report after this time. The report of a director that hangs therefore expires at its peers.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

type Json = Arc<[u8]>;

/// The peer reports and status summaries of all directors. Clones share the content.
#[derive(Clone, Debug, Default)]
pub struct Summaries {
    own_summary: watch::Sender<Json>,
    own_report: watch::Sender<PublishedReport>,
    /// The status summary of each peer, with the time of its arrival.
    received: watch::Sender<BTreeMap<NodeId, (Json, Timestamp)>>,
    peer_reports: watch::Sender<BTreeMap<NodeId, PeerReport>>,
    /// How often the heartbeats of each peer have stopped on each link, by the index of the link.
    link_failures: watch::Sender<BTreeMap<(NodeId, usize), u64>>,
}

/// This director's report to its peers.
#[derive(Clone, Debug, Default)]
struct PublishedReport {
    report: PeerReport,
    /// When the event loop last published the report.
    at: Option<Instant>,
}

impl Summaries {
    /// Sends this director's report to all peers if it has changed, or needs a refresh.
    pub fn publish_report(&self, report: PeerReport) {
        self.own_report.send_if_modified(|published| {
            let is_due =
                published.report != report || published.at.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL);
            if is_due {
                *published = PublishedReport { report, at: Some(Instant::now()) };
            }
            is_due
        });
    }

    /// Sends this director's status summary, if any peer is connected. `encode` must include the fields of the peer report, for peers of
    /// earlier releases.
    pub fn publish_summary(&self, encode: impl FnOnce(PeerReport) -> Vec<u8>) {
        if self.own_summary.receiver_count() == 0 {
            return;
        }
        let report =
            PeerReport { health: None, drains: Arc::default(), ..self.own_report.borrow().report.clone() };
        let summary = encode(report);
        if summary.len() > MAX_TEXT && self.own_summary.borrow().len() <= MAX_TEXT {
            tracing::warn!(
                "other directors cannot show the status of this one, because its summary exceeds \
                 {MAX_TEXT} bytes; failover is not affected"
            );
        }
        self.own_summary.send_replace(summary.into());
    }

    /// The latest reports of the connected peers.
    #[must_use]
    pub fn reports(&self) -> watch::Receiver<BTreeMap<NodeId, PeerReport>> {
        self.peer_reports.subscribe()
    }

    /// The latest status summary of a connected peer, and the time of its arrival.
    #[must_use]
    pub fn summary(&self, peer: NodeId) -> Option<(Json, Timestamp)> {
        self.received.borrow().get(&peer).cloned()
    }

    /// Ends the stream from a peer if it uses a link on which heartbeats have stopped. An idle stream would not notice the failure, and
    /// the peer's last report would count as current for up to 30 seconds, even after a reboot.
    pub fn on_link_down(&self, peer: NodeId, link: LinkId) {
        self.link_failures.send_modify(|counts| *counts.entry((peer, link.0.into())).or_default() += 1);
    }

    /// Waits for the next failure of a link.
    async fn link_failure(&self, peer: NodeId, link: usize) -> PeerError {
        let mut failures = self.link_failures.subscribe();
        let count_before = failures.borrow().get(&(peer, link)).copied();
        let _ = failures.wait_for(|counts| counts.get(&(peer, link)).copied() != count_before).await;
        io::Error::from(io::ErrorKind::NetworkDown).into()
    }

    pub(crate) fn forget_others(&self) {
        self.received.send_replace(BTreeMap::new());
        self.peer_reports.send_replace(BTreeMap::new());
    }

    /// Sends this director's summaries and reports to one peer, until the stream ends.
    pub(crate) async fn send(&self, mut reader: Reader, mut writer: Writer) -> Result<Infallible, PeerError> {
        let mut summaries = self.own_summary.subscribe();
        let mut reports = self.own_report.subscribe();
        // A new peer gets the current report at once, unless it has expired.
        if reports.borrow().at.is_some_and(|at| at.elapsed() < SILENCE_TIMEOUT) {
            reports.mark_changed();
        }

        let mut next_summary = Instant::now();
        let mut next_report = Instant::now();
        let mut wants_reports = false;
        loop {
            tokio::select! {
                message = reader.receive(), if !wants_reports => {
                    wants_reports = message? == Message::SubscribeReports;
                }
                PublishedReport { report, .. } = next_change(&mut reports, next_report), if wants_reports => {
                    writer.send_parts(Text::Report, &serde_json::to_vec(&report).unwrap_or_default()).await?;
                    next_report = Instant::now() + REPORT_INTERVAL;
                }
                summary = next_change(&mut summaries, next_summary) => {
                    // Send `null` instead of an oversized status summary: the peer would close the stream, and so lose this director's
                    // report too.
                    let json: &[u8] = if summary.len() > MAX_TEXT { b"null" } else { &summary };
                    writer.send_parts(Text::Plain, json).await?;
                    next_summary = Instant::now() + INTERVAL;
                }
            }
        }
    }

    /// Receives the status summaries and reports of all present and future peers.
    pub(crate) async fn receive_all(self, live: LiveSettings) -> anyhow::Result<()> {
        live.for_each_peer(|live, peer| self.clone().receive(live, peer), |peer| self.forget(peer)).await
    }

    fn forget(&self, peer: &Peer) {
        self.received.send_if_modified(|by_peer| by_peer.remove(&peer.id).is_some());
        self.peer_reports.send_if_modified(|by_peer| by_peer.remove(&peer.id).is_some());
    }

    /// Receives one peer's status summaries and reports, and reconnects whenever the stream ends.
    async fn receive(self, live: LiveSettings, peer: Peer) -> anyhow::Result<()> {
        let mut first_link = 0;
        loop {
            let settings = live.get();
            let next_attempt = Instant::now() + INTERVAL;
            let session = async {
                let peer = settings.current(&peer);
                let (reader, mut writer) = stream::connect(first_link, &settings, peer).await?;
                writer.send(&Message::SubscribeSummaries).await?;
                writer.send(&Message::SubscribeReports).await?;
                let address = reader.peer_address()?;
                let outdated = live.until_outdated(&reader);
                first_link = peer.links.iter().position(|link| *link == address).unwrap_or_default();
                tokio::select! {
                    result = self.read(peer.id, reader) => result,
                    error = self.link_failure(peer.id, first_link) => Err(error),
                    () = outdated => Err(PeerError::Revoked),
                }
            };
            let Err(error) = session.await;

            tracing::debug!(%error, peer = peer.name, "no summaries of the status");
            self.forget(&peer);
            // The next attempt begins with the link after the one that has failed.
            first_link += 1;
            sleep_until(next_attempt).await;
        }
    }

    async fn read(&self, peer: NodeId, mut reader: Reader) -> Result<Infallible, PeerError> {
        let mut sends_reports = false;
        loop {
            let (kind, json) = reader.receive_parts(SILENCE_TIMEOUT).await?;
            let is_summary = kind == Text::Plain;
            // The peer report embedded in a status summary can be outdated. Use it only for earlier releases, which send no separate
            // reports.
            sends_reports |= !is_summary;
            if !is_summary || !sends_reports {
                let report: PeerReport = serde_json::from_slice(&json).map_err(|_| PeerError::Malformed)?;
                self.peer_reports.send_if_modified(|reports| {
                    let previous = reports.insert(peer, report.clone()).unwrap_or_default();
                    previous != report
                });
            }
            if is_summary {
                self.received.send_modify(|summaries| {
                    summaries.insert(peer, (json.into(), Timestamp::now()));
                });
            }
        }
    }
}

/// Returns a watch channel's latest value after a change, but not before `earliest`. Cancelling loses no change.
async fn next_change<T: Clone>(values: &mut watch::Receiver<T>, earliest: Instant) -> T {
    sleep_until(earliest).await;
    // The watch channel cannot close: its sender lives as long as the `Summaries` of the caller.
    let _ = values.changed().await;
    values.borrow_and_update().clone()
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use failover::keys::KeyRing;
    use tokio::time::sleep;

    use super::*;
    use crate::peers::{Settings, listener};

    const ADDRESSES: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2))];

    /// The settings of one of two directors on the loopback interface.
    fn settings(me: usize, port: u16) -> Arc<Settings> {
        let id = |index| NodeId::new(index).unwrap();
        let peer = Peer {
            id: id(1 - me),
            member: failover::MemberId::of_slot(id(1 - me)),
            key: None,
            name: "peer".into(),
            links: vec![ADDRESSES[1 - me]],
        };
        Arc::new(Settings {
            cluster: "test".into(),
            me: id(me),
            keys: KeyRing::parse("auth 1\n1 sha256 0123456789abcdef0123456789abcdef\n").unwrap(),
            port,
            own: vec![ADDRESSES[me]],
            nodes: vec![(peer.clone(), failover::Role::Director)],
            peers: vec![peer],
            vips: Vec::new(),
            connections: false,
        })
    }

    /// Connects a new receiver to `sender`. Returns the receiver and the task of the sender.
    async fn follow(sender: &Summaries, sends_reports: bool) -> (Summaries, tokio::task::AbortHandle) {
        let port = std::net::TcpListener::bind((ADDRESSES[0], 0)).unwrap().local_addr().unwrap().port();
        let sending = sender.clone();
        let serve = move |_, first, mut reader: Reader, mut writer: Writer| {
            let sending = sending.clone();
            async move {
                assert_eq!(first, Message::SubscribeSummaries);
                if !sends_reports {
                    assert_eq!(reader.receive().await.unwrap(), Message::SubscribeReports);
                }
                // A later release may send further messages.
                writer.send_body(&[200, 1, 2]).await.unwrap();
                writer.send(&Message::CopyComplete).await.unwrap();
                drop(sending.send(reader, writer).await);
            }
        };
        let listening = tokio::spawn(listener::listen(
            Settings::clone(&settings(0, port)).into(),
            ADDRESSES[0],
            super::super::Calls::default(),
            serve,
        ));
        let settings = settings(1, port);
        let receiver = Summaries::default();
        tokio::spawn(receiver.clone().receive(Settings::clone(&settings).into(), settings.peers[0].clone()));
        while sender.own_summary.receiver_count() == 0 {
            sleep(Duration::from_millis(10)).await;
        }
        (receiver, listening.abort_handle())
    }

    fn report(servers: u32) -> PeerReport {
        PeerReport {
            own_servers: (0..servers).map(|it| Ipv4Addr::from(it).into()).collect(),
            ..PeerReport::default()
        }
    }

    #[tokio::test]
    async fn a_director_gets_reports_and_summaries_until_its_peer_ends() {
        let sender = Summaries::default();
        let id = NodeId::new(0).unwrap();
        sender.publish_report(report(1));
        let (receiver, listening) = follow(&sender, true).await;
        let mut reports = receiver.reports();
        let mut summaries = receiver.received.subscribe();
        reports.wait_for(|all| all.get(&id) == Some(&report(1))).await.unwrap();
        // Both texts need several messages.
        let large = report(20_000);
        let summary = serde_json::to_vec(&report(20_001)).unwrap();
        sender.publish_report(large.clone());
        reports.wait_for(|all| all[&id] == large).await.unwrap();
        sender.publish_summary(|_| summary.clone());
        summaries.wait_for(|all| all.contains_key(&id)).await.unwrap();
        assert_eq!(*receiver.summary(id).unwrap().0, summary);
        assert_eq!(reports.borrow()[&id], large, "a summary does not replace a report");
        listening.abort();
        summaries.wait_for(BTreeMap::is_empty).await.unwrap();
        reports.wait_for(BTreeMap::is_empty).await.unwrap();
    }

    #[tokio::test]
    async fn the_report_of_an_earlier_release_is_read_from_its_summary() {
        let sender = Summaries::default();
        let (receiver, _) = follow(&sender, false).await;
        sender.publish_summary(|_| br#"{"version":"0.2.0","own_servers":["0.0.0.0"]}"#.to_vec());
        assert!(receiver.reports().wait_for(|all| !all.is_empty()).await.unwrap().values().eq([&report(1)]));
    }
}
