//! Completes the mirror of the VIPs that this director owns or has owned.
//!
//! | situation | action |
//! |---|---|
//! | the daemon has started without a complete `snapshot`, or has lost messages | Lists the table. With a large table, also asks the peers for their mirrors, which is much faster. Equal counters of the kernel prove nothing: a connection that has closed unnoticed can stand in for one that has opened |
//! | the kernel steadily counts more than the mirror and the handshakes in flight | Lists the table in 1 % of the time. The cause is usually half-open connections, but can be UDP flows by NAT in which only the realserver sends |

mod turnover;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use failover::VipId;
use kernel::connection_table::{self, CONNECTIONS, SMALL_TABLE};
use support::pacer::Pacer;
use tokio::time::{sleep, sleep_until};

use super::arrival::Event;
use super::listing::{self, Purpose};
use super::mirror::Tally;
use super::{Context, RETRY, schedule};

use turnover::Turnover;

const MIN_PAUSE: Duration = Duration::from_secs(10);
/// How long a surplus must last before it is listed, given the time that the listing would take.
const SURPLUS_PACER: Pacer = Pacer::new(100).at_least(MIN_PAUSE);
/// The connections that can begin on a quiet director between a flush and the reading of the counters.
const UNSENT: u64 = 4;
/// The passes for an incomplete mirror before a pause. Under churn, a pass skips up to a quarter of the entries.
const MAX_PASSES: usize = 10;

pub(super) async fn run(context: Arc<Context>) -> anyhow::Result<()> {
    loop {
        let result = tokio::select! {
            biased;
            doubtful = until_doubtful(&context) => confirm(&context, &doubtful).await,
            result = explain_surpluses(&context) => result,
        };
        if let Err(error) = result.with_context(|| format!("cannot read {CONNECTIONS}")) {
            tracing::warn!(error = format!("{error:#}"), "cannot complete the mirror of the connections");
            sleep(RETRY).await;
        }
    }
}

async fn until_doubtful(context: &Context) -> BTreeSet<VipId> {
    let mut owned = context.owned.clone();
    let mut confirmed = context.feed.subscribe();
    while context.doubtful().is_empty() {
        tokio::select! {
            Ok(()) = owned.changed() => {}
            Ok(()) = confirmed.changed() => {}
        }
    }
    context.doubtful()
}

/// The longest time that one pass can take, measured on Linux 6.1: 12 s for 100,000 entries.
fn listing_time(entries: u64) -> Duration {
    Duration::from_nanos(entries.saturating_mul(entries))
}

/// Ends only with an error.
async fn explain_surpluses(context: &Context) -> anyhow::Result<()> {
    let mut surplus_since = Instant::now();
    // A table with many buckets is slow even with few entries.
    let mut last_duration = Duration::ZERO;
    let mut turnover = Turnover::default();
    loop {
        sleep_until(schedule::next_report()).await;
        let vips = context.owned();
        let counters = context.counters.latest();
        let duration = listing_time(counters.entries).max(last_duration);
        turnover.record(counters.read_at, counters.scheduled());
        if turnover.explains(context.surplus(&vips)) {
            surplus_since = Instant::now();
        } else if surplus_since.elapsed() >= SURPLUS_PACER.pause_after(duration) {
            let start = Instant::now();
            list(context, &vips, Purpose::Explain).await?;
            last_duration = start.elapsed();
            surplus_since = Instant::now();
        }
    }
}

/// Repeats the listing while it finds something, within the limits of [`connection_table::passes`].
pub(super) async fn list(context: &Context, vips: &BTreeSet<VipId>, purpose: Purpose) -> anyhow::Result<()> {
    for read_size in connection_table::passes() {
        let pass = listing::pass(context, vips, read_size, purpose).await?;
        if !pass.needs_another {
            break;
        }
    }
    Ok(())
}

/// Continues after the VIPs have moved, since their next owner still gets what the listing finds.
async fn confirm(context: &Context, vips: &BTreeSet<VipId>) -> anyhow::Result<()> {
    let is_large = context.counters.read().await?.entries > SMALL_TABLE;
    let is_confirmed = tokio::select! {
        biased;
        never = recall(context, vips), if is_large => match never {},
        // After an error, the recall continues.
        result = list_until_complete(context, vips) => result?,
    };
    context.recalled.send_replace(BTreeSet::new());
    if is_confirmed {
        context.feed.confirm(&context.settings.addresses(vips));
    }
    Ok(())
}

/// Asks the peers for their copies, and tells the arrivals when these have filled the mirror.
async fn recall(context: &Context, vips: &BTreeSet<VipId>) -> Infallible {
    context.recalled.send_replace(vips.clone());
    let mut turnover = Turnover::default();
    loop {
        sleep_until(schedule::next_report()).await;
        let counters = context.counters.latest();
        turnover.record(counters.read_at, counters.scheduled());
        if turnover.explains_count(context.surplus(vips)) {
            break;
        }
    }
    for vip in vips {
        context.arrivals.send(*vip, Event::Recalled);
    }
    std::future::pending().await
}

/// Returns whether the mirror is complete. If all passes fail to prove that, pauses before it returns.
async fn list_until_complete(context: &Context, vips: &BTreeSet<VipId>) -> anyhow::Result<bool> {
    let mut duration = Duration::ZERO;
    let read_sizes: Vec<usize> = connection_table::passes().collect();
    let mut follows_clean_pass = false;
    for read_size in read_sizes.into_iter().cycle().take(MAX_PASSES) {
        while context.feed.mirror().is_exhausted() {
            sleep_until(schedule::next_report()).await;
        }
        // `Feed::doubt` marks this receiver as changed if the mirror misses records during the pass.
        let losses = context.feed.subscribe();
        let start = Instant::now();
        let pass = listing::pass(context, vips, read_size, Purpose::Confirm).await?;
        duration += start.elapsed();
        if pass.needs_another || losses.has_changed()? {
            follows_clean_pass = false;
            continue;
        }

        // Without a flush, the mirror lacks the connections of a whole batch.
        context.flush().await?;
        let counters = context.counters.read().await?;
        let vip_filter = context.own_connections(vips);
        // The sums are compared, because the listing does not tell to which service with a firewall mark a connection belongs.
        let mirrored = context.feed.mirror().tally(|group| vip_filter.contains(group));
        let surplus = vip_filter.tally(&counters.listing).saturating_sub(mirrored);
        // The number of half-open connections varies, and the pass can have skipped some. Flows and templates outlast their lifetime by
        // seconds, so that only a second pass tells them from skipped entries.
        let is_explained = follows_clean_pass && surplus.active <= 2 * pass.unmirrored + UNSENT;
        if losses.has_changed()? {
            follows_clean_pass = false;
            continue;
        }
        if surplus == Tally::default() || is_explained {
            return Ok(true);
        }
        follows_clean_pass = true;
    }
    sleep(duration.max(MIN_PAUSE)).await;
    Ok(false)
}
