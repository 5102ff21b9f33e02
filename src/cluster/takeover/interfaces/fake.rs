//! Interfaces in memory, which a test shares with the code under test.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::rc::Rc;

use failover::BootTime;
use failover::packet::PacketError;
use nix::sys::eventfd::EventFd;

use super::Interfaces;
use crate::config::Interface;
use crate::kernel::lease_filter::{self, Lease, Leases, Served};
use crate::kernel::rtnetlink::{Changes, Error, Link, Operation};
use crate::kernel::{InterfaceAddress, KernelState};

/// A lease that ends at this time.
pub(in crate::cluster) fn lease(end: BootTime) -> Lease {
    let lease = Leases::unenforced().iter().next().unwrap();
    lease.set_end(end);
    lease
}

/// Clones share the machine.
#[derive(Clone)]
pub(in crate::cluster) struct Fake {
    state: Rc<RefCell<State>>,
    notices: Rc<EventFd>,
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct State {
    pub(in crate::cluster) links: BTreeMap<Interface, Link>,
    pub(in crate::cluster) addresses: BTreeSet<InterfaceAddress>,
    /// See [`KernelState::secondary`].
    pub(in crate::cluster) secondary: BTreeSet<InterfaceAddress>,
    /// The latest lifetime of each address that was added, in seconds.
    pub(in crate::cluster) lifetimes: BTreeMap<IpAddr, u32>,
    /// What [`Interfaces::changes`] returns next.
    pub(in crate::cluster) changes: Changes,
    /// The operations that fail.
    pub(in crate::cluster) failing: BTreeSet<Call>,
    /// This lease expires while the next replacement removes the former entry.
    pub(in crate::cluster) expires_in_replacement: Option<Lease>,
    /// The number of attempts to add or remove an address.
    pub(in crate::cluster) writes: usize,
    pub(in crate::cluster) sent: Vec<Vec<u8>>,
    /// The addresses for which the kernel drops traffic without a valid lease.
    pub(in crate::cluster) leased: BTreeMap<IpAddr, Lease>,
    /// The arguments of [`Interfaces::accept_from_all`].
    pub(in crate::cluster) unrestricted: Vec<IpAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cluster) enum Call {
    Links,
    Add,
    Remove,
    EnforceLease,
}

/// A machine with `eth0` and no addresses. No real interface has this index.
impl Default for Fake {
    fn default() -> Self {
        let link = Link {
            index: 1 << 30,
            mac: Some([2, 0, 0, 0, 0, 1]),
            up: true,
            carrier: true,
            loopback: false,
            mtu: 1500,
            macvlan_parent: None,
        };
        let state = State { links: [(Interface::new("eth0").unwrap(), link)].into(), ..State::default() };
        Self { state: Rc::new(RefCell::new(state)), notices: Rc::new(EventFd::new().unwrap()) }
    }
}

impl Fake {
    pub(in crate::cluster) fn state(&self) -> RefMut<'_, State> {
        self.state.borrow_mut()
    }

    /// Adds an address as another program would.
    pub(in crate::cluster) fn add_address(&self, address: &InterfaceAddress) {
        self.state().addresses.insert(address.clone());
        self.state().changes.addresses = true;
    }

    /// Removes an address as another program would.
    pub(in crate::cluster) fn remove_address(&self, address: &InterfaceAddress) {
        assert!(self.state().addresses.remove(address), "{address} does not exist");
        self.state().changes.addresses = true;
    }

    pub(in crate::cluster) fn has(&self, address: &InterfaceAddress) -> bool {
        self.state().addresses.contains(address)
    }

    fn check(&self, call: Call, operation: Operation) -> Result<(), Error> {
        let fails = self.state().failing.contains(&call);
        let cause = io::Error::other("refused");
        if fails { Err(Error::Failed { operation, source: cause }) } else { Ok(()) }
    }
}

impl Interfaces for Fake {
    fn changes(&mut self) -> Result<Changes, Error> {
        Ok(std::mem::take(&mut self.state().changes))
    }

    fn links(&mut self) -> Result<BTreeMap<Interface, Link>, Error> {
        self.check(Call::Links, Operation::ListLinks)?;
        Ok(self.state().links.clone())
    }

    fn read(&mut self) -> Result<KernelState, Error> {
        let state = self.state();
        let addresses = state.addresses.clone();
        let secondary = state.secondary.clone();
        Ok(KernelState { addresses, secondary, ..KernelState::default() })
    }

    fn add(&mut self, address: &InterfaceAddress, lifetime: u32) -> Result<(), Error> {
        self.state().writes += 1;
        assert!(self.state().leased.contains_key(&address.net.addr()), "{address} is added without a lease");
        self.check(Call::Add, Operation::Add(address.net, address.interface.clone()))?;
        self.state().lifetimes.insert(address.net.addr(), lifetime);
        self.add_address(address);
        Ok(())
    }

    fn replace(
        &mut self,
        address: &InterfaceAddress,
        lifetime: impl Fn() -> Option<u32>,
    ) -> Result<(), Error> {
        let expiring = self.state().expires_in_replacement.take();
        if let Some(lease) = expiring {
            self.remove(address)?;
            lease.set_end(BootTime::default());
        }
        let operation = Operation::Add(address.net, address.interface.clone());
        let seconds = lifetime().ok_or(Error::LeaseExpired { operation })?;
        self.add(address, seconds)?;
        self.state().secondary.clear();
        self.state().addresses.retain(|other| other == address || !other.is_same_address(address));
        Ok(())
    }

    fn remove(&mut self, address: &InterfaceAddress) -> Result<(), Error> {
        self.state().writes += 1;
        self.check(Call::Remove, Operation::Remove(address.net, address.interface.clone()))?;
        let mut state = self.state();
        let before = state.addresses.len();
        state.addresses.retain(|other| !other.is_same_address(address));
        // The next one becomes the first of the network.
        state.secondary.clear();
        state.changes.addresses |= state.addresses.len() != before;
        Ok(())
    }

    fn send(&mut self, _: u32, frame: &[u8]) -> Result<(), PacketError> {
        self.state().sent.push(frame.to_vec());
        Ok(())
    }

    fn leased_addresses(&mut self) -> Result<BTreeMap<IpAddr, Lease>, lease_filter::Error> {
        Ok(self.state().leased.clone())
    }

    fn enforce_lease(&mut self, _: &Link, address: IpAddr, lease: Lease) -> Result<(), lease_filter::Error> {
        self.state().leased.insert(address, lease);
        Ok(())
    }

    fn remove_lease(&mut self, address: IpAddr) {
        let is_present = self.state().addresses.iter().any(|it| it.net.addr() == address);
        assert!(!is_present, "{address} is on an interface without a lease");
        self.state().leased.remove(&address);
    }

    fn enforces_leases(&self) -> bool {
        !self.state().failing.contains(&Call::EnforceLease)
    }

    fn lost_lease_filters(&mut self) -> bool {
        false
    }

    fn remove_lease_filter(&mut self, _: &Link) {}

    fn serve(&mut self, _: Served) -> Result<(), lease_filter::Error> {
        Ok(())
    }

    fn accept_from_all(&mut self, address: IpAddr) -> Result<(), lease_filter::Error> {
        self.state().unrestricted.push(address);
        Ok(())
    }
}

impl AsFd for Fake {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.notices.as_fd()
    }
}
