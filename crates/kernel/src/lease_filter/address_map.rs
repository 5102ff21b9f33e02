//! The BPF map from addresses to the slots of their leases, and its summary for the filter's fast path.
//!
//! The summary is not pinned, because earlier releases would not update it. The filters of a previous process keep their own summary,
//! which stays right for their interface: each release replaces these filters when it sets a lease there.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU16, Ordering};

use aya::maps::{HashMap, MapData};

use crate::bpf::{self, io_error};

/// The values of the summary for a suffix that no address has, and for one whose addresses have different leases.
const NO_ADDRESS: u16 = 0;
const AMBIGUOUS: u16 = u16::MAX;

/// An address in the BPF maps: `struct address` in `lease_filter.c`.
pub(super) type Key = [u8; 16];

#[derive(Debug)]
pub(super) struct AddressMap {
    map: HashMap<MapData, Key, u32>,
    /// The entries of the map, by the last two bytes of their addresses.
    by_suffix: BTreeMap<(u16, Key), u32>,
    /// `suffixes` in `lease_filter.c`.
    summary: &'static [AtomicU16],
}

impl AddressMap {
    /// Includes the addresses of the previous process in the summary, so that the new filters enforce their leases, too.
    pub(super) fn new(map: MapData, globals: &MapData) -> io::Result<Self> {
        let mut this =
            Self { map: bpf::typed(map)?, by_suffix: BTreeMap::new(), summary: bpf::share(globals)? };
        for (address, slot) in this.slots()? {
            this.summarise(key(address), Some(slot));
        }
        Ok(this)
    }

    pub(super) fn slots(&self) -> io::Result<BTreeMap<IpAddr, u32>> {
        slots(&self.map)
    }

    pub(super) fn insert(&mut self, address: IpAddr, slot: u32) -> io::Result<()> {
        self.map.insert(&key(address), &slot, 0).map_err(io_error)?;
        self.summarise(key(address), Some(slot));
        Ok(())
    }

    pub(super) fn remove(&mut self, address: IpAddr) -> io::Result<()> {
        self.map.remove(&key(address)).map_err(io_error)?;
        self.summarise(key(address), None);
        Ok(())
    }

    fn summarise(&mut self, key: Key, slot: Option<u32>) {
        let suffix = u16::from_ne_bytes([key[14], key[15]]);
        match slot {
            Some(slot) => self.by_suffix.insert((suffix, key), slot),
            None => self.by_suffix.remove(&(suffix, key)),
        };
        let mut slots =
            self.by_suffix.range((suffix, [0; 16])..=(suffix, [u8::MAX; 16])).map(|(_, slot)| *slot);
        let value = match slots.next() {
            None => NO_ADDRESS,
            Some(first) if slots.all(|slot| slot == first) => {
                first.saturating_add(1).try_into().unwrap_or(AMBIGUOUS)
            }
            Some(_) => AMBIGUOUS,
        };
        if let Some(entry) = self.summary.get(usize::from(suffix)) {
            entry.store(value, Ordering::SeqCst);
        }
    }
}

pub(super) fn slots(map: &HashMap<MapData, Key, u32>) -> io::Result<BTreeMap<IpAddr, u32>> {
    let entries = map.iter().map(|entry| entry.map(|(key, slot)| (IpAddr::from(key).to_canonical(), slot)));
    entries.collect::<Result<_, _>>().map_err(io_error)
}

pub(super) fn key(address: IpAddr) -> Key {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}
