//! Finds the further interfaces that answer ARP for VIPs.
//!
//! An IPv4 address belongs to the host. A second card in the same switch therefore answers for a VIP, also after the lease of a frozen
//! daemon has ended. Such a card reveals itself by receiving the VIP's announcements and probes.
//! The lease filter is then attached to that card too. Other interfaces need no filter.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsFd, AsRawFd};

use config::Interface;
use failover::arp::Arp;
use failover::packet::PacketListener;
use kernel::InterfaceAddress;
use kernel::lease_filter::Answering;
use kernel::rtnetlink::Link;
use nix::libc;
use nix::sys::socket::{LinkAddr, recvfrom};

/// How many frames are read at once, so that a flood cannot keep the caller busy.
const BATCH: usize = 512;

#[derive(Default)]
pub(super) struct ArpFlux {
    /// One address of each VIP, with the index of its interface.
    targets: BTreeMap<Ipv4Addr, u32>,
    listener: Option<PacketListener>,
    /// The indices of the further interfaces, each with the index of the VIP's interface.
    found: BTreeSet<(u32, u32)>,
}

impl ArpFlux {
    /// An address appears twice while it moves to another interface. New findings belong to the interface of its last entry, and the
    /// findings for its former interface are kept.
    pub(super) fn configure(&mut self, vips: &[&[InterfaceAddress]], links: &BTreeMap<Interface, Link>) {
        let mut targets = BTreeMap::new();
        let mut vip_interfaces = BTreeSet::new();
        for addresses in vips {
            let first = addresses.iter().find_map(|address| match address.net.addr() {
                IpAddr::V4(ip) => Some((ip, links.get(&address.interface)?)),
                IpAddr::V6(_) => None,
            });
            let Some((ip, link)) = first else { continue };
            targets.insert(ip, link.index);
            vip_interfaces.insert(link.index);
            // The parent of a macvlan receives the broadcasts of other hosts, but not the announcements of this machine.
            if let Some(parent) = link.macvlan_parent {
                self.found.insert((parent, link.index));
            }
        }

        self.found.retain(|(further, vip_interface)| {
            let exists = links.values().any(|link| link.index == *further && link.mac.is_some());
            exists && vip_interfaces.contains(vip_interface)
        });

        if !targets.keys().eq(self.targets.keys()) {
            self.listener = match PacketListener::arp_for(targets.keys().copied()) {
                Ok(listener) => Some(listener),
                Err(error) => {
                    tracing::warn!(%error, "cannot find further interfaces that answer ARP for VIPs");
                    None
                }
            };
        }
        self.targets = targets;
    }

    /// Reads the waiting frames. Returns whether they reveal another interface.
    pub(super) fn receive(&mut self) -> bool {
        let Some(listener) = &self.listener else { return false };
        let count_before = self.found.len();
        let mut frame = [0; 64];
        for _ in 0..BATCH {
            let Ok((length, Some(arrival))) = recvfrom::<LinkAddr>(listener.as_fd().as_raw_fd(), &mut frame)
            else {
                break;
            };
            if arrival.pkttype() == libc::PACKET_BROADCAST
                && let Some(arp) = frame.get(..length).and_then(Arp::parse)
                && let Some(vip_interface) = self.targets.get(&arp.target)
                && let Ok(interface) = u32::try_from(arrival.ifindex())
                && interface != *vip_interface
            {
                self.found.insert((interface, *vip_interface));
            }
        }
        self.found.len() > count_before
    }

    pub(super) fn answering(&self, links: &BTreeMap<Interface, Link>) -> BTreeSet<Answering> {
        let link = |index| links.values().find(|link| link.index == index);
        let describe = |&(interface, for_interface)| {
            let is_parent = link(for_interface)?.macvlan_parent == Some(interface);
            let parent_mac = if is_parent { link(interface)?.mac } else { None };
            Some(Answering { interface, for_interface, parent_mac })
        };
        self.found.iter().filter_map(describe).collect()
    }

    pub(super) fn fd(&self) -> Option<&dyn AsFd> {
        Some(self.listener.as_ref()?)
    }
}
