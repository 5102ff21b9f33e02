//! A copy in memory of the kernel's connections and persistence templates. This module does no I/O.
//!
//! Before Linux 6.14, listing the kernel's table takes time in the square of its size, and every kernel skips entries while others expire.
//! The mirror instead follows the sync records that leave and enter the kernel. No record announces a deletion, which is why entries age
//! like the kernel's copies.
//!
//! The entries are in B-trees: no insertion pauses to grow a table, clients cannot choose colliding keys, and a [`Cursor`] continues at a
//! key, whatever has changed meanwhile. A copy for another director begins with the open connections.

mod group;
mod shards;
mod sweep;
mod target;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use failover::BootTime;
use ipvs::Protocol;
use ipvs::sync::Fields;

use group::{Group, Key};

pub(super) use group::{Entry, Replaced, Translation, Untranslated};
pub(super) use sweep::Sweep;
pub(super) use target::{Forwardable, GroupId, Tally, Target, TargetKey};

/// At this size, the mirror takes 250 to 350 MB. The kernel needs 1.3 GB for as many entries.
pub const MAX_ENTRIES: usize = 4_000_000;
/// The reserve for the entries that arrive until the sweep has made room is an eighth of the limit. Its second half is for open connections.
const RESERVE_DIVISOR: usize = 8;
/// The entries of one step of a cursor. Handovers wait for at most one step of each reader.
pub(super) const STEP: usize = 512;
/// A report of a lifetime that is longer by these seconds is news. The master daemon reports a longer lifetime every 10 s.
pub(super) const LIFETIME_TOLERANCE: u32 = 15;

/// The most valuable kind of entries that a full mirror has given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Overflow {
    /// Closed, half-closed and half-open connections.
    Closed,
    UdpFlows,
    /// Any new entry. The mirror is then incomplete.
    Open,
}

pub(super) struct Mirror {
    groups: BTreeMap<GroupId, Group>,
    len: usize,
    limit: usize,
    overflow: Option<Overflow>,
}

/// The position of a reader. An entry that exists from the creation of the cursor to its end is visited exactly once.
#[derive(Default)]
pub(super) struct Cursor {
    groups: VecDeque<(GroupId, Selection)>,
    /// The last visited key of the first group.
    after: Option<Key>,
}

/// The entries of a group that a cursor visits in one pass.
#[derive(Clone, Copy)]
enum Selection {
    All,
    /// Open connections and templates.
    Counted,
    Uncounted,
}

impl Selection {
    const fn contains(self, entry: Entry<'_>) -> bool {
        match self {
            Self::All => true,
            Self::Counted => entry.is_counted(),
            Self::Uncounted => !entry.is_counted(),
        }
    }
}

impl Cursor {
    pub(super) fn is_at_end(&self) -> bool {
        self.groups.is_empty()
    }

    fn advance(&mut self, after: Option<Key>) {
        self.after = after;
        if after.is_none() {
            self.groups.pop_front();
        }
    }
}

impl Default for Mirror {
    fn default() -> Self {
        Self { groups: BTreeMap::new(), len: 0, limit: MAX_ENTRIES, overflow: None }
    }
}

impl Mirror {
    /// The number of entries, including expired entries that [`retain`](Self::retain) has not reached yet.
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// What the mirror has given up since the last call.
    pub(super) const fn take_overflow(&mut self) -> Option<Overflow> {
        self.overflow.take()
    }

    /// Whether the sweep may have removed entries that the kernels still have.
    pub(super) const fn is_nearly_full(&self) -> bool {
        self.len >= self.limit - self.limit / RESERVE_DIVISOR
    }

    /// Whether the sweep cannot make enough room.
    pub(super) const fn is_exhausted(&self) -> bool {
        self.len >= self.limit + self.limit / RESERVE_DIVISOR / 2
    }

    /// Stores the state that a connection had at `observed`.
    pub(super) fn insert(&mut self, fields: &Fields<'_>, observed: BootTime, now: BootTime) -> Replaced {
        let overflow = self.overflow_for(fields);
        let id = GroupId::of(fields);
        let group = self.groups.entry(id).or_insert_with(|| Group::new(id));
        if overflow.is_some() && group.get(fields, now).is_none() {
            self.overflow = self.overflow.max(overflow);
            return Replaced::default();
        }
        self.len -= group.len();
        let replaced = group.insert(fields, observed, now);
        self.len += group.len();
        replaced
    }

    /// Why the mirror has no room for a new entry with these fields.
    fn overflow_for(&self, fields: &Fields<'_>) -> Option<Overflow> {
        if !self.is_exhausted() {
            return None;
        }
        if !fields.is_open() && !fields.is_template() {
            return Some(Overflow::Closed);
        }
        (self.len >= self.limit + self.limit / RESERVE_DIVISOR).then_some(Overflow::Open)
    }

    /// Changes the entry that the kernel would find for this record, if there is one.
    pub(super) fn set_translation(&mut self, fields: &Fields<'_>, translation: Translation) {
        if let Some(group) = self.groups.get_mut(&GroupId::of(fields)) {
            group.set_translation(fields, translation);
        }
    }

    /// The open connections without a conntrack entry, for each target that has any.
    pub(super) fn untranslated(&self, is_selected: impl Fn(&GroupId) -> bool) -> Vec<(Target, Untranslated)> {
        self.selected(is_selected).flat_map(Group::untranslated).collect()
    }

    /// The unexpired entry that the kernel would find for this record.
    pub(super) fn get(&self, fields: &Fields<'_>, now: BootTime) -> Option<Entry<'_>> {
        self.groups.get(&GroupId::of(fields))?.get(fields, now).filter(|entry| !entry.is_expired())
    }

    /// Whether a state from the time `observed` differs from the mirror's state, and is not older.
    ///
    /// For example, a listing finds a connection open, and the master daemon reports its end before that part of the listing is processed.
    pub(super) fn is_news(&self, fields: &Fields<'_>, observed: BootTime, now: BootTime) -> bool {
        let Some(entry) = self.get(fields, now) else { return true };
        if entry.observed() > observed {
            return false;
        }
        let mirrored = entry.fields();
        mirrored.realserver != fields.realserver
            || mirrored.state != fields.state
            || mirrored.timeout.saturating_add(LIFETIME_TOLERANCE) < fields.timeout
    }

    /// A cursor for some groups. Templates come first.
    pub(super) fn cursor(&self, is_selected: impl Fn(&GroupId) -> bool) -> Cursor {
        self.cursor_with(&[Selection::All], is_selected)
    }

    /// A cursor for a copy, which visits the closed connections of all groups last.
    ///
    /// It can visit a connection twice that closes meanwhile, and can skip one that opens again. The reader needs those records anyway.
    pub(super) fn cursor_with_open_first(&self, is_selected: impl Fn(&GroupId) -> bool) -> Cursor {
        self.cursor_with(&[Selection::Counted, Selection::Uncounted], is_selected)
    }

    fn cursor_with(&self, passes: &[Selection], is_selected: impl Fn(&GroupId) -> bool) -> Cursor {
        let mut groups = VecDeque::new();
        for &selection in passes {
            groups.extend(self.groups.keys().filter(|id| is_selected(id)).map(|id| (*id, selection)));
        }
        Cursor { groups, after: None }
    }

    /// Visits the unexpired entries of the cursor's next step.
    pub(super) fn visit(&self, cursor: &mut Cursor, now: BootTime, mut visit: impl FnMut(Entry<'_>)) {
        let Some((id, selection)) = cursor.groups.front() else { return };
        let visit_selected = |entry: Entry<'_>| {
            if selection.contains(entry) && !entry.is_expired() {
                visit(entry);
            }
        };
        let last = self.groups.get(id).and_then(|group| group.visit(cursor.after, now, visit_selected));
        cursor.advance(last);
    }

    /// Removes the entries of the cursor's next step that are obsolete or that `keeps` rejects.
    pub(super) fn retain(
        &mut self,
        cursor: &mut Cursor,
        now: BootTime,
        mut keeps: impl FnMut(Entry<'_>) -> bool,
    ) {
        let mut last = None;
        if let Some(group) = cursor.groups.front().and_then(|(id, _)| self.groups.get_mut(id)) {
            self.len -= group.len();
            last = group.retain(cursor.after, now, |entry| !entry.is_obsolete() && keeps(entry));
            self.len += group.len();
        }
        cursor.advance(last);
    }

    pub(super) fn tally(&self, is_selected: impl Fn(&GroupId) -> bool) -> Tally {
        self.selected(is_selected).map(Group::tally).sum()
    }

    /// How many UDP flows have ever got another realserver while they were open.
    pub(super) fn rescheduled_flows(&self, is_selected: impl Fn(&GroupId) -> bool) -> u64 {
        self.selected(is_selected).map(Group::rescheduled_flows).sum()
    }

    /// The number of open connections or of templates, for each target that has any.
    pub(super) fn targets(&self) -> BTreeMap<Target, u32> {
        self.groups.values().flat_map(Group::targets).collect()
    }

    fn selected(&self, is_selected: impl Fn(&GroupId) -> bool) -> impl Iterator<Item = &Group> {
        self.groups.iter().filter(move |(id, _)| is_selected(id)).map(|(_, group)| group)
    }
}

/// A record by which the mirror finds a connection.
pub(super) const fn key(
    protocol: Option<Protocol>,
    client: SocketAddr,
    virtual_: SocketAddr,
) -> Fields<'static> {
    Fields {
        protocol,
        flags: 0,
        state: 0,
        client,
        virtual_,
        realserver: virtual_,
        mark: 0,
        timeout: 0,
        options: &[],
    }
}

#[cfg(test)]
pub(super) mod tests;
