//! Lets a director that runs without `[cluster]` find the other nodes of its last cluster.
//!
//! The question is the `KeyCall` of the signed streams, which directors and witnesses answer since 0.3.0. Another director without
//! `[cluster]` answers with its addresses in place of a key, so that two such directors find each other too.

mod rule;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use config::Config;
use failover::Role;
use failover::keys::KeyRing;
use failover::stream::StreamError;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::names::Names;
use crate::peers::message::Message;
use crate::peers::stream::{self, Reader, Text, Writer};
use crate::peers::{Calls, Peer, PeerError, Settings, listener};
use crate::settings::sync_settings;
use crate::storage::stored_cib;
use rule::{Answer, Answers, Rule};

pub use rule::Standing;

/// A node whose disk hangs answers after up to 6 s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(7);
/// Stands in for unreadable keys. The other nodes send their greeting before they refuse this key.
const NO_KEYS: &str = "auth 1\n1 sha256 00000000000000000000000000000000\n";

/// The answer of a director without `[cluster]`.
#[derive(Serialize, Deserialize)]
struct Standalone {
    /// The addresses that this director has, or is about to take.
    addresses: BTreeSet<IpAddr>,
}

pub struct ClusterProbe {
    settings: Settings,
    rule: Rule,
    pub has_keys: bool,
}

impl ClusterProbe {
    /// `None` unless `config` makes `node` one of several directors.
    #[must_use]
    pub fn new(config: &Config, node: &str, state_directory: &Path) -> Option<Self> {
        let cluster = config.cluster.as_ref()?;
        let me = cluster.node(node)?;
        let keys = config.files.keys(&cluster.keys, Role::Director);
        let has_keys = keys.is_ok();
        let keys = keys.or_else(|_| KeyRing::parse(NO_KEYS)).ok()?;
        let settings = sync_settings(config, cluster, me, &Names::of(config), keys);
        if settings.peers.is_empty() {
            return None;
        }

        let voters = match stored_cib(state_directory).voters {
            Some(voters) => voters.nodes.into_keys().collect(),
            None => cluster.nodes.iter().map(|node| node.id).collect(),
        };
        let rule = Rule {
            me: me.id,
            directors: settings.peers.iter().map(|peer| peer.member).collect(),
            voters,
            policy: cluster.policy,
            has_tie_break: cluster.tie_break.is_some(),
        };
        Some(Self { settings, rule, has_keys })
    }

    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.settings.cluster
    }

    /// Where this director answers during a probe.
    #[must_use]
    pub fn listeners(&self) -> Vec<SocketAddr> {
        self.settings.own.iter().map(|link| SocketAddr::new(*link, self.settings.port)).collect()
    }

    /// The addresses to which the cluster gives one owner.
    #[must_use]
    pub fn addresses(&self) -> BTreeSet<IpAddr> {
        self.settings.vips.iter().flat_map(|vip| &vip.addresses).copied().collect()
    }

    /// The cluster's addresses that `file` would take. Directors may share a routed VIP without a cluster.
    pub fn contested_addresses(&self, file: &Config) -> BTreeSet<IpAddr> {
        let of_cluster = self.addresses();
        let of_file = file.vips.iter().flat_map(|vip| &vip.addresses).map(IpNet::addr);
        of_file.filter(|address| of_cluster.contains(address)).collect()
    }

    /// Asks and answers, with `pause` between the rounds, until this director has to leave `addresses` to the cluster.
    pub async fn until_found(&self, addresses: &BTreeSet<IpAddr>, standing: Standing, pause: Duration) {
        // The answer promises that this director returns to the cluster too.
        let _listeners = standing.can_rejoin.then(|| self.answer(addresses));
        while !self.must_yield(addresses, standing).await {
            sleep(pause).await;
        }
    }

    /// Asks all nodes on all links at once, so that a dead node or link delays no answer.
    async fn must_yield(&self, addresses: &BTreeSet<IpAddr>, standing: Standing) -> bool {
        let mut questions = FuturesUnordered::new();
        for (node, _) in self.settings.nodes.iter().filter(|(node, _)| node.id != self.settings.me) {
            for link in 0..node.links.len() {
                questions.push(async move { (node.member, self.ask(node, link, addresses).await) });
            }
        }

        let mut answers = Answers::new();
        while let Some((member, answer)) = questions.next().await {
            let Some(answer) = answer else { continue };
            answers.insert(member, answer);
            if self.rule.must_yield(&answers, standing) {
                return true;
            }
        }
        false
    }

    /// `None` if the node is unreachable, no longer lists this director, or serves other addresses without a cluster.
    async fn ask(&self, node: &Peer, link: usize, addresses: &BTreeSet<IpAddr>) -> Option<Answer> {
        let local = *self.settings.own.get(link)?;
        let remote = *node.links.get(link)?;
        let (mut reader, mut writer) = match stream::connect_on(&self.settings, node.id, local, remote).await
        {
            Ok(stream) => stream,
            Err(PeerError::Stream(StreamError::UnknownKey(_))) => return Some(Answer::Unsigned),
            Err(_) => return None,
        };
        let call = async {
            writer.send(&Message::KeyCall).await?;
            reader.receive_parts(ANSWER_TIMEOUT).await
        };
        let Ok((_, json)) = call.await else { return Some(Answer::Unsigned) };
        match serde_json::from_slice::<Standalone>(&json) {
            Ok(other) if other.addresses.is_disjoint(addresses) => None,
            Ok(_) => Some(Answer::Standalone),
            Err(_) if Calls::is_other_key(node, &json) => Some(Answer::LostKey),
            Err(_) => Some(Answer::Member),
        }
    }

    /// Answers the probes of other directors until the tasks are dropped.
    fn answer(&self, addresses: &BTreeSet<IpAddr>) -> JoinSet<anyhow::Result<()>> {
        let json = serde_json::to_vec(&Standalone { addresses: addresses.clone() }).unwrap_or_default();
        let serve = move |_, first: Message, _: Reader, mut writer: Writer| {
            let json = json.clone();
            async move {
                if first == Message::KeyCall {
                    // The caller asks again.
                    let _ = writer.send_parts(Text::Plain, &json).await;
                }
            }
        };
        let mut tasks = JoinSet::new();
        for &link in &self.settings.own {
            tasks.spawn(listener::listen(
                self.settings.clone().into(),
                link,
                Calls::default(),
                serve.clone(),
            ));
        }
        tasks
    }
}
