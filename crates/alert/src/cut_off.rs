//! Finds the directors that are cut off: they have worse connectivity than another director, so their checks do not reflect what clients
//! experience.
//!
//! All directors decide this from the same heartbeats. If they disagree, a message is sent twice rather than not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use failover::{Connectivity, NodeId};

/// How long a director may have worse connectivity than another before it counts as cut off. It may just have noticed a failure first.
const GRACE: Duration = Duration::from_secs(10);
/// The grace period that a director applies to itself. It exceeds `GRACE`, so another director starts sending before this director stops.
const OWN_GRACE: Duration = Duration::from_secs(13);
/// How long a director still counts itself as cut off after its connectivity returns, while its checks catch up.
const OWN_RECOVERY: Duration = Duration::from_secs(10);
/// The same for a peer. It exceeds `OWN_RECOVERY`, so the peer starts sending again before this director stops.
const RECOVERY: Duration = Duration::from_secs(13);

/// The connectivity of a director. Greater is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reach {
    /// Whether the interfaces of all VIPs have a carrier, and reach their networks.
    pub has_interfaces: bool,
    pub connectivity: Connectivity,
}

#[derive(Debug, Default)]
struct Director {
    /// Since when this director has had worse connectivity than another, or has been isolated.
    behind_since: Option<Instant>,
    /// The director's connectivity when it was cut off. It stays cut off until that improves, even if the other directors lose as much.
    cut_off_with: Option<Reach>,
    cut_off_until: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct CutOff {
    directors: BTreeMap<NodeId, Director>,
}

impl CutOff {
    /// Returns the online directors that count as cut off, having had worse connectivity than another for too long. The local director also
    /// qualifies if it has no majority and sees no other director online.
    pub(super) fn update(
        &mut self,
        online: &BTreeMap<NodeId, Reach>,
        me: NodeId,
        is_isolated: bool,
        now: Instant,
    ) -> BTreeSet<NodeId> {
        self.directors.retain(|id, _| online.contains_key(id));
        let best = online.values().max().copied().unwrap_or_default();
        let is_alone = is_isolated && online.len() == 1;
        for (id, reach) in online {
            let director = self.directors.entry(*id).or_default();
            let is_worse = *reach < best;
            if is_worse || is_alone {
                director.behind_since.get_or_insert(now);
            } else {
                director.behind_since = None;
                let has_improved = director.cut_off_with.is_some_and(|former_reach| *reach > former_reach);
                if has_improved {
                    director.cut_off_with = None;
                }
            }

            let grace = if *id == me { OWN_GRACE } else { GRACE };
            let is_long_behind = director.behind_since.is_some_and(|since| now >= since + grace);
            if is_long_behind && is_worse {
                director.cut_off_with = Some(*reach);
            }
            if is_long_behind || director.cut_off_with.is_some() {
                let recovery = if *id == me { OWN_RECOVERY } else { RECOVERY };
                director.cut_off_until = Some(now + recovery);
            }
        }

        let mut cut_off = BTreeSet::new();
        for (id, director) in &self.directors {
            if director.cut_off_until.is_some_and(|until| now < until) {
                cut_off.insert(*id);
            }
        }
        // If all directors are cut off, exclude only the ones whose connectivity is still worse, so that one remains to send alerts.
        if cut_off.len() == self.directors.len() {
            cut_off.retain(|id| self.is_behind(*id));
        }
        cut_off
    }

    /// Whether a director has worse connectivity than another, or is isolated.
    pub(super) fn is_behind(&self, id: NodeId) -> bool {
        self.directors.get(&id).is_some_and(|director| director.behind_since.is_some())
    }

    /// Forgets the connectivity at which each director was cut off, since a director that has just come online cannot know it.
    pub(super) fn forget_history(&mut self) {
        for director in self.directors.values_mut() {
            director.cut_off_with = None;
        }
    }
}
