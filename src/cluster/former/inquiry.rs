//! Asks silent directors whether this node is still a member, and answers that question for former members.
//!
//! The question is `lvsdwho?`, the node's id in two bytes, and a nonce. The answer is a [`Notice`] in JSON, or nothing.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use failover::core::View;
use failover::{MemberId, Role};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::notice::{Nonce, Notice};
use super::removal::Removal;
use super::{Entry, entries};
use crate::cluster::peers::{Calls, Peer, Purpose, Settings};
use crate::cluster::proposer::Proposer;
use crate::cluster::report::Command;
use crate::kernel::random;
use crate::support::threads::lock;

const TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two rounds of questions. It doubles while the same directors are silent.
const MIN_PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(4);
/// A former member needs up to its `deadtime` and two seconds to release its VIPs.
const ANNOUNCEMENT_PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(4)];
const MAX_NOTICE_BYTES: u64 = 4096;
const MAX_OPEN_QUESTIONS: usize = 32;

/// Both sides of the question. They run on the main thread.
#[derive(Clone)]
pub struct Inquiry {
    pub(in crate::cluster) calls: Calls,
    pub(in crate::cluster) proposer: Proposer,
}

impl Inquiry {
    /// Returns when a director has said that this node is no longer a member.
    pub async fn until_removed(&self) -> Removal {
        let (mut report, mut pause) = (self.proposer.report.clone(), MIN_PAUSE);
        loop {
            let silent = silent_directors(&report.borrow().view);
            if let Some(removal) = self.ask_all(&silent).await {
                return removal;
            }
            pause = tokio::select! {
                true = async { report.wait_for(|it| silent_directors(&it.view) != silent).await.is_ok() } => MIN_PAUSE,
                () = sleep(pause), if !silent.is_empty() => MAX_PAUSE.min(pause * 2),
                else => std::future::pending().await,
            };
        }
    }

    /// Asks these directors on all links at once.
    async fn ask_all(&self, directors: &[String]) -> Option<Removal> {
        let settings = &*self.calls.settings().ok()?;
        let me = self.proposer.report.borrow().view.node(settings.me)?.clone();
        let mut answers = FuturesUnordered::new();
        for (director, _) in settings.nodes.iter().filter(|(it, _)| directors.contains(&it.name)) {
            for (own, other) in settings.own.iter().zip(&director.links) {
                answers.push(timeout(TIMEOUT, self.ask(me.member, settings, director, [*own, *other])));
            }
        }
        loop {
            if let Ok(Some(member)) = answers.next().await? {
                return Some(Removal {
                    cluster: settings.cluster.clone(),
                    member,
                    is_witness: me.role == Role::Witness,
                });
            }
        }
    }

    async fn ask(
        &self,
        me: MemberId,
        settings: &Settings,
        director: &Peer,
        [own, other]: [IpAddr; 2],
    ) -> Option<Entry> {
        let socket = if own.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.ok()?;
        socket.bind(SocketAddr::new(own, 0)).ok()?;
        let mut stream = socket.connect(SocketAddr::new(other, settings.port)).await.ok()?;
        let nonce: Nonce = random().ok()?;
        stream
            .write_all(&[&Purpose::Inquiry.magic()[..], &me.get().to_be_bytes(), &nonce].concat())
            .await
            .ok()?;
        let mut answer = Vec::new();
        stream.take(MAX_NOTICE_BYTES).read_to_end(&mut answer).await.ok()?;
        let trust = self.calls.trust().borrow().clone();
        serde_json::from_slice::<Notice>(&answer).ok()?.verify(
            me,
            &nonce,
            director,
            settings,
            trust.as_deref(),
        )
    }

    /// Answers former members, on a director. A former member may have drawn the traffic of VIPs to itself, so this director announces its
    /// VIPs again after each notice.
    pub async fn serve(self) {
        let mut questions = self.calls.strangers(Purpose::Inquiry, self.address_filter());
        let answered = Arc::new(Notify::new());
        let answer = async {
            let mut tasks = JoinSet::new();
            while let Some(stream) = questions.recv().await {
                while tasks.try_join_next().is_some() {}
                if tasks.len() < MAX_OPEN_QUESTIONS {
                    tasks.spawn(timeout(TIMEOUT, self.clone().answer(stream, Arc::clone(&answered))));
                }
            }
        };
        let announce = async {
            loop {
                answered.notified().await;
                for pause in ANNOUNCEMENT_PAUSES {
                    sleep(pause).await;
                    if self
                        .proposer
                        .commands
                        .upgrade()
                        .is_some_and(|it| it.try_send(Command::Announce).is_ok())
                    {
                        self.proposer.waker.wake();
                    }
                }
            }
        };
        tokio::select! {
            () = answer => {}
            () = announce => {}
        }
    }

    async fn answer(self, mut stream: TcpStream, answered: Arc<Notify>) -> Option<()> {
        let former = self.former_members_at(stream.peer_addr().ok()?.ip());
        let (id, mut nonce) = (stream.read_u16().await.ok()?, Nonce::default());
        stream.read_exact(&mut nonce).await.ok()?;
        let entry = former.iter().find(|it| it.id.get() == id)?;
        let trust = self.calls.trust().borrow().clone();
        let notice = Notice::new(entry, &nonce, &*self.calls.settings().ok()?, trust.as_deref());
        answered.notify_one();
        stream.write_all(&serde_json::to_vec(&notice).ok()?).await.ok()
    }

    /// Accepts the addresses of former members. It parses each document only once, since any host can cause a call.
    fn address_filter(&self) -> impl Fn(IpAddr) -> bool + use<> {
        let (proposer, cache) = (self.proposer.clone(), Mutex::new((None, Vec::new())));
        move |address| {
            let (document, mut cache) = (proposer.committed(), lock(&cache));
            if cache.0 != Some(document.digest()) {
                *cache = (Some(document.digest()), entries(document.cib()));
            }
            cache.1.iter().any(|it| it.links.contains(&address))
        }
    }

    /// A witness that is the DC can write any document. Therefore an entry counts only if this director's file lacks that node.
    fn former_members_at(&self, address: IpAddr) -> Vec<Entry> {
        let report = Arc::clone(&self.proposer.report.borrow());
        let mut former = entries(report.view.latest_document().cib());
        former.retain(|it| {
            it.links.contains(&address) && report.view.nodes.iter().all(|node| node.member != it.id)
        });
        former
    }
}

fn silent_directors(view: &View) -> Vec<String> {
    view.nodes
        .iter()
        .filter(|it| it.role == Role::Director && !it.state.is_heard())
        .map(|it| it.name.clone())
        .collect()
}
