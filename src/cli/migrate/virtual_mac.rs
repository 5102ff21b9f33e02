//! The macvlan interfaces of keepalived's `use_vmac`, which outlive a killed keepalived.
//!
//! An address on such an interface would answer beside the VIP's next owner, so the migration moves it to the VIP's interface. The macvlan
//! stays, and still accepts the frames of neighbours that have not heard the announcements.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::bail;
use ipnet::IpNet;
use lvsd::config::{Config, Vip};
use lvsd::kernel::address::Addresses;
use lvsd::kernel::{InterfaceAddress, KernelState, Link};

use crate::cli::output::{print_progress, print_remark};

/// keepalived creates its interfaces within this time after its start.
const CREATION_TIME: Duration = Duration::from_secs(2);
/// keepalived becomes master after three `advert_int`, by default within 4 s.
const ELECTION_TIME: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Refuses an address on another macvlan, or on an ipvlan, which has the MAC address of its parent.
pub(super) fn check(kernel: &KernelState, vip: &Vip) -> anyhow::Result<()> {
    let Some(parent) = kernel.links.get(&vip.interface) else { return Ok(()) };
    let is_child = |link: &Link| {
        link.macvlan_parent == Some(parent.index) || (link.mac.is_some() && link.mac == parent.mac)
    };
    let mut copies = vip.addresses.iter().flat_map(|net| real_copies(kernel, *net));
    let Some(copy) = copies.find(|copy| {
        copy.interface != vip.interface && kernel.links.get(&copy.interface).is_some_and(is_child)
    }) else {
        return Ok(());
    };
    bail!(
        "{copy} would stay there, and answer beside the next owner of the VIP; make the other program use {} itself, or name that \
         interface in the [[vip]]",
        vip.interface
    )
}

/// The addresses that a migration has added to the interfaces of their VIPs.
#[derive(Default)]
pub(super) struct MovedAddresses(Vec<InterfaceAddress>);

impl MovedAddresses {
    pub(super) fn take_from_virtual_macs(&mut self, config: &Config) -> anyhow::Result<()> {
        let mut kernel = Addresses::open()?;
        let state = kernel.read()?;
        for vip in &config.vips {
            for &net in &vip.addresses {
                let Some(former) = find(&state, net).filter(|former| former.interface != vip.interface)
                else {
                    continue;
                };
                let address = InterfaceAddress { interface: vip.interface.clone(), net };
                if !address.is_in(&state.addresses) {
                    kernel.add(&address.interface, net)?;
                    self.0.push(address);
                }
                kernel.remove(&former.interface, former.net)?;
                print_progress(format_args!(
                    "moved {net} from {}, which has a virtual MAC address, to {}",
                    former.interface, vip.interface
                ));
            }
        }
        for (name, _) in state.links.iter().filter(|(_, link)| link.has_virtual_mac()) {
            print_progress(format_args!(
                "lvsd does not use the interface {name}; if it was keepalived's, `ip link delete {name}` or a reboot removes it"
            ));
        }
        Ok(())
    }

    /// Removes the addresses again, since keepalived would leave them on their interfaces for ever.
    pub(super) fn remove(&self) {
        for address in &self.0 {
            let removed =
                Addresses::open().and_then(|mut kernel| kernel.remove(&address.interface, address.net));
            if let Err(error) = removed {
                print_remark(format_args!("{address} stays, and can cause two owners: {error}"));
            }
        }
    }
}

/// Removes lvsd's copies of the addresses if the started keepalived has virtual MAC addresses, at best when it has its own copies.
pub(super) fn return_addresses(addresses: &[IpNet]) -> anyhow::Result<()> {
    let mut kernel = Addresses::open()?;
    let start = Instant::now();
    let mut remaining = addresses.to_vec();
    while !remaining.is_empty() {
        let state = kernel.read()?;
        for net in remaining.extract_if(.., |net| find(&state, *net).is_some()) {
            for copy in real_copies(&state, net) {
                kernel.remove(&copy.interface, copy.net)?;
            }
        }
        let has_virtual_macs = state.links.iter().any(|(_, link)| link.has_virtual_mac());
        if !has_virtual_macs && start.elapsed() > CREATION_TIME {
            break;
        }
        if start.elapsed() > ELECTION_TIME {
            for copy in remaining.iter().flat_map(|net| real_copies(&state, *net)) {
                print_remark(format_args!(
                    "warning: {copy} stays; if its instance has `use_vmac`, keepalived never removes it, so run `ip address delete {} dev {}`",
                    copy.net, copy.interface
                ));
            }
            break;
        }
        sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Finds an address on an interface with a virtual MAC address.
fn find(state: &KernelState, net: IpNet) -> Option<&InterfaceAddress> {
    let mut copies = state.addresses.iter().filter(|address| address.net.addr() == net.addr());
    copies.find(|address| state.links.get(&address.interface).is_some_and(Link::has_virtual_mac))
}

/// The copies of an address on other interfaces than `lo` and those with a virtual MAC address.
fn real_copies(state: &KernelState, net: IpNet) -> impl Iterator<Item = &InterfaceAddress> {
    let copies = state.addresses.iter().filter(move |address| address.net.addr() == net.addr());
    copies.filter(|address| {
        state.links.get(&address.interface).is_some_and(|link| !link.loopback && !link.has_virtual_mac())
    })
}
