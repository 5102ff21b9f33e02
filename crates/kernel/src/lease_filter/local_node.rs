//! The lease filter's exceptions for VIP addresses of which this machine is also a realserver (a local node).
//!
//! Without a lease, the filter lets their packets leave, and gives those that arrive the priority [`FOR_LOCAL_NODE`]. ARP and neighbour
//! discovery are dropped as for all addresses.
//!
//! After a lease has ended, neighbours still send packets to this machine, whose server would reset the connections of all other
//! realservers. The filter therefore accepts only packets from the host that last announced the address, and the checks of all directors.
//! A restarted daemon continues that restriction, because the VIP may still have no new owner.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use aya::maps::{HashMap, MapData};
use healthcheck::ProbeMark;

use super::address_map::{Key, key};
use super::{Error, LeaseFilter, SLOTS};
use crate::bpf::io_error;

const _: () = assert!(ProbeMark::HOP_LIMIT == 255, "change CHECK_HOP_LIMIT in lease_filter.c, too");

/// The `skb` priority of packets that IPVS must not schedule. In contrast to firewall marks, nobody else sets it for arriving packets.
pub(crate) const FOR_LOCAL_NODE: i32 = i32::from_be_bytes(*b"lvsd");

/// The values are `struct forwarder` in `lease_filter.c`.
pub(super) type Forwarders = HashMap<MapData, Key, [i64; 2]>;

/// Sentinel values for the MAC address of the host that may forward packets to the local node.
const ANYONE: i64 = 0;
pub(super) const NOBODY: i64 = -1;

/// The lease index that marks an address as having no lease: one past the end of the BPF array of leases.
pub(super) const NO_LEASE: u32 = SLOTS;

/// The addresses and interfaces on which this machine serves as a local node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Served {
    /// The addresses that this machine serves as a local node, each with the index of its VIP's interface.
    pub addresses: BTreeMap<IpAddr, u32>,
    /// The indices of the interfaces on which packets for the local node arrive.
    pub interfaces: BTreeSet<u32>,
    /// The addresses that neighbours may still send here because of an earlier boot. If they are new, they begin with a restriction.
    pub after_boot: BTreeSet<IpAddr>,
}

impl LeaseFilter {
    /// Replaces the VIP addresses that this machine serves as a local node, which needs no lease.
    pub fn serve(&mut self, served: Served) -> Result<(), Error> {
        let former = std::mem::replace(&mut self.served, served.clone());
        for address in former.addresses.keys().filter(|address| !served.addresses.contains_key(address)) {
            // The removals fail only if the address is not in the BPF map.
            let _ = self.forwarders.remove(&key(*address));
            if !self.leased.contains_key(address) {
                let _ = self.addresses.remove(*address);
            }
        }
        for interface in former.interfaces {
            self.detach_unused(interface);
        }

        let new =
            served.addresses.iter().filter(|(address, index)| former.addresses.get(address) != Some(index));
        let former_forwarders = self.former_forwarders.take();
        let mut results = Vec::new();
        for (&address, _) in new {
            if self.leased.contains_key(&address) {
                results.push(self.set_forwarder(address, NOBODY));
            } else {
                let first = if served.after_boot.contains(&address) { NOBODY } else { ANYONE };
                let entry = former_forwarders.as_ref().and_then(|map| map.get(&key(address), 0).ok());
                let [forwarder, _interface] = entry.unwrap_or([first, 0]);
                results.push(self.set_forwarder(address, forwarder));
                // For a served address, `remove` leaves an entry without a lease in the BPF map.
                self.remove(address);
            }
        }
        for interface in served.interfaces {
            results.push(self.attachments.attach(interface));
        }
        results.into_iter().collect()
    }

    /// Accepts packets for a local-node address from all hosts, until its next lease: this machine may have missed the announcements of the
    /// VIP's owner.
    pub fn accept_from_all(&mut self, address: IpAddr) -> Result<(), Error> {
        self.set_forwarder(address, ANYONE)
    }

    /// Sets who may forward packets for `address`: a MAC address, `ANYONE` or `NOBODY`. Does nothing unless the local node serves the address.
    pub(super) fn set_forwarder(&mut self, address: IpAddr, forwarder: i64) -> Result<(), Error> {
        let Some(&interface) = self.served.addresses.get(&address) else { return Ok(()) };
        self.forwarders
            .insert(&key(address), &[forwarder, interface.into()], 0)
            .map_err(io_error)
            .map_err(Error::new("add an address of a realserver to the filter"))
    }
}
