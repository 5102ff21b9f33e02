//! The running daemon's part after a start with a file that lacks the [`LastCluster`].

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use failover::rollout::Checksum;
use tokio::task::spawn_blocking;

use super::Rollout;
use super::admit::LastCluster;
use super::context::RolloutContext;
use crate::config::{Config, Purpose};
use crate::support::events::{Cause, Kind};

impl Rollout {
    /// Reports that this director takes VIPs of its last cluster.
    pub(crate) fn report_silent_cluster(&self, last: &LastCluster) {
        let outlook = if last.probe.has_keys {
            "until that cluster answers. If the cluster is dissolved, delete its authkeys, and restart lvsd"
        } else {
            "and cannot notice the return of that cluster, whose keys are missing"
        };
        let what = format!(
            "the file has no [cluster], and too few nodes of the cluster {} answer; this director takes \
             the VIPs {outlook}",
            last.probe.cluster()
        );
        self.0.record_event(Kind::Warned, what, Cause::Start);
    }

    /// Returns when the cluster answers while the active file has one of its VIPs. At first, these are the `contested` addresses.
    pub(crate) async fn until_cluster_answers(&self, last: &LastCluster, mut contested: BTreeSet<IpAddr>) {
        let context = &*self.0;
        context.state.set_listeners(last.probe.listeners());
        let mut known = Checksum::default();
        loop {
            tokio::select! {
                () = last.until_it_answers(&contested) => break,
                changed = next_contested(context, last, &mut known, &contested) => contested = changed,
            }
            // The aborted listeners have to close their ports before the next ones open.
            tokio::task::yield_now().await;
        }
        let what = format!(
            "the file has no [cluster], but the cluster {} answers; this director gives up the VIPs, and \
             restarts as a member",
            last.probe.cluster()
        );
        context.record_event(Kind::Warned, what, Cause::Start);
    }

    /// Whether this daemon itself may have this TCP port of its last cluster.
    pub(crate) fn listens_at(&self, address: SocketAddr) -> bool {
        self.0.state.listeners().contains(&address)
    }
}

/// Waits for an active file that has other addresses of the cluster than `before`. `known` is the last file that was examined.
async fn next_contested(
    context: &RolloutContext,
    last: &LastCluster,
    known: &mut Checksum,
    before: &BTreeSet<IpAddr>,
) -> BTreeSet<IpAddr> {
    let mut rounds = context.finished_rounds.subscribe();
    loop {
        // The channel cannot close, since `context` has its sender.
        let _ = rounds.wait_for(|_| context.state.active() != *known).await;
        *known = context.state.active();
        let Some(text) = context.own_text(*known).await else { continue };
        let path = context.path.clone();
        let parsed = spawn_blocking(move || Config::parse_for(&Purpose::Description, &path, &text));
        let Ok(Ok(file)) = parsed.await else { continue };
        let contested = last.probe.contested_addresses(&file);
        if contested != *before {
            return contested;
        }
    }
}
