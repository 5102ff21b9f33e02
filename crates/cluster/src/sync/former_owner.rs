//! What the former owner of VIPs does while their next owner already serves them: it finds the connections that the master daemon has not
//! reported, and counts what should have survived.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use failover::{NodeId, VipId};
use kernel::connection_table::SMALL_TABLE;
use kernel::lease_filter::SynLog;
use tokio::time::{sleep, timeout};

use super::daemons::MASTER_DELAY;
use super::listing::Purpose;
use super::report::Moved;
use super::{Context, audit, delivery, handshakes};

/// The cluster thread releases a VIP within two seconds, unless the move is cancelled.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
/// After this time, the kernel has ended the half-open connections that a listing could find.
const LISTING_TIMEOUT: Duration = Duration::from_secs(60);
/// The inventory of a large table waits this long, since it would slow down the takeover on a director with few processors.
const TAKEOVER_TIME: Duration = Duration::from_millis(250);

pub(super) struct FormerOwner {
    pub(super) vips: BTreeSet<VipId>,
    /// Whether the mirror had the last records of the master daemon at the handover.
    pub(super) is_flushed: bool,
    pub(super) syn_log: Option<&'static SynLog>,
}

/// The open connections of a VIP when it left, without those that had lost their conntrack entry before.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Expected {
    /// The connections of the mirror that the kernel confirms.
    known: u64,
    /// With an incomplete mirror, also the further connections that the kernel counts.
    total: u64,
    /// The known connections whose source address does not move.
    untranslated: u64,
    is_verified: bool,
    /// The mirror's counter at the handover.
    rescheduled_flows: u64,
}

impl FormerOwner {
    pub(super) async fn run(self, context: Arc<Context>) -> anyhow::Result<BTreeMap<VipId, Expected>> {
        let rescheduled: Vec<_> =
            self.vips.iter().map(|vip| (*vip, rescheduled_flows(&context, *vip))).collect();
        // Until the release, all peers would get the half-open connections as established.
        let is_released = until_released(&context, &self.vips).await;
        let is_flushed = self.is_flushed || context.flush().await?;
        if let Some(log) = self.syn_log
            && is_released
            && is_flushed
            && let Err(error) = handshakes::find(&context, log, &context.own_connections(&self.vips)).await
        {
            tracing::warn!(%error, "cannot hand over the half-open connections");
        }
        delivery::drain(&context).await?;

        let entries = context.counters.read().await?.entries;
        let is_small = entries <= SMALL_TABLE;
        let has_surplus = context.surplus(&self.vips).all > 0;
        if is_small && (has_surplus || !is_flushed) {
            audit::list(&context, &self.vips, Purpose::HandOver).await?;
        } else if has_surplus {
            tokio::spawn(list_later(Arc::clone(&context), self.vips));
        }
        if !is_small && !is_flushed {
            sleep(MASTER_DELAY).await;
        }

        let mut expected = BTreeMap::new();
        for (vip, rescheduled_flows) in rescheduled {
            let vips = BTreeSet::from([vip]);
            let absent = context.absent(&vips).all;
            let known = context.count(&vips).all.saturating_sub(absent);
            let total = context.total(&vips).all.saturating_sub(absent);
            // A surplus can be handshakes that were not found, or streams in which only the realserver sends.
            let surplus = context.surplus(&vips).all;
            let is_verified = known == total && (is_small || surplus == 0);
            tracing::debug!(
                ?vip,
                known,
                total,
                surplus,
                entries,
                "counted the connections of a VIP that has moved"
            );
            let untranslated = context.untranslated(&vips).all;
            expected.insert(vip, Expected { known, total, untranslated, is_verified, rescheduled_flows });
        }
        if !is_small {
            sleep(TAKEOVER_TIME).await;
        }
        Ok(expected)
    }
}

async fn list_later(context: Arc<Context>, vips: BTreeSet<VipId>) {
    sleep(TAKEOVER_TIME).await;
    if let Ok(Err(error)) = timeout(LISTING_TIMEOUT, audit::list(&context, &vips, Purpose::HandOver)).await {
        tracing::warn!(%error, "cannot list the connections of a VIP that has moved");
    }
}

impl Expected {
    /// The result of a move in which the next owner could not continue `lost` connections.
    pub(super) fn result(self, context: &Context, vip: VipId, to: NodeId, lost: u64) -> Moved {
        // The next owner's record of a rescheduled flow can arrive before the inventory is sent, which then hides the difference.
        let lost = lost.max(rescheduled_flows(context, vip) - self.rescheduled_flows);
        let lost = lost.max(self.untranslated);
        Moved {
            vip,
            to,
            at: Instant::now(),
            synced: self.known.saturating_sub(lost),
            total: self.total,
            is_verified: self.is_verified,
        }
    }
}

fn rescheduled_flows(context: &Context, vip: VipId) -> u64 {
    let vip_filter = context.own_connections(&[vip].into());
    context.feed.mirror().rescheduled_flows(|group| vip_filter.contains(group))
}

/// Returns `false` after a timeout.
async fn until_released(context: &Context, vips: &BTreeSet<VipId>) -> bool {
    let mut owned = context.owned.clone();
    let released = owned.wait_for(|owned| vips.iter().all(|vip| !owned.contains_key(vip)));
    timeout(RELEASE_TIMEOUT, released).await.is_ok()
}
