//! Asks each node whether it can use its new addresses, and whether heartbeats and streams pass its present links. Changes nothing.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use failover::core::{NodeView, View};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::context::RolloutContext;
use super::message::{LinkTest, Message};
use super::peers::Peers;
use crate::cluster::now;
use crate::cluster::peers::{Peer, Settings};
use crate::config::Node;
use crate::kernel::address::Addresses;
use crate::support::format::error_text;

/// How much longer than `deadtime` a node waits for heartbeats. It needs two reports of the cluster thread, each up to 1 s late.
const MARGIN: Duration = Duration::from_secs(3);
/// The reports are polled, since a change of their counters wakes nobody.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A peer that has just switched can need a second attempt to listen, after 1 s.
const CONNECT_ATTEMPTS: u32 = 4;
const CONNECT_PAUSE: Duration = Duration::from_millis(500);

/// A direction of a link in which no heartbeat has arrived, or no stream was answered.
#[derive(Serialize, Deserialize)]
pub(crate) struct Silence {
    /// The index in `links`.
    pub(crate) link: usize,
    /// Who has missed what, for the operator.
    pub(crate) what: String,
}

/// Fails unless each of the `nodes` can use its addresses. Returns what is silent on the `active` links.
pub(crate) async fn run_everywhere(
    context: &RolloutContext,
    nodes: &[Node],
    active: &[usize],
) -> anyhow::Result<Vec<Silence>> {
    let addresses = nodes.iter().map(|node| (node.name.to_string(), node.links.clone())).collect();
    let test = LinkTest { addresses, active: active.to_vec() };
    let message = Message::TestLinks(test.clone());
    let others = context.others();
    let calls = others.iter().map(|other| context.call::<Vec<Silence>>(other, &message, &[]));
    let (own_answer, answers) = tokio::join!(run(context, &test), join_all(calls));

    let mut silences = own_answer.with_context(|| context.name.clone())?;
    for (other, answer) in others.iter().zip(answers) {
        let (found, _attachment) = answer.with_context(|| other.name.clone())?;
        silences.extend(found);
    }
    Ok(silences)
}

pub(super) async fn run(context: &RolloutContext, test: &LinkTest) -> anyhow::Result<Vec<Silence>> {
    let peers = context.peers.as_ref().context("there is no cluster")?;
    let settings = peers.calls.settings()?;
    check_addresses(&settings, &context.name, test, &machine_addresses().await?)?;
    let mut silences = await_heartbeats(peers, &context.name, &test.active).await?;
    for &link in &test.active {
        if silences.iter().all(|silence| silence.link != link) {
            let streams = settings.other_nodes().map(|node| try_stream(&settings, &context.name, node, link));
            silences.extend(join_all(streams).await.into_iter().flatten());
        }
    }
    Ok(silences)
}

/// `bind` is no substitute, since it accepts any address with `ip_nonlocal_bind`.
pub(crate) async fn machine_addresses() -> anyhow::Result<BTreeSet<IpAddr>> {
    tokio::task::spawn_blocking(|| Ok(Addresses::open()?.read()?.own_addresses())).await?
}

async fn try_stream(settings: &Settings, me: &str, node: &Peer, link: usize) -> Option<Silence> {
    for _ in 0..CONNECT_ATTEMPTS {
        if settings.connects(node, link).await {
            return None;
        }
        sleep(CONNECT_PAUSE).await;
    }
    Some(Silence { link, what: format!("{me} gets no TCP connection to {}", node.name) })
}

fn check_addresses(
    settings: &Settings,
    me: &str,
    test: &LinkTest,
    present: &BTreeSet<IpAddr>,
) -> anyhow::Result<()> {
    const OUTDATED: &str =
        "it runs with other nodes or links than the current version; see `lvsd status` there";
    let own = test.addresses.get(me).context(OUTDATED)?;
    for address in own.iter().filter(|address| !settings.own.contains(address)) {
        ensure!(
            present.contains(address),
            "{address} is not an address of that machine; add it there, or name another address"
        );
        check_port(*address, settings.port)?;
    }
    for (node, _) in &settings.nodes {
        let wanted = test.addresses.get(&node.name).context(OUTDATED)?;
        ensure!(test.active.iter().all(|&link| wanted.get(link) == node.links.get(link)), OUTDATED);
        for (local, remote) in own.iter().zip(wanted) {
            if !settings.own.contains(local) || !node.links.contains(remote) {
                check_route(*local, *remote, settings.port)?;
            }
        }
    }
    Ok(())
}

fn check_port(address: IpAddr, port: u16) -> anyhow::Result<()> {
    let bound = UdpSocket::bind((address, port)).and_then(|_| TcpListener::bind((address, port)));
    bound.map(drop).map_err(|error| match error.kind() {
        io::ErrorKind::AddrInUse => anyhow!(
            "port {port} of {address} is in use; stop the program that has it, or name another address"
        ),
        _ => anyhow!("cannot use port {port} of {address}: {}; name another address", error_text(&error)),
    })
}

/// Sends no packet.
fn check_route(local: IpAddr, remote: IpAddr, port: u16) -> anyhow::Result<()> {
    let connected = UdpSocket::bind((local, 0)).and_then(|socket| socket.connect((remote, port)));
    connected.map_err(|error| {
        anyhow!(
            "cannot send from {local} to {remote}: {}; check both addresses, and the routes of that machine",
            error_text(&error)
        )
    })
}

/// Only datagrams from now on count: a link stays up for `deadtime` after the last heartbeat from its former address.
async fn await_heartbeats(peers: &Peers, me: &str, links: &[usize]) -> anyhow::Result<Vec<Silence>> {
    let latest = || Arc::clone(&peers.report.borrow());
    let start = now();
    let deadtime = latest().view.nodes.iter().filter_map(|node| node.lease).max().unwrap_or_default();
    let deadline = start + deadtime + MARGIN;
    while latest().at < start {
        ensure!(now() < deadline, "its cluster thread does not respond; see `lvsd status` there");
        sleep(POLL_INTERVAL).await;
    }
    let before = latest();
    loop {
        let silences = silences_between(&before.view, &latest().view, me, links);
        if silences.is_empty() || now() >= deadline {
            return Ok(silences);
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn silences_between(before: &View, after: &View, me: &str, links: &[usize]) -> Vec<Silence> {
    let mut silences = Vec::new();
    for (id, sender) in after.nodes().filter(|(_, node)| node.name != me) {
        for &link in links {
            let received = |node: &NodeView| node.links.get(link).map_or(0, |state| state.received);
            if received(sender) <= before.node(id).map_or(0, received) {
                silences.push(Silence { link, what: format!("{me} does not hear {}", sender.name) });
            }
        }
    }
    silences
}
