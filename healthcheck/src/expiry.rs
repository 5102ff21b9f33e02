//! When the connections of a dead realserver end, so that their clients connect again.

use std::time::{Duration, Instant};

use crate::{Death, TableEntry};

/// For how long a dead realserver keeps its connections. `None` is until they end by themselves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expiry {
    /// If it was removed, and is [faulty](Death::Faulty). One that is unreachable loses them at once, unless this is `None`.
    pub removed: Option<Duration>,
    /// If it is quiesced, and unreachable. One that is faulty may still serve them.
    pub quiesced: Option<Duration>,
}

impl Expiry {
    /// When the connections end. The realserver is down since `down`, and `death` is known since `dead`.
    #[must_use]
    pub fn deadline(
        self,
        entry: TableEntry,
        down: Instant,
        (death, dead): (Death, Instant),
    ) -> Option<Instant> {
        match (entry, death) {
            (TableEntry::Absent, Death::Unreachable) => self.removed.map(|_| down),
            (TableEntry::Absent, Death::Faulty) => down.checked_add(self.removed?),
            (TableEntry::Quiesced, Death::Unreachable) => dead.checked_add(self.quiesced?),
            (TableEntry::Quiesced, Death::Faulty) | (TableEntry::Serving { .. }, _) => None,
        }
    }
}
