//! The encrypted calls between nodes. A request and its answer are each one line of JSON, followed by the bytes of a file, if any.

use std::collections::BTreeMap;
use std::net::IpAddr;

use anyhow::{Context as _, anyhow};
use failover::keys::{Rotation, RotationStep};
use failover::rollout::{Checksum, Progress, Revision};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::text::Text;
use crate::config::Difference;
use crate::realservers::checks::trial::Tried;
use crate::support::format::printable;

/// The answer to each request is a `Result` with a message as its error.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Message {
    /// Plans and tries the attached file, which is to replace the file `base`. Errors call it `name`. The answer is a [`NodePlan`].
    Try {
        base: Checksum,
        name: String,
    },
    /// Stores the attached file.
    Store,
    /// The answer has this file attached, reduced for a witness.
    Fetch(Checksum),
    /// Tells the caller's revision. The answer is a [`NodeState`].
    Exchange(Option<Box<Revision>>),
    History,
    /// Takes a step towards a new key, if one is given. The answer has the numbers of the node's keys.
    Rotate(Option<(Rotation, RotationStep)>),
    /// Waits until the node has copied the connections of its peers on streams with the new key. The answer is an optional [`Unfinished`].
    AwaitCopies,
    /// The answer lists what does not work on the active links.
    TestLinks(LinkTest),
}

/// The answer of a node to [`Message::Fetch`] for an unknown file. The words must not change, since other releases recognise them.
#[derive(Debug, thiserror::Error)]
#[error("it does not have that file")]
pub(super) struct LacksFile;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct LinkTest {
    /// The links that each node has or is to get, by its name.
    pub(super) addresses: BTreeMap<String, Vec<IpAddr>>,
    /// The indices of the links on which heartbeats and streams are tested. The node must use their `addresses` already.
    pub(super) active: Vec<usize>,
}

/// The work takes longer than one call may, so the caller has to ask again.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Unfinished {
    Copying,
}

#[derive(Serialize, Deserialize)]
pub(super) struct NodeState {
    pub(super) progress: Progress,
    /// The highest number in the node's history.
    pub(super) highest: u64,
}

/// What a file would change on one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodePlan {
    pub node: String,
    /// Why the node refuses the file, or has not switched to it.
    pub error: Option<String>,
    /// Whether the node's file was edited by hand.
    pub edited: bool,
    /// The served services that would have no realserver.
    pub emptied: Vec<String>,
    /// The VIPs whose interface this director does not have.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub without_interface: Vec<String>,
    /// Why this director could not own a VIP, by the name of the VIP.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub obstacles: BTreeMap<String, String>,
    /// The services that may not be served, although that prevents no change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The first changes of the kernel, and a summary of all changes.
    pub changes: Vec<String>,
    pub tried: Vec<Tried>,
    /// New warnings about the file, and effects on the host and on other services.
    pub notes: Vec<String>,
    /// The outages that the applying director can foresee by itself.
    #[serde(skip)]
    pub(super) outages: Vec<String>,
    #[serde(skip)]
    pub(super) differences: Vec<Difference>,
}

pub(super) fn encode(head: &impl Serialize, text: &[u8]) -> Vec<u8> {
    [&serde_json::to_vec(head).unwrap_or_default(), &b"\n"[..], text].concat()
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> anyhow::Result<(T, Text)> {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let head = parts.next().and_then(|head| serde_json::from_slice(head).ok());
    let head = head.context("the nodes do not understand each other; install the same release on all")?;
    Ok((head, parts.next().unwrap_or_default().into()))
}

/// Turns the message of a failed call into an error. Released daemons send no code, so [`LacksFile`] is recognised by its text.
pub(super) fn decode_error(text: &str) -> anyhow::Error {
    if text == LacksFile.to_string() { LacksFile.into() } else { anyhow!(printable(text)) }
}
