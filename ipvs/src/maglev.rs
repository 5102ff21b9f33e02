//! Maglev hashing: which destination the kernel's scheduler `mh` selects for a client.
//!
//! Each destination has its own order of preference for the slots of a lookup table. Destinations take turns, each as often as
//! its weight requires, until no slot is free. A client's address and port select a slot.
//!
//! This module mirrors `net/netfilter/ipvs/ip_vs_mh.c`, on 64-bit little-endian machines and with the kernel's default
//! `CONFIG_IP_VS_MH_TAB_INDEX` of 12. The algorithm is from "Maglev: A Fast and Reliable Software Network Load Balancer"
//! (NSDI 2016).

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::BitXor;

use siphasher::sip::SipHasher13;

use crate::{Destination, Endpoint, Family, Flags, ServiceEntry, ServiceId, Weight};

/// The number of slots in the Maglev lookup table, a prime.
const SLOTS: u32 = 4093;
/// While the Maglev lookup table is filled, a destination gets fewer than 2^6 slots per turn.
const MAX_TURN_BITS: u32 = 6;

/// The keys of the two hash functions of the kernel's `mh` scheduler.
const FIRST_KEY: u64 = 2_654_435_761;
const SECOND_KEY: u64 = 2_654_446_892;

/// The Maglev lookup table of a service whose destinations were added in the order of their addresses.
///
/// Connection thresholds are not modelled, although the kernel treats a destination at its upper threshold as unavailable.
#[derive(Clone, Debug)]
pub struct Maglev {
    family: Family,
    flags: Flags,
    /// The destinations that take part in filling the Maglev lookup table.
    destinations: Vec<Candidate>,
    /// For each slot of the Maglev lookup table, an index into `destinations`. Empty if no destination is available.
    slots: Vec<usize>,
}

#[derive(Clone, Copy, Debug)]
struct Candidate {
    endpoint: Endpoint,
    is_available: bool,
    /// The destination's current weight, or its last non-zero weight if it is quiesced.
    weight: u32,
}

impl Maglev {
    /// Builds the Maglev lookup table of a service. `last_weights` has the last non-zero weight of each quiesced destination. A destination
    /// whose weight was always 0 gets no slots.
    #[must_use]
    pub fn new(id: ServiceId, entry: &ServiceEntry, last_weights: &BTreeMap<Endpoint, u32>) -> Self {
        let candidate = |(&endpoint, destination): (&Endpoint, &Destination)| {
            let is_available = destination.weight != Weight::QUIESCED;
            let last_weight = || last_weights.get(&endpoint).copied().unwrap_or_default();
            let weight = if is_available { destination.weight.get() } else { last_weight() };
            Candidate { endpoint, is_available, weight }
        };
        // The kernel fills the Maglev lookup table starting with the newest destination.
        let candidates = entry.destinations.iter().rev().map(candidate);
        let mut destinations: Vec<_> = candidates.filter(|candidate| candidate.weight > 0).collect();
        if !destinations.iter().any(|destination| destination.is_available) {
            // Without an available destination, the fallback would search the whole lookup table in vain for each client.
            destinations.clear();
        }
        let family = id.family();
        Self { family, flags: entry.service.flags, slots: lookup_table(family, &destinations), destinations }
    }

    /// The destination of a new connection from this address and port. `None` if the kernel refuses the client.
    #[must_use]
    pub fn select(&self, client: IpAddr, port: u16) -> Option<Endpoint> {
        let port = if self.flags.contains(Flags::PORT) { port } else { 0 };
        self.select_by_key(key(self.family, client, port))
    }

    /// How many of 10,000 sample clients lose or change their destination when `next` replaces this Maglev lookup table.
    #[must_use]
    pub fn moved_clients(&self, next: &Self) -> usize {
        let is_moved = |client: &u32| {
            let before = self.select_by_key(*client);
            before.is_some() && before != next.select_by_key(*client)
        };
        (0..10_000).filter(is_moved).count()
    }

    fn select_by_key(&self, key: u32) -> Option<Endpoint> {
        let first = hash(FIRST_KEY, key) % SLOTS;
        let selected = self.at(first)?;
        if selected.is_available {
            return Some(selected.endpoint);
        }
        let others = (0..SLOTS).map(|attempt| (first + attempt) % SLOTS);
        let mut others =
            others.filter_map(|offset| self.at(hash(FIRST_KEY, key.wrapping_add(offset)) % SLOTS));
        let has_fallback = self.flags.contains(Flags::FALLBACK);
        has_fallback.then(|| others.find(|other| other.is_available))?.map(|other| other.endpoint)
    }

    fn at(&self, slot: u32) -> Option<&Candidate> {
        let position = *self.slots.get(slot as usize)?;
        self.destinations.get(position)
    }
}

/// Returns the index into `destinations` for each slot, or no slots if there are no destinations.
fn lookup_table(family: Family, destinations: &[Candidate]) -> Vec<usize> {
    let weights = || destinations.iter().map(|destination| destination.weight);
    let Some(divisor) = weights().reduce(greatest_common_divisor) else { return Vec::new() };
    let heaviest = weights().max().unwrap_or_default();
    let bits = (heaviest / divisor).bit_width();
    let shift = bits.saturating_sub(MAX_TURN_BITS);

    let mut candidates: Vec<_> = destinations
        .iter()
        .map(|destination| {
            let key = key(family, destination.endpoint.address(), destination.endpoint.port());
            let first = hash(FIRST_KEY, key) % SLOTS;
            // `SLOTS` is prime, so any step from 1 to `SLOTS - 1` visits every slot once.
            let step = hash(SECOND_KEY, key) % (SLOTS - 1) + 1;
            let preferences = (0..SLOTS).scan(first, move |slot, _| {
                let preferred = *slot;
                *slot = (preferred + step) % SLOTS;
                Some(preferred as usize)
            });
            let turns = ((destination.weight / divisor) >> shift).max(1);
            (turns, preferences)
        })
        .collect();

    let mut slots = vec![None; SLOTS as usize];
    let mut free = SLOTS;
    while free > 0 {
        for (position, (turns, preferences)) in candidates.iter_mut().enumerate() {
            for _ in 0..free.min(*turns) {
                let is_free = |slot: &usize| slots.get(*slot).is_some_and(Option::is_none);
                if let Some(slot) = preferences.find(is_free).and_then(|slot| slots.get_mut(slot)) {
                    *slot = Some(position);
                }
                free -= 1;
            }
        }
    }
    slots.into_iter().flatten().collect()
}

fn greatest_common_divisor(a: u32, b: u32) -> u32 {
    if b == 0 { a } else { greatest_common_divisor(b, a % b) }
}

/// Folds an address and a port into the 32 bits that the kernel's `mh` scheduler hashes. `family` is that of the service.
fn key(family: Family, address: IpAddr, port: u16) -> u32 {
    let address = match address {
        IpAddr::V4(v4) => v4.to_bits(),
        IpAddr::V6(v6) => {
            let octets = v6.octets();
            let mut words = octets.as_chunks().0.iter().map(|word| u32::from_be_bytes(*word));
            match family {
                // For an IPv6 tunnel destination of an IPv4 service, the kernel hashes only the first 32 bits of the address.
                Family::V4 => words.next().unwrap_or_default(),
                Family::V6 => words.fold(0, BitXor::bitxor),
            }
        }
    };
    address.wrapping_add(port.into())
}

/// The kernel's `hsiphash`, which is SipHash-1-3 on 64-bit machines.
fn hash(key: u64, value: u32) -> u32 {
    let [.., a, b, c, d] = SipHasher13::new_with_keys(key, key).hash(&value.to_le_bytes()).to_be_bytes();
    u32::from_be_bytes([a, b, c, d])
}
