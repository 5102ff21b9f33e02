//! Settings whose nodes and keys can change while the streams between the remaining nodes continue.
//!
//! A new stream needs a copy of all connections, and a VIP that moves during the copy gets no handover. A join or a removal must therefore
//! not restart the streams of other directors.

use std::net::IpAddr;
use std::sync::Arc;

use failover::keys::KeyRing;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use super::stream::Reader;
use super::{Peer, Settings};

/// The current settings of the streams. Clones share the settings, and only clones are equal.
#[derive(Clone, Debug)]
pub(crate) struct LiveSettings(watch::Sender<Arc<Settings>>);

impl From<Settings> for LiveSettings {
    fn from(settings: Settings) -> Self {
        Self(watch::Sender::new(Arc::new(settings)))
    }
}

impl PartialEq for LiveSettings {
    fn eq(&self, other: &Self) -> bool {
        self.0.same_channel(&other.0)
    }
}

impl LiveSettings {
    pub(crate) fn get(&self) -> Arc<Settings> {
        Arc::clone(&self.0.borrow())
    }

    /// Whether `new` differs at most in its nodes, its keys and further links.
    pub(crate) fn accepts(&self, new: &Settings) -> bool {
        let current = self.get();
        let Settings { keys, own, peers, nodes, .. } = (*current).clone();
        new.own.starts_with(&own) && *current == Settings { keys, own, peers, nodes, ..new.clone() }
    }

    pub(crate) fn set(&self, new: Settings) {
        self.0.send_replace(Arc::new(new));
    }

    /// Waits until the link with this index exists, and returns this node's address there.
    pub(crate) async fn own_address(&self, link: usize) -> IpAddr {
        let mut changes = self.0.subscribe();
        loop {
            if let Some(address) = self.get().own.get(link) {
                return *address;
            }
            // The channel cannot close, since `self` is a sender.
            let _ = changes.changed().await;
        }
    }

    /// Waits until a node is no longer a member.
    pub(super) async fn until_removed(&self, node: &Peer) {
        let mut changes = self.0.subscribe();
        let _ = changes.wait_for(|settings| !settings.other_nodes().any(|other| other.is_same(node))).await;
    }

    /// Waits until a key that a stream uses is no longer valid.
    pub(crate) async fn until_revoked(&self, used: KeyRing) {
        let mut changes = self.0.subscribe();
        let _ = changes.wait_for(|settings| !settings.keys.includes(&used)).await;
    }

    /// Waits until a stream has a revoked key, or a remote address that is no link any more. A peer cannot close a stream from an address
    /// that its machine has lost.
    pub(crate) fn until_outdated(&self, reader: &Reader) -> impl Future<Output = ()> + use<> {
        let mut changes = self.0.subscribe();
        let used = reader.keys.clone();
        let remote = reader.peer_address().ok();
        let is_outdated = move |settings: &Arc<Settings>| {
            let is_link =
                remote.is_none_or(|remote| settings.peers.iter().any(|peer| peer.links.contains(&remote)));
            !is_link || !settings.keys.includes(&used)
        };
        async move {
            let _ = changes.wait_for(is_outdated).await;
        }
    }

    /// Runs a task for each other director while it is a member, and calls `forget` after its removal. Ends when a task ends.
    pub(crate) async fn for_each_peer<F: Future<Output = anyhow::Result<()>> + Send + 'static>(
        self,
        run: impl Fn(Self, Peer) -> F,
        forget: impl Fn(&Peer),
    ) -> anyhow::Result<()> {
        let mut changes = self.0.subscribe();
        let mut tasks = JoinSet::new();
        let mut running: Vec<(Peer, AbortHandle)> = Vec::new();
        loop {
            let settings = Arc::clone(&changes.borrow_and_update());
            let has_left = |peer: &Peer| !settings.peers.iter().any(|member| member.is_same(peer));
            for (peer, task) in running.extract_if(.., |(peer, _)| has_left(peer)) {
                task.abort();
                forget(&peer);
            }
            for peer in &settings.peers {
                if !running.iter().any(|(other, _)| other.is_same(peer)) {
                    let task = tasks.spawn(run(self.clone(), peer.clone()));
                    running.push((peer.clone(), task));
                }
            }

            tokio::select! {
                result = changes.changed() => result?,
                Some(ended) = tasks.join_next() => match ended {
                    Err(error) if error.is_cancelled() => {}
                    ended => return ended?,
                },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use failover::{MemberId, Role};
    use tokio::sync::mpsc;

    use super::*;

    fn settings(members: &[u16], key: Option<[u8; 32]>) -> Settings {
        let peers = members.iter().filter_map(|id| MemberId::new(*id));
        let peers = peers.map(|member| Peer {
            id: member.slot(),
            member,
            key,
            name: member.to_string(),
            links: Vec::new(),
        });
        Settings {
            cluster: "test".into(),
            me: MemberId::FIRST.slot(),
            keys: KeyRing::parse("auth 1\n1 sha256 0123456789abcdef0123456789abcdef\n").unwrap(),
            port: 694,
            own: Vec::new(),
            nodes: peers.clone().map(|peer| (peer, Role::Director)).collect(),
            peers: peers.collect(),
            vips: Vec::new(),
            connections: true,
        }
    }

    #[tokio::test]
    async fn only_the_tasks_of_changed_members_start_and_end() {
        let live = LiveSettings::from(settings(&[], None));
        let (started, mut log) = mpsc::unbounded_channel();
        let ended = started.clone();
        let run = move |_, peer: Peer| {
            started.send(format!("+{}", peer.name)).unwrap();
            std::future::pending()
        };
        tokio::spawn(
            live.clone().for_each_peer(run, move |peer| ended.send(format!("-{}", peer.name)).unwrap()),
        );
        // The ids 2 and 11 have the same slot.
        let steps = [
            ([2, 5], None, ["+2", "+5"]),
            ([5, 11], Some([1; 32]), ["-2", "+11"]),
            ([11, 12], None, ["-5", "+12"]),
        ];
        for (members, key, expected) in steps {
            assert!(live.accepts(&settings(&members, key)));
            live.set(settings(&members, key));
            assert_eq!([log.recv().await.unwrap(), log.recv().await.unwrap()], expected);
        }
        live.until_removed(&settings(&[2], None).peers[0]).await;
        assert!(!live.accepts(&Settings { connections: false, ..settings(&[11, 12], None) }));
    }
}
