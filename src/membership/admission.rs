//! The director's side of `lvsd cluster join`: issues tokens, and answers the machines that present them.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use anyhow::{Context as _, bail};
use failover::{BootTime, MemberId, Role};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::joining::{Applicant, Request, Step, TIMEOUT, Welcome};
use super::members::{self, NewMember};
use super::tie_break_host;
use super::token::{Bearer, Refusal, Token, Tokens};
use crate::cluster::peers::{Calls, JoinStream, Purpose, Strangers, Trust};
use crate::kernel::random;
use crate::rollout::text::{describe, keys_after_0_4};
use crate::rollout::{Rollout, link_test};
use crate::support::events::{Cause, Kind};
use crate::support::threads::lock;

const MAX_REQUEST_BYTES: usize = 4096;
const MAX_CONNECTIONS: usize = 32;
const MAX_PER_ADDRESS: usize = 4;
/// The pause between two handshakes, which leaves the main thread time for its other work.
const PAUSE: Duration = Duration::from_millis(20);
/// The least time between two events about refused tokens, so that strangers cannot displace other events.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(10);
/// How long a request waits for the end of an election or of another change.
const READY_TIMEOUT: Duration = Duration::from_secs(5);
const READY_INTERVAL: Duration = Duration::from_millis(250);

pub struct Admission {
    rollout: Rollout,
    tokens: Arc<Mutex<Tokens>>,
    last_refusal: Mutex<Option<Instant>>,
    /// The first token starts the task that answers.
    started: Once,
}

impl Admission {
    #[must_use]
    pub fn new(rollout: Rollout) -> Arc<Self> {
        Arc::new(Self {
            rollout,
            tokens: Arc::default(),
            last_refusal: Mutex::default(),
            started: Once::new(),
        })
    }

    #[must_use]
    pub const fn rollout(&self) -> &Rollout {
        &self.rollout
    }

    /// Returns a new token, and the address at which this director accepts it.
    pub async fn issue(self: &Arc<Self>, role: Role) -> anyhow::Result<(Token, SocketAddr)> {
        self.until_ready().await?;
        let (calls, trust) = self.cluster()?;
        let settings = calls.settings()?;
        let link = present_link(&settings.own).await?;
        let token =
            Token { secret: random().context("cannot read random numbers")?, director: trust.own_hash() };
        lock(&self.tokens).issue(&token.secret, role, BootTime::now());
        self.started.call_once(|| {
            let tokens = Arc::clone(&self.tokens);
            let admits = move |from| lock(&tokens).is_open_for(from, BootTime::now());
            tokio::spawn(Arc::clone(self).serve(calls.strangers(Purpose::Join, admits)));
        });
        self.record(Kind::OperatorCommand, format!("an operator made a join token for a {}", role.name()));
        Ok((token, SocketAddr::new(link, settings.port)))
    }

    async fn serve(self: Arc<Self>, mut strangers: Strangers) {
        let mut open = Vec::<(IpAddr, JoinHandle<Option<()>>)>::new();
        while let Some(stream) = strangers.recv().await {
            let Ok(from) = stream.peer_addr().map(|address| address.ip()) else { continue };
            open.retain(|(_, task)| !task.is_finished());
            let from_same_address = open.iter().filter(|(address, _)| *address == from).count();
            if open.len() < MAX_CONNECTIONS && from_same_address < MAX_PER_ADDRESS {
                let task = tokio::spawn(Arc::clone(&self).converse(stream, from));
                open.push((from, task));
                sleep(PAUSE).await;
            }
        }
    }

    /// Answers one request. A step that has begun continues if the connection ends. `None` if no complete answer was sent.
    async fn converse(self: Arc<Self>, stream: TcpStream, from: IpAddr) -> Option<()> {
        let (_, trust) = self.cluster().ok()?;
        let (mut stream, key) = timeout(TIMEOUT, JoinStream::accept(stream, &trust)).await.ok()??;
        let request = stream.receive(MAX_REQUEST_BYTES, TIMEOUT).await.ok()?;
        let (answer, file) = match Box::pin(self.answer(&request, key, from)).await {
            Ok((value, file)) => (Ok(value), file),
            Err(why) => (Err(why), Vec::new()),
        };
        stream.send(&serde_json::to_vec(&answer).ok()?).await.ok()?;
        stream.send(&file).await.ok()
    }

    async fn answer(&self, request: &[u8], key: [u8; 32], from: IpAddr) -> Result<(Value, Vec<u8>), String> {
        let Request { secret, is_witness, step } = serde_json::from_slice(request)
            .map_err(|_| "it cannot read the request; install the same release on both machines")?;
        let role = if is_witness { Role::Witness } else { Role::Director };
        let bearer = Bearer { secret, role, key, is_member: self.member_with(key).is_some() };
        let checked = {
            let mut tokens = lock(&self.tokens);
            let checked = tokens.check(&bearer, BootTime::now());
            // A greeting reveals no secret, so a command on the wrong machine does not cost the token.
            if checked.is_ok() && !matches!(step, Step::Greet) {
                tokens.bind(&bearer, from);
            }
            checked
        };
        if let Err(refusal) = checked {
            self.report(refusal, from);
            return Err(refusal.to_string());
        }

        self.take_step(step, &bearer, from).await.map_err(|error| {
            let text = format!("{error:#}");
            match text.split_once(['\n', '"']) {
                // The rest can quote the full file.
                Some((first, _)) if is_witness => {
                    format!("{first} ...; check --link, and run `lvsd check` on the directors")
                }
                _ => text,
            }
        })
    }

    async fn take_step(&self, step: Step, bearer: &Bearer, from: IpAddr) -> anyhow::Result<(Value, Vec<u8>)> {
        let Bearer { role, key, is_member, .. } = *bearer;
        let (calls, _) = self.cluster()?;
        if !is_member {
            self.until_ready().await?;
        }
        match step {
            Step::Greet => {
                let settings = calls.settings()?;
                let welcome = Welcome {
                    cluster: settings.cluster.clone(),
                    links: settings.own.clone(),
                    member: self.member_with(key),
                    vacancy: members::vacancy(&self.rollout),
                };
                Ok((serde_json::to_value(welcome)?, Vec::new()))
            }
            Step::Try(applicant) => {
                let tie_break = applicant.tie_break_host();
                let Applicant { name, links, knows_keys_after_0_4, .. } = applicant;
                let new = NewMember { name, role, links, key, tie_break };
                let file = members::try_adding(&self.rollout, &new).await?;
                if !knows_keys_after_0_4
                    && let Some(key) = keys_after_0_4(file.as_slice().into()).await.first()
                {
                    bail!(
                        "it has an earlier release, which does not know `{key}` of the cluster's file; upgrade this machine, or apply \
                         the file without that key on a director"
                    );
                }
                if let Some(host) = tie_break {
                    let config = describe(self.rollout.file(), file.as_slice().into()).await?;
                    tie_break_host::check(host, &config, "the director").await?;
                }
                self.record(
                    Kind::OperatorCommand,
                    format!("{} at {from} has fetched the configuration", new.name),
                );
                Ok((Value::Null, file))
            }
            Step::Add(applicant) => {
                let tie_break = applicant.tie_break_host();
                let Applicant { name, links, .. } = applicant;
                let new = NewMember { name, role, links, key, tie_break };
                let added = members::add(&self.rollout, &new).await;
                // A change that has not completed everywhere can still have made the machine a member, which spends the token.
                if !is_member && (added.is_ok() || self.member_with(key).is_some()) {
                    lock(&self.tokens).bind(&Bearer { is_member: true, ..*bearer }, from);
                }
                let file = added?;
                let keys = calls.keys().context("the daemon stops; try again")?;
                self.record(
                    Kind::OperatorCommand,
                    format!("{} at {from} has joined as a {}", new.name, role.name()),
                );
                Ok((keys.to_text().into(), file))
            }
        }
    }

    async fn until_ready(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            match members::check_ready(&self.rollout).await {
                Err(_) if self.cluster().is_ok() && Instant::now() < deadline => sleep(READY_INTERVAL).await,
                result => return result,
            }
        }
    }

    fn cluster(&self) -> anyhow::Result<(&Calls, Arc<Trust>)> {
        let calls = self.rollout.calls();
        let trust = calls.and_then(|calls| calls.trust().borrow().clone());
        calls
            .zip(trust)
            .context("no node can join while `lvsd apply` is turned off; run `lvsd allow-apply` on each node")
    }

    fn member_with(&self, key: [u8; 32]) -> Option<MemberId> {
        let (calls, trust) = self.cluster().ok()?;
        let settings = calls.settings().ok()?;
        let (node, _) = settings.nodes.iter().find(|(node, _)| trust.key_of(&node.name) == Some(key))?;
        Some(node.member)
    }

    fn report(&self, refusal: Refusal, from: IpAddr) {
        let mut last = lock(&self.last_refusal);
        if last.is_none_or(|reported_at| reported_at.elapsed() >= REFUSAL_INTERVAL) {
            *last = Some(Instant::now());
            self.record(Kind::Warned, format!("{from} may not join: {refusal}"));
        }
    }

    fn record(&self, kind: Kind, what: String) {
        let cause = if kind == Kind::Warned { "cluster" } else { Cause::Operator.into() };
        self.rollout.events().record(kind, "token", what, cause);
    }
}

/// The first link whose address this machine has. A director that was restored elsewhere can have none.
async fn present_link(links: &[IpAddr]) -> anyhow::Result<IpAddr> {
    let first = links.first().context("this node has no link")?;
    let present = link_test::machine_addresses().await?;
    links.iter().copied().find(|link| link.is_loopback() || present.contains(link)).with_context(|| {
        format!(
            "this machine lacks the address {first} of its link, so no node could join; add that address, or run \
             `lvsd cluster change-address {first}=ADDRESS`"
        )
    })
}
