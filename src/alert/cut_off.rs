//! Finds the directors whose checks do not tell what clients experience, because they reach less than another one.
//!
//! All directors decide this from the same heartbeats. Where they differ, a message is sent twice instead of not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use failover::{Connectivity, NodeId};

/// For how long a director can reach less than another one only because it has noticed a failure first.
const GRACE: Duration = Duration::from_secs(10);
/// A director gives up later than the others take over.
const OWN_GRACE: Duration = Duration::from_secs(13);
/// For how long it stays cut off afterwards, while its checks notice the return.
const RECOVERY: Duration = Duration::from_secs(10);

/// What a director reaches. The greater value is the better one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reach {
    /// Whether the interfaces of all VIPs have a carrier.
    pub has_interfaces: bool,
    pub connectivity: Connectivity,
}

#[derive(Debug, Default)]
struct Director {
    /// Since when another one reaches more.
    behind_since: Option<Instant>,
    /// What it reached when it was cut off. It stays so until it reaches more, also if the others lose as much.
    cut_off_with: Option<Reach>,
    cut_off_until: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct CutOff {
    directors: BTreeMap<NodeId, Director>,
}

impl CutOff {
    /// Returns those of the directors that are cut off. `me` also counts as behind if it `is_isolated`, and the only one.
    pub(super) fn update(
        &mut self,
        online: &BTreeMap<NodeId, Reach>,
        me: NodeId,
        is_isolated: bool,
        now: Instant,
    ) -> BTreeSet<NodeId> {
        self.directors.retain(|id, _| online.contains_key(id));
        let best = online.values().max().copied().unwrap_or_default();
        for (id, reach) in online {
            let director = self.directors.entry(*id).or_default();
            let is_behind = *reach < best || is_isolated && online.len() == 1;
            director.behind_since = is_behind.then(|| director.behind_since.unwrap_or(now));
            let grace = if *id == me { OWN_GRACE } else { GRACE };
            let is_long_behind = director.behind_since.is_some_and(|since| now >= since + grace);
            if is_long_behind && *reach < best {
                director.cut_off_with = Some(*reach);
            }
            director.cut_off_with.take_if(|with| !is_behind && *reach > *with);
            if is_long_behind || director.cut_off_with.is_some() {
                director.cut_off_until = Some(now + RECOVERY);
            }
        }
        let is_cut_off = |it: &Director| it.cut_off_until.is_some_and(|until| now < until);
        // One must remain.
        let are_all = self.directors.values().all(is_cut_off);
        let cut_off =
            self.directors.iter().filter(|(_, it)| is_cut_off(it) && (!are_all || it.behind_since.is_some()));
        cut_off.map(|(id, _)| *id).collect()
    }

    /// Whether a director reaches less than another one.
    pub(super) fn is_behind(&self, id: NodeId) -> bool {
        self.directors.get(&id).is_some_and(|it| it.behind_since.is_some())
    }

    /// Forgets what a director that has just come online cannot know.
    pub(super) fn forget_history(&mut self) {
        self.directors.values_mut().for_each(|it| it.cut_off_with = None);
    }
}
