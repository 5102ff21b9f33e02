//! Access to the network interfaces: addresses, links and raw Ethernet frames.

mod arp_flux;
#[cfg(test)]
pub(crate) mod fake;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use config::Interface;
use failover::BootTime;
use failover::packet::{PacketError, PacketSocket};
use kernel::address::Addresses;
use kernel::host::{REMOTE, next_hop};
use kernel::lease_filter::{self, Lease, LeaseFilter, Served};
use kernel::rtnetlink::{Changes, Error, Link, NetlinkMonitor};
use kernel::{InterfaceAddress, KernelState};
use nix::net::if_::if_indextoname;

use arp_flux::ArpFlux;

/// The programs at tcx hooks are compared when the thread wakes after this time, and at the latest after twice this time.
const TCX_INTERVAL: Duration = Duration::from_millis(750);

/// Network interfaces, which tests replace. Readable when an address or a link has changed.
pub(crate) trait Interfaces: AsFd {
    /// Returns what has changed on the network interfaces since the last call, without blocking.
    fn changes(&mut self) -> Result<Changes, Error>;

    /// When to call [`changes`](Self::changes) even without a notification.
    fn next_poll(&self) -> Option<BootTime> {
        None
    }

    /// A further descriptor that becomes readable when [`changes`](Self::changes) must be called.
    fn arp_fd(&self) -> Option<&dyn AsFd> {
        None
    }

    fn links(&mut self) -> Result<BTreeMap<Interface, Link>, Error>;

    /// Reads all interfaces, and their IPv4 and IPv6 addresses.
    fn read(&mut self) -> Result<KernelState, Error>;

    /// The gateways of the default routes, each with the index of its interface.
    fn default_gateways(&mut self) -> Vec<(u32, IpAddr)> {
        Vec::new()
    }

    /// Whether the kernel refuses IPv6 addresses on an interface.
    fn is_ipv6_disabled(&self, _link: &Link) -> bool {
        false
    }

    /// Adds an address, or changes its lifetime. The kernel removes it after `lifetime` seconds.
    fn add(&mut self, address: &InterfaceAddress, lifetime: u32) -> Result<(), Error>;

    /// Replaces an address of any prefix length without interrupting its traffic, or adds the address. See [`Addresses::replace`].
    fn replace(
        &mut self,
        address: &InterfaceAddress,
        lifetime: impl Fn() -> Option<u32>,
    ) -> Result<(), Error>;

    /// Removes an address with any prefix length. Succeeds if it does not exist.
    fn remove(&mut self, address: &InterfaceAddress) -> Result<(), Error>;

    /// Sends an Ethernet frame on the interface with this index.
    fn send(&mut self, interface: u32, frame: &[u8]) -> Result<(), PacketError>;

    /// All VIP addresses that have a lease in the kernel, including leases of the previous lvsd process.
    fn leased_addresses(&mut self) -> Result<BTreeMap<IpAddr, Lease>, lease_filter::Error>;

    /// Whether the kernel can enforce leases.
    fn enforces_leases(&self) -> bool;

    /// Makes [`enforce_lease`](Self::enforce_lease) include the further interfaces that answer ARP for the addresses of each VIP. Returns
    /// the indices of these interfaces.
    fn update_answering(
        &mut self,
        _vips: &[&[InterfaceAddress]],
        _links: &BTreeMap<Interface, Link>,
    ) -> BTreeSet<u32> {
        BTreeSet::new()
    }

    /// Does the slow part of [`enforce_lease`](Self::enforce_lease) in advance, on the interfaces with these indices and on no others.
    fn prepare_lease_filter(&mut self, _interfaces: &BTreeSet<u32>) {}

    /// Sets `tcx` of `[host]`.
    fn set_tcx(&mut self, _tcx: Option<bool>) {}

    /// Makes the kernel drop traffic for an address unless the lease is valid.
    fn enforce_lease(
        &mut self,
        link: &Link,
        address: IpAddr,
        lease: Lease,
    ) -> Result<(), lease_filter::Error>;

    /// Stops enforcing the lease on an address. The address must already be gone from all interfaces.
    fn remove_lease(&mut self, address: IpAddr);

    /// Forgets the lease filters that another program has removed, so that [`enforce_lease`](Self::enforce_lease) restores them. Returns
    /// whether there were any.
    fn lost_lease_filters(&mut self) -> bool;

    /// Removes the eBPF lease filter that an earlier process left on an interface, unless an address needs it.
    fn remove_lease_filter(&mut self, link: &Link);

    /// Tells the eBPF lease filter which VIP addresses this machine serves as a realserver, without a lease.
    fn serve(&mut self, served: Served) -> Result<(), lease_filter::Error>;

    /// Accepts packets from all hosts for a VIP address that this machine serves as a realserver, until its next lease.
    fn accept_from_all(&mut self, address: IpAddr) -> Result<(), lease_filter::Error>;
}

/// The kernel's interfaces, in the network namespace in which this value was created.
pub(crate) struct Linux {
    addresses: Addresses,
    notices: NetlinkMonitor,
    packets: PacketSocket,
    /// The eBPF lease filter. `None` if the kernel cannot enforce leases.
    lease_filter: Option<LeaseFilter>,
    arp_flux: ArpFlux,
    /// The last result of [`LeaseFilter::tcx_programs`], and its time.
    tcx_programs: Vec<Vec<u32>>,
    tcx_polled: BootTime,
}

impl Linux {
    pub(crate) fn open(lease_filter: Option<LeaseFilter>) -> anyhow::Result<Self> {
        Ok(Self {
            notices: NetlinkMonitor::open()?,
            addresses: Addresses::open()?,
            packets: PacketSocket::open()?,
            lease_filter,
            arp_flux: ArpFlux::default(),
            tcx_programs: Vec::new(),
            tcx_polled: BootTime::default(),
        })
    }

    /// Returns whether the programs or their pins have changed.
    fn poll_tcx(&mut self) -> bool {
        let programs = self.lease_filter.as_ref().map_or_default(LeaseFilter::tcx_programs);
        let is_changed = programs != self.tcx_programs;
        self.tcx_programs = programs;
        self.tcx_polled = BootTime::now();
        is_changed || self.lease_filter.as_ref().is_some_and(LeaseFilter::lacks_pin)
    }
}

impl Interfaces for Linux {
    fn changes(&mut self) -> Result<Changes, Error> {
        let mut changes = self.notices.drain()?;
        changes.filters |= self.arp_flux.receive();
        if self.tcx_polled + TCX_INTERVAL <= BootTime::now() {
            changes.filters |= self.poll_tcx();
        }
        Ok(changes)
    }

    fn next_poll(&self) -> Option<BootTime> {
        (!self.tcx_programs.is_empty()).then(|| self.tcx_polled + TCX_INTERVAL * 2)
    }

    fn arp_fd(&self) -> Option<&dyn AsFd> {
        self.arp_flux.fd()
    }

    fn links(&mut self) -> Result<BTreeMap<Interface, Link>, Error> {
        self.addresses.links()
    }

    fn read(&mut self) -> Result<KernelState, Error> {
        self.addresses.read()
    }

    fn default_gateways(&mut self) -> Vec<(u32, IpAddr)> {
        // Unlike a dump, a lookup takes the same time with a million routes.
        let hops = REMOTE.into_iter().filter_map(|to| next_hop(to, None));
        hops.filter_map(|hop| Some((hop.interface, hop.gateway?))).collect()
    }

    fn is_ipv6_disabled(&self, link: &Link) -> bool {
        // The file can name the interface by an alternative name, which `/proc` does not know.
        let Ok(name) = if_indextoname(link.index) else { return false };
        let directory = Path::new("/proc/sys/net/ipv6/conf").join(OsStr::from_bytes(name.as_bytes()));
        match fs::read(directory.join("disable_ipv6")) {
            Ok(value) => value != b"0\n",
            // The kernel has no IPv6, or the interface has an MTU below 1280.
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }

    fn add(&mut self, address: &InterfaceAddress, lifetime: u32) -> Result<(), Error> {
        self.addresses.add_for(&address.interface, address.net, lifetime)
    }

    fn replace(
        &mut self,
        address: &InterfaceAddress,
        lifetime: impl Fn() -> Option<u32>,
    ) -> Result<(), Error> {
        let ip = address.net.addr();
        self.addresses.replace(&address.interface, address.net, lifetime, |net| net.addr() == ip)
    }

    fn remove(&mut self, address: &InterfaceAddress) -> Result<(), Error> {
        self.addresses.remove_any_prefix(&address.interface, address.net)
    }

    fn send(&mut self, interface: u32, frame: &[u8]) -> Result<(), PacketError> {
        self.packets.send(interface, frame)
    }

    fn leased_addresses(&mut self) -> Result<BTreeMap<IpAddr, Lease>, lease_filter::Error> {
        self.lease_filter.as_ref().map_or_else(|| Ok(BTreeMap::new()), LeaseFilter::addresses)
    }

    fn update_answering(
        &mut self,
        vips: &[&[InterfaceAddress]],
        links: &BTreeMap<Interface, Link>,
    ) -> BTreeSet<u32> {
        let Some(filter) = &mut self.lease_filter else { return BTreeSet::new() };
        self.arp_flux.configure(vips, links);
        let answering = self.arp_flux.answering(links);
        filter.set_answering(&answering);
        answering.iter().map(|further| further.interface).collect()
    }

    fn prepare_lease_filter(&mut self, interfaces: &BTreeSet<u32>) {
        if let Some(filter) = &mut self.lease_filter {
            filter.prepare(interfaces);
        }
    }

    fn set_tcx(&mut self, tcx: Option<bool>) {
        if let Some(filter) = &mut self.lease_filter {
            filter.set_tcx(tcx);
        }
    }

    fn enforce_lease(
        &mut self,
        link: &Link,
        address: IpAddr,
        lease: Lease,
    ) -> Result<(), lease_filter::Error> {
        self.lease_filter.as_mut().map_or(Ok(()), |filter| filter.insert(link, address, lease))
    }

    fn remove_lease(&mut self, address: IpAddr) {
        if let Some(filter) = &mut self.lease_filter {
            filter.remove(address);
        }
    }

    fn enforces_leases(&self) -> bool {
        self.lease_filter.is_some()
    }

    fn lost_lease_filters(&mut self) -> bool {
        self.lease_filter.as_mut().is_some_and(LeaseFilter::forget_lost)
    }

    fn remove_lease_filter(&mut self, link: &Link) {
        if let Some(filter) = &mut self.lease_filter {
            filter.detach_unused(link.index);
        }
    }

    fn serve(&mut self, served: Served) -> Result<(), lease_filter::Error> {
        self.lease_filter.as_mut().map_or(Ok(()), |filter| filter.serve(served))
    }

    fn accept_from_all(&mut self, address: IpAddr) -> Result<(), lease_filter::Error> {
        self.lease_filter.as_mut().map_or(Ok(()), |filter| filter.accept_from_all(address))
    }
}

impl AsFd for Linux {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.notices.as_fd()
    }
}
