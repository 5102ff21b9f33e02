//! When the connections of a dead realserver end, so that their clients connect again.

use std::time::{Duration, Instant};

use crate::{FailureKind, TableEntry};

/// How long a dead realserver keeps its IPVS connections. With `None`, the connections are left to end by themselves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expiry {
    /// The delay before connections are expired for a realserver that was removed from IPVS and is
    /// [responding wrongly](FailureKind::BadResponse). An unreachable realserver loses its connections at once, unless this is `None`.
    pub removed: Option<Duration>,
    /// The delay before connections are expired for a realserver that is quiesced and unreachable. A faulty realserver keeps its
    /// connections, as it may still serve them.
    pub quiesced: Option<Duration>,
}

impl Expiry {
    /// When the realserver's connections expire, if ever. `down` is when it went down, `dead` when `death` was confirmed.
    #[must_use]
    pub fn deadline(
        self,
        entry: TableEntry,
        down: Instant,
        (death, dead): (FailureKind, Instant),
    ) -> Option<Instant> {
        match (entry, death) {
            (TableEntry::Absent, FailureKind::Unreachable) => self.removed.map(|_| down),
            (TableEntry::Absent, FailureKind::BadResponse) => down.checked_add(self.removed?),
            (TableEntry::Quiesced, FailureKind::Unreachable) => dead.checked_add(self.quiesced?),
            (TableEntry::Quiesced, FailureKind::BadResponse) | (TableEntry::Serving { .. }, _) => None,
        }
    }
}
