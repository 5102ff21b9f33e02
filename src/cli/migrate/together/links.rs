//! Tests the cluster's port on all links before any daemon runs. A firewall that was written for VRRP blocks that port.
//!
//! All machines run the test at the same time. Each one listens, and calls all others until the time is up.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures_util::future::join_all;
use lvsd::config::{Cluster, Node};
use tokio::net::{TcpListener, TcpSocket, UdpSocket};
use tokio::time::{Instant, interval, sleep, sleep_until, timeout_at};

/// Covers the difference between the machines' starts, and the resolution of their MAC addresses.
const DURATION: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn test(cluster: &Cluster, me: &Node) -> anyhow::Result<()> {
    let deadline = Instant::now() + DURATION;
    let tests = me.links.iter().enumerate().map(|(index, &own)| {
        let others = cluster.nodes.iter().filter(|node| node.name != me.name);
        let peers = others.filter_map(|node| node.links.get(index).copied()).collect();
        test_link(own, peers, cluster.port, deadline)
    });
    join_all(tests).await.into_iter().collect()
}

async fn test_link(own: IpAddr, peers: Vec<IpAddr>, port: u16, deadline: Instant) -> anyhow::Result<()> {
    let needs_port = || format!("the cluster needs port {port} of {own}");
    let socket = UdpSocket::bind((own, port)).await.with_context(needs_port)?;
    // The kernel completes the handshakes of other machines.
    let _listener = TcpListener::bind((own, port)).await.with_context(needs_port)?;

    let calls =
        join_all(peers.iter().map(|peer| timeout_at(deadline, connect(own, SocketAddr::new(*peer, port)))));
    let (heard, calls) = tokio::join!(exchange_datagrams(&socket, &peers, port, deadline), calls);
    for (peer, call) in peers.iter().zip(calls) {
        ensure!(
            heard.contains(peer),
            "no datagram from {peer} reaches {own}; allow UDP port {port} in the firewalls"
        );
        ensure!(call.is_ok(), "{own} cannot connect to {peer}; allow TCP port {port} in the firewalls");
    }
    Ok(())
}

/// Returns the peers whose datagrams have arrived.
async fn exchange_datagrams(
    socket: &UdpSocket,
    peers: &[IpAddr],
    port: u16,
    deadline: Instant,
) -> BTreeSet<IpAddr> {
    let mut heard = BTreeSet::new();
    let mut ticks = interval(PAUSE);
    let mut buffer = [0];
    loop {
        tokio::select! {
            () = sleep_until(deadline) => return heard,
            _ = ticks.tick() => {
                for peer in peers {
                    let _ = socket.send_to(&[0], (*peer, port)).await;
                }
            }
            Ok((_, from)) = socket.recv_from(&mut buffer) => {
                heard.extend(peers.iter().find(|peer| **peer == from.ip()));
            }
        }
    }
}

/// Returns when a connection has succeeded.
async fn connect(own: IpAddr, peer: SocketAddr) {
    let attempt = async || {
        let socket = if own.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.bind(SocketAddr::new(own, 0))?;
        socket.connect(peer).await
    };
    while attempt().await.is_err() {
        sleep(PAUSE).await;
    }
}
