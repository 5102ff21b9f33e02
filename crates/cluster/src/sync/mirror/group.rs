//! The entries of the mirror at one virtual address, in 36 bytes each for IPv4 and IPv6.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use failover::BootTime;
use ipvs::Protocol;
use ipvs::sync::Fields;
use slab::Slab;

use super::STEP;
use super::shards::{Sharded, Shards};
use super::target::{GroupId, Tally, Target, TargetKey};

/// The fields by which the kernel finds an entry. The first two decide almost all comparisons.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    /// With swapped bytes, since the low byte of a port varies most.
    swapped_client_port: u16,
    /// An IPv4 address, or the last 32 bits of an IPv6 address.
    client_suffix: u32,
    virtual_port: u16,
    client_prefix: [u8; 12],
}

impl Sharded for Key {
    fn shard(&self) -> u8 {
        self.swapped_client_port.to_be_bytes()[0]
    }
}

#[derive(Clone, Copy)]
struct Value {
    /// The index in `Group::targets`.
    target: u32,
    /// The boot time in seconds.
    expires: u32,
    /// The boot time in milliseconds, little-endian. Five bytes last 34 years.
    observed: [u8; 5],
    state: u8,
    /// The flags that a backup daemon reads, `COUNTED` and `TRANSLATION`.
    flags: u16,
}

/// What is known about the conntrack entry of a connection with source NAT or FTP in this director's kernel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::sync) enum Translation {
    /// The connection is new, or needs no translation.
    #[default]
    Unknown = 0,
    /// As `Unknown`, after an earlier connection from the same port to another realserver.
    Rescheduled = 0x2000,
    Present = 0x4000,
    /// The kernel has no entry with which the connection could change its director.
    Missing = 0x6000,
    /// The kernel had no entry while this director served the connection. The connection has ended unnoticed, or its next packet gets a
    /// new entry, perhaps with another port. A move is not the cause of either, so it counts the connection neither as lost nor as a survivor.
    Absent = 0x0010,
}

impl Translation {
    /// Ignores the bits of `flags` that belong to no translation.
    pub(in crate::sync) const fn from_flags(flags: u16) -> Self {
        match flags & TRANSLATION {
            0 => Self::Unknown,
            0x2000 => Self::Rescheduled,
            0x4000 => Self::Present,
            0x0010 => Self::Absent,
            _ => Self::Missing,
        }
    }
}

/// The entry that a record has replaced.
#[derive(Clone, Copy, Default)]
pub(in crate::sync) struct Replaced {
    /// Whether the entry had another realserver.
    pub is_rescheduled: bool,
    /// `Unknown` if the entry was an earlier connection.
    pub translation: Translation,
}

impl Value {
    const fn translation(self) -> Translation {
        Translation::from_flags(self.flags)
    }

    const fn set_translation(&mut self, translation: Translation) {
        self.flags = self.flags & !TRANSLATION | translation as u16;
    }
}

/// Marks open connections and templates. The kernel's flags do not use this bit.
const COUNTED: u16 = 0x8000;
/// The bits of a [`Translation`]. No valid record has them.
const TRANSLATION: u16 = 0x6010;
const KERNEL_FLAGS: u16 = !(COUNTED | TRANSLATION);

/// With the default timeouts, the kernel ends a closed connection up to this many seconds late. The entry stays as long, so that a new connection from the same port
/// counts as [rescheduled](Replaced::is_rescheduled).
pub(super) const LATE_TIMER: u32 = 5;

const _: () = assert!(size_of::<Key>() + size_of::<Value>() == 36);

/// What only the few records with options have: those of SIP and of `ip_vs_ftp`.
struct Options {
    client: IpAddr,
    bytes: Box<[u8]>,
}

struct SharedTarget {
    target: Target,
    entries: u32,
    counted: u32,
    untranslated: Untranslated,
}

/// The numbers of open connections without a conntrack entry.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::sync) struct Untranslated {
    /// Those with [`Translation::Missing`].
    pub missing: u32,
    /// Those with [`Translation::Absent`].
    pub absent: u32,
}

impl Untranslated {
    /// Leaves out connections that their realserver has reset. They lack both entries, so a lookup usually finds them absent.
    pub(in crate::sync) const fn without_ended(self, ended: u32) -> Self {
        let remaining = ended.saturating_sub(self.absent);
        Self { missing: self.missing.saturating_sub(remaining), absent: self.absent.saturating_sub(ended) }
    }

    /// The number that includes this entry.
    const fn counter(&mut self, value: Value) -> Option<&mut u32> {
        match value.translation() {
            _ if value.flags & COUNTED == 0 => None,
            Translation::Missing => Some(&mut self.missing),
            Translation::Absent => Some(&mut self.absent),
            Translation::Unknown | Translation::Rescheduled | Translation::Present => None,
        }
    }
}

pub(super) struct Group {
    id: GroupId,
    entries: Shards<Key, Value>,
    options: BTreeMap<Key, Options>,
    targets: Slab<SharedTarget>,
    target_indices: BTreeMap<TargetKey, usize>,
    hasher: RandomState,
    counted: u64,
    rescheduled_flows: u64,
}

/// An entry of the mirror at a moment.
#[derive(Clone, Copy)]
pub(in crate::sync) struct Entry<'a> {
    group: &'a Group,
    key: &'a Key,
    value: &'a Value,
    /// The boot time in seconds.
    now: u32,
}

#[expect(clippy::indexing_slicing, reason = "a target exists as long as an entry has its index")]
impl Group {
    pub(super) fn new(id: GroupId) -> Self {
        Self {
            id,
            entries: Shards::new(),
            options: BTreeMap::new(),
            targets: Slab::new(),
            target_indices: BTreeMap::new(),
            hasher: RandomState::new(),
            counted: 0,
            rescheduled_flows: 0,
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) const fn tally(&self) -> Tally {
        self.id.tally(self.counted)
    }

    pub(super) const fn rescheduled_flows(&self) -> u64 {
        self.rescheduled_flows
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = (Target, u32)> {
        let used = self.targets.iter().filter(|(_, shared)| shared.counted > 0);
        used.map(|(_, shared)| (shared.target, shared.counted))
    }

    pub(super) fn get(&self, fields: &Fields<'_>, now: BootTime) -> Option<Entry<'_>> {
        let (key, value) = self.entries.get_key_value(&self.key(fields))?;
        Some(Entry { group: self, key, value, now: seconds(now) })
    }

    pub(super) fn untranslated(&self) -> impl Iterator<Item = (Target, Untranslated)> {
        let affected =
            self.targets.iter().filter(|(_, shared)| shared.untranslated != Untranslated::default());
        affected.map(|(_, shared)| (shared.target, shared.untranslated))
    }

    pub(super) fn set_translation(&mut self, fields: &Fields<'_>, translation: Translation) {
        let key = self.key(fields);
        let Some(value) = self.entries.get_mut(&key) else { return };
        let shared = &mut self.targets[value.target as usize];
        if let Some(count) = shared.untranslated.counter(*value) {
            *count -= 1;
        }
        value.set_translation(translation);
        if let Some(count) = shared.untranslated.counter(*value) {
            *count += 1;
        }
    }

    pub(super) fn insert(&mut self, fields: &Fields<'_>, observed: BootTime, now: BootTime) -> Replaced {
        let key = self.key(fields);
        if !fields.options.is_empty() {
            self.options.insert(key, Options { client: fields.client.ip(), bytes: fields.options.into() });
        } else if !self.options.is_empty() {
            self.options.remove(&key);
        }

        let is_counted = fields.is_open() || fields.is_template();
        let flags = u16::try_from(fields.flags & u32::from(KERNEL_FLAGS)).unwrap_or_default();
        let observed = observed.since_origin();
        let milliseconds =
            observed.as_secs().wrapping_mul(1000).wrapping_add(observed.subsec_millis().into()).to_le_bytes();
        let target = self.acquire(Target::of(fields), is_counted);
        let value = Value {
            target,
            expires: seconds(now).saturating_add(fields.timeout),
            observed: milliseconds.first_chunk().copied().unwrap_or_default(),
            state: u8::try_from(fields.state).unwrap_or_default(),
            flags: if is_counted { flags | COUNTED } else { flags },
        };
        let Some(former) = self.entries.insert(key, value) else { return Replaced::default() };

        let is_rescheduled = self.target(&former).realserver != fields.realserver;
        if is_rescheduled && fields.is_udp() && fields.is_open() && former.expires > seconds(now) {
            self.rescheduled_flows += 1;
        }
        self.release(&former);

        // The translation carries over only if the record describes the same connection as the former entry.
        let had_ended = Fields { state: former.state.into(), ..*fields }.has_ended();
        let is_reopened = had_ended && !fields.has_ended();
        let is_same = !is_rescheduled && !is_reopened && former.expires >= seconds(now);
        let translation = if is_same { former.translation() } else { Translation::Unknown };
        if is_rescheduled && fields.is_nat() {
            self.set_translation(fields, Translation::Rescheduled);
        } else if translation != Translation::Unknown {
            self.set_translation(fields, translation);
        }
        Replaced { is_rescheduled, translation }
    }

    /// Visits one step of entries. Returns the last key if more can follow.
    ///
    /// The order is descending: a B-tree searches each node from its lowest key, and a peer thus inserts a copy with few comparisons.
    pub(super) fn visit(
        &self,
        after: Option<Key>,
        now: BootTime,
        mut visit: impl FnMut(Entry<'_>),
    ) -> Option<Key> {
        let now = seconds(now);
        for (number, (key, value)) in (1..).zip(self.entries.descending(after)) {
            visit(Entry { group: self, key, value, now });
            if number == STEP {
                return Some(*key);
            }
        }
        None
    }

    pub(super) fn retain(
        &mut self,
        after: Option<Key>,
        now: BootTime,
        mut keeps: impl FnMut(Entry<'_>) -> bool,
    ) -> Option<Key> {
        let mut rejected = Vec::new();
        let last = self.visit(after, now, |entry| {
            if !keeps(entry) {
                rejected.push(*entry.key);
            }
        });
        for key in rejected {
            self.options.remove(&key);
            if let Some(value) = self.entries.remove(&key) {
                self.release(&value);
            }
        }
        last
    }

    #[inline]
    fn key(&self, fields: &Fields<'_>) -> Key {
        let client = match fields.client.ip() {
            // The data of a persistence engine, such as SIP's Call-ID, takes the place of the client's address.
            _ if fields.is_template() && !fields.options.is_empty() => {
                self.hasher.hash_one(fields.options).into()
            }
            IpAddr::V4(address) => address.to_bits().into(),
            IpAddr::V6(address) => address.to_bits(),
        };
        let [client_prefix @ .., a, b, c, d] = u128::to_be_bytes(client);
        Key {
            swapped_client_port: fields.client.port().swap_bytes(),
            client_suffix: u32::from_be_bytes([a, b, c, d]),
            virtual_port: fields.virtual_.port(),
            client_prefix,
        }
    }

    fn target(&self, value: &Value) -> &Target {
        &self.targets[value.target as usize].target
    }

    /// Counts a new entry of a target, and returns the target's index.
    fn acquire(&mut self, target: Target, is_counted: bool) -> u32 {
        let add = || {
            self.targets.insert(SharedTarget {
                target,
                entries: 0,
                counted: 0,
                untranslated: Untranslated::default(),
            })
        };
        let index = *self.target_indices.entry(target.key()).or_insert_with(add);
        let shared = &mut self.targets[index];
        shared.entries += 1;
        if is_counted {
            shared.counted += 1;
            self.counted += 1;
        }
        u32::try_from(index).expect("the entries are limited")
    }

    fn release(&mut self, value: &Value) {
        let is_counted = value.flags & COUNTED != 0;
        let shared = &mut self.targets[value.target as usize];
        shared.entries -= 1;
        if let Some(count) = shared.untranslated.counter(*value) {
            *count -= 1;
        }
        if is_counted {
            shared.counted -= 1;
            self.counted -= 1;
        }
        if shared.entries == 0 {
            self.target_indices.remove(&shared.target.key());
            self.targets.remove(value.target as usize);
        }
    }
}

impl<'a> Entry<'a> {
    pub(super) const fn is_expired(self) -> bool {
        self.value.expires < self.now
    }

    pub(super) const fn is_obsolete(self) -> bool {
        let grace = if self.is_counted() { 0 } else { LATE_TIMER };
        self.value.expires.saturating_add(grace) < self.now
    }

    /// Whether the entry is an open connection or a template.
    pub(in crate::sync) const fn is_counted(self) -> bool {
        self.value.flags & COUNTED != 0
    }

    pub(super) fn is_udp_flow(self) -> bool {
        self.group.id.is_connection && self.group.id.protocol == Some(Protocol::Udp)
    }

    /// The boot time in seconds.
    pub(super) const fn expires(self) -> u32 {
        self.value.expires
    }

    pub(in crate::sync) const fn translation(self) -> Translation {
        self.value.translation()
    }

    /// When the connection had this state.
    pub(in crate::sync) const fn observed(self) -> BootTime {
        let bytes = self.value.observed;
        let milliseconds = u64::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3], bytes[4], 0, 0, 0]);
        BootTime::from_origin(Duration::from_millis(milliseconds))
    }

    pub(in crate::sync) fn target(self) -> &'a Target {
        self.group.target(self.value)
    }

    #[inline]
    pub(in crate::sync) fn fields(self) -> Fields<'a> {
        let target = self.target();
        let options = self.group.options.get(self.key);
        let client = options.map_or_else(|| self.client(), |options| options.client);
        Fields {
            protocol: target.group.protocol,
            flags: (self.value.flags & KERNEL_FLAGS).into(),
            state: self.value.state.into(),
            client: SocketAddr::new(client, self.key.swapped_client_port.swap_bytes()),
            virtual_: SocketAddr::new(target.group.address, target.port),
            realserver: target.realserver,
            mark: target.mark,
            timeout: self.value.expires.saturating_sub(self.now),
            options: options.map_or(&[], |options| &options.bytes),
        }
    }

    /// Like [`Self::fields`], with the lifetime that remains at `time`.
    pub(in crate::sync) fn fields_at(self, time: BootTime) -> Fields<'a> {
        Self { now: seconds(time), ..self }.fields()
    }

    fn client(self) -> IpAddr {
        if self.group.id.address.is_ipv4() {
            return Ipv4Addr::from_bits(self.key.client_suffix).into();
        }
        let mut octets = u128::from(self.key.client_suffix).to_be_bytes();
        octets[..12].copy_from_slice(&self.key.client_prefix);
        Ipv6Addr::from(octets).into()
    }
}

fn seconds(time: BootTime) -> u32 {
    u32::try_from(time.since_origin().as_secs()).unwrap_or(u32::MAX)
}
