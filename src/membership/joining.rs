//! The requests of a machine that joins. `admission` answers them.
//!
//! Each step has a connection of its own, and can be repeated. The request is one frame of JSON. The answer is a frame with a `Result` in
//! JSON, and a frame with the configuration file, which can be empty.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use failover::keys::KeyRing;
use failover::{MemberId, Role};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::members::Vacancy;
use super::token::{LIFETIME_MINUTES, Secret, Token};
use crate::cluster::peers::{CallError, Identity, JoinStream};
use crate::config::MAX_BYTES;
use crate::config::edit::TieBreakHost;

/// The time for the handshake, and again for the request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a director may take to change the file on all nodes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(200);
const RETRY: Duration = Duration::from_millis(500);

#[derive(Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) secret: Secret,
    pub(super) is_witness: bool,
    pub(super) step: Step,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Step {
    Greet,
    Try(Applicant),
    Add(Applicant),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Applicant {
    pub name: String,
    pub links: Vec<IpAddr>,
    /// The ping host of `--tie-break`. Earlier releases ignore this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tie_break: Option<IpAddr>,
    /// The gateway of `--tie-break` without a ping host. Earlier releases ignore this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    gateway: Option<IpAddr>,
    /// Whether the machine accepts the keys that version 0.4.0 refuses. Earlier releases neither send nor read this field.
    #[serde(default, rename = "knows_stored_version")]
    pub knows_keys_after_0_4: bool,
}

impl Applicant {
    #[must_use]
    pub const fn new(name: String, links: Vec<IpAddr>) -> Self {
        Self { name, links, tie_break: None, gateway: None, knows_keys_after_0_4: true }
    }

    #[must_use]
    pub fn with_tie_break(self, host: TieBreakHost) -> Self {
        match host {
            TieBreakHost::Ping(host) => Self { tie_break: Some(host), gateway: None, ..self },
            TieBreakHost::Gateway(gateway) => Self { tie_break: None, gateway: Some(gateway), ..self },
        }
    }

    #[must_use]
    pub fn tie_break_host(&self) -> Option<TieBreakHost> {
        self.gateway.map(TieBreakHost::Gateway).or_else(|| self.tie_break.map(TieBreakHost::Ping))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Welcome {
    pub cluster: String,
    /// The director's address on each link.
    pub links: Vec<IpAddr>,
    /// The member that has the node key of this machine.
    pub member: Option<MemberId>,
    /// Earlier releases neither send nor read this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vacancy: Option<Vacancy>,
}

/// The side of the machine that joins.
pub struct Joiner {
    pub director: SocketAddr,
    pub token: Token,
    pub role: Role,
    pub identity: Identity,
}

impl Joiner {
    /// Checks the token and the identity of the director.
    pub async fn greet(&self) -> anyhow::Result<Welcome> {
        let (welcome, _) = self.ask(Step::Greet).await?;
        Ok(welcome)
    }

    /// Returns the file that this machine would get. From now on, no other machine can use the token.
    pub async fn fetch_file(&self, applicant: &Applicant) -> anyhow::Result<Vec<u8>> {
        let ((), file) = self.ask(Step::Try(applicant.clone())).await?;
        Ok(file)
    }

    /// Makes this machine a member without a vote. Returns the keys of the heartbeats, and its file.
    pub async fn enter(&self, applicant: &Applicant) -> anyhow::Result<(KeyRing, Vec<u8>)> {
        let (keys, file) = self.ask::<String>(Step::Add(applicant.clone())).await?;
        Ok((KeyRing::parse(&keys).context("the director has sent invalid keys")?, file))
    }

    async fn ask<T: DeserializeOwned>(&self, step: Step) -> anyhow::Result<(T, Vec<u8>)> {
        let mut stream = self.connect().await;
        if stream.is_err() {
            // A reload can make the director open its port anew.
            sleep(RETRY).await;
            stream = self.connect().await;
        }
        let mut stream = stream?;
        let director = self.director.ip();

        let request = serde_json::to_vec(&Request {
            secret: self.token.secret,
            is_witness: self.role == Role::Witness,
            step,
        })?;
        let exchange = async {
            stream.send(&request).await?;
            let answer = stream.receive(MAX_BYTES, ANSWER_TIMEOUT).await?;
            let file = stream.receive(MAX_BYTES, TIMEOUT).await?;
            Ok((answer, file))
        };
        let (answer, file) =
            exchange.await.map_err(|error: CallError| anyhow!("{director}: {error}; repeat this command"))?;

        let answer: Result<T, String> = serde_json::from_slice(&answer).map_err(|_| {
            anyhow!("cannot read the answer of {director}; install the same release on both machines")
        })?;
        Ok((answer.map_err(|why| anyhow!("{director} refuses this machine: {why}"))?, file))
    }

    async fn connect(&self) -> anyhow::Result<JoinStream> {
        let director = self.director.ip();
        let port = self.director.port();
        let unreachable = |cause: String| anyhow!("{director}: {}", CallError::Unreachable { port, cause });
        let handshake = async {
            let stream =
                TcpStream::connect(self.director).await.map_err(|error| unreachable(error.to_string()))?;
            JoinStream::connect(stream, &self.identity, self.token.director).await.map_err(|error| match error {
                CallError::OtherKey => anyhow!(
                    "{director} is not the director that made this token, so the token was not sent; use the address and the token that \
                     `lvsd cluster token` has printed"
                ),
                _ => anyhow!(
                    "{director} has closed the connection, as it does without an open token. A token ends when it is used, after \
                     {LIFETIME_MINUTES} minutes, and when the daemon restarts; `lvsd cluster token` on a director makes another one"
                ),
            })
        };
        timeout(TIMEOUT, handshake).await.map_err(|_| unreachable("no answer".to_owned()))?
    }
}
