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
use kernel::random;
use support::threads::lock;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::notice::{Nonce, Notice};
use super::removal::Removal;
use super::{Entry, entries};
use crate::peers::{Calls, Peer, Purpose, Settings};
use crate::proposer::Proposer;
use crate::report::Command;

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
    pub(crate) calls: Calls,
    pub(crate) proposer: Proposer,
}

impl Inquiry {
    /// Returns when a director has said that this node is no longer a member.
    pub async fn until_removed(&self) -> Removal {
        let mut reports = self.proposer.report.clone();
        let mut pause = MIN_PAUSE;
        loop {
            let silent = silent_directors(&reports.borrow().view);
            if let Some(removal) = self.ask_all(&silent).await {
                return removal;
            }

            let silence_changed =
                async { reports.wait_for(|report| silent_directors(&report.view) != silent).await.is_ok() };
            pause = tokio::select! {
                true = silence_changed => MIN_PAUSE,
                () = sleep(pause), if !silent.is_empty() => MAX_PAUSE.min(pause * 2),
                else => std::future::pending().await,
            };
        }
    }

    /// Asks these directors on all links at once. Returns `None` if no director confirms that this node was removed.
    async fn ask_all(&self, directors: &[String]) -> Option<Removal> {
        let settings = &*self.calls.settings().ok()?;
        let me = self.proposer.report.borrow().view.node(settings.me)?.clone();
        let mut answers = FuturesUnordered::new();
        for (director, _) in settings.nodes.iter().filter(|(node, _)| directors.contains(&node.name)) {
            for (local, remote) in settings.own.iter().zip(&director.links) {
                answers.push(timeout(TIMEOUT, self.ask(me.member, settings, director, *local, *remote)));
            }
        }

        while let Some(answer) = answers.next().await {
            if let Ok(Some(member)) = answer {
                return Some(Removal {
                    cluster: settings.cluster.clone(),
                    member,
                    is_witness: me.role == Role::Witness,
                });
            }
        }
        None
    }

    /// Returns this node's entry as a former member. `None` if the director is unreachable or sends no valid notice.
    async fn ask(
        &self,
        me: MemberId,
        settings: &Settings,
        director: &Peer,
        local: IpAddr,
        remote: IpAddr,
    ) -> Option<Entry> {
        let socket = if local.is_ipv4() { TcpSocket::new_v4().ok()? } else { TcpSocket::new_v6().ok()? };
        socket.bind(SocketAddr::new(local, 0)).ok()?;
        let mut stream = socket.connect(SocketAddr::new(remote, settings.port)).await.ok()?;

        let nonce: Nonce = random().ok()?;
        let question = [&Purpose::Inquiry.magic()[..], &me.get().to_be_bytes(), &nonce].concat();
        stream.write_all(&question).await.ok()?;

        let mut answer = Vec::new();
        stream.take(MAX_NOTICE_BYTES).read_to_end(&mut answer).await.ok()?;
        let trust = self.calls.trust().borrow().clone();
        let notice: Notice = serde_json::from_slice(&answer).ok()?;
        notice.verify(me, &nonce, director, settings, trust.as_deref())
    }

    /// Answers former members, on a director. A former member may have drawn the traffic of VIPs to itself, so this director announces its
    /// VIPs again after each notice.
    pub async fn serve(self) {
        let mut questions = self.calls.strangers(Purpose::Inquiry, self.address_filter());
        let answered = Arc::new(Notify::new());
        let answer = async {
            let mut tasks = JoinSet::new();
            while let Some(stream) = questions.recv().await {
                // Finished tasks count in `len` until they are joined.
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
                    self.announce_vips();
                }
            }
        };
        tokio::select! {
            () = answer => {}
            () = announce => {}
        }
    }

    fn announce_vips(&self) {
        let commands = self.proposer.commands.upgrade();
        let is_queued = commands.is_some_and(|commands| commands.try_send(Command::Announce).is_ok());
        if is_queued {
            self.proposer.waker.wake();
        }
    }

    async fn answer(self, mut stream: TcpStream, answered: Arc<Notify>) -> Option<()> {
        let former = self.former_members_at(stream.peer_addr().ok()?.ip());
        let id = stream.read_u16().await.ok()?;
        let mut nonce = Nonce::default();
        stream.read_exact(&mut nonce).await.ok()?;
        let entry = former.iter().find(|entry| entry.id.get() == id)?;
        let trust = self.calls.trust().borrow().clone();
        let notice = Notice::new(entry, &nonce, &*self.calls.settings().ok()?, trust.as_deref());
        answered.notify_one();
        stream.write_all(&serde_json::to_vec(&notice).ok()?).await.ok()
    }

    /// Accepts the addresses of former members. It parses each document only once, since any host can cause a call.
    fn address_filter(&self) -> impl Fn(IpAddr) -> bool + use<> {
        let proposer = self.proposer.clone();
        let cache = Mutex::new((None, Vec::new()));
        move |address| {
            let document = proposer.committed();
            let mut cache = lock(&cache);
            let (parsed_digest, former_members) = &mut *cache;
            if *parsed_digest != Some(document.digest()) {
                *former_members = entries(document.cib());
                *parsed_digest = Some(document.digest());
            }
            former_members.iter().any(|entry| entry.links.contains(&address))
        }
    }

    /// A witness that is the DC can write any document. Therefore an entry counts only if this director's file lacks that node.
    fn former_members_at(&self, address: IpAddr) -> Vec<Entry> {
        let report = Arc::clone(&self.proposer.report.borrow());
        let mut former = entries(report.view.latest_document().cib());
        former.retain(|entry| {
            entry.links.contains(&address) && report.view.nodes.iter().all(|node| node.member != entry.id)
        });
        former
    }
}

fn silent_directors(view: &View) -> Vec<String> {
    view.nodes
        .iter()
        .filter(|node| node.role == Role::Director && !node.state.is_heard())
        .map(|node| node.name.clone())
        .collect()
}
