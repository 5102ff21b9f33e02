//! Finds the TCP connections that were half-open when this director stopped serving their VIP.
//!
//! The master daemon omits such connections, and IPVS has no lookup of a single entry. The lease filter logs recent SYNs, but before IPVS
//! chooses their realserver. This director therefore passes an ACK through its own IPVS for each SYN that the mirror cannot explain. IPVS
//! takes the connection for established, and the master daemon reports it with its realserver, for every way of forwarding.

use std::io;
use std::time::Duration;

use failover::BootTime;
use ipvs::Protocol;
use ipvs::sync::Fields;
use kernel::lease_filter::{Syn, SynLog};
use kernel::segments;

use super::connections::OwnConnections;
use super::daemons::MASTER_DELAY;
use super::mirror::{self, Mirror, STEP};
use super::{Context, Update, delivery};

/// A client that has no answer repeats its SYN, and needs no entry. A client that has the answer sends its ACK at once, and repeats it.
/// The mirror has a connection that was reset for the same time.
const MAX_AGE: Duration = Duration::from_secs(10);

/// Passes the half-open connections to the mirror and to the next owner, the latest first. The mirror must have all other connections.
pub(super) async fn find(context: &Context, log: &SynLog, vip_filter: &OwnConnections) -> io::Result<()> {
    let now = BootTime::now();
    let mut syns = log.read(|at| now.since(at) < MAX_AGE)?;
    syns.retain(|syn| vip_filter.addresses.contains(&syn.service.ip()));
    syns.sort_unstable_by_key(|syn| std::cmp::Reverse(syn.at));
    for step in syns.chunks(STEP) {
        let unexplained = step.iter().filter(|syn| is_unexplained(&context.feed.mirror(), syn, now));
        let unexplained: Vec<_> = unexplained.collect();
        if !unexplained.is_empty() {
            look_up(context, &unexplained).await?;
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}

async fn look_up(context: &Context, syns: &[&Syn]) -> io::Result<()> {
    segments::advance_handshakes(syns.iter().map(|syn| (syn.client, syn.service)))?;
    if !context.flush().await? {
        tokio::time::sleep(MASTER_DELAY).await;
    }
    let now = BootTime::now();
    let mut records = Vec::new();
    for syn in syns {
        let mirror = context.feed.mirror();
        let Some(entry) = mirror.get(&key(syn), now) else { continue };
        let fields = entry.fields();
        // An inherited record comes from the next owner, where the client has repeated its SYN.
        if fields.is_open() && !fields.is_inherited() {
            fields.into_half_open().append(&mut records);
        }
    }
    // The entries of this kernel return to their true state too. The SYNs of a flood would otherwise stay for 15 minutes.
    let half_open = delivery::parse(&records).map_err(io::Error::other)?;
    delivery::deliver(context, &half_open, now).await?;
    context.broadcast(records, Update::Found);
    Ok(())
}

/// Whether the mirror has nothing about a SYN, or only an earlier connection from the same port.
fn is_unexplained(mirror: &Mirror, syn: &Syn, now: BootTime) -> bool {
    let Some(entry) = mirror.get(&key(syn), now) else { return true };
    !entry.fields().is_open() && entry.observed() <= syn.at
}

/// A record by which the mirror finds the connection of a SYN.
const fn key(syn: &Syn) -> Fields<'static> {
    mirror::key(Some(Protocol::Tcp), syn.client, syn.service)
}
