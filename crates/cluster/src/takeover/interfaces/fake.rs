//! Interfaces in memory, which a test shares with the code under test.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::rc::Rc;

use config::Interface;
use failover::BootTime;
use failover::packet::PacketError;
use kernel::lease_filter::{self, Lease, Leases, Served};
use kernel::rtnetlink::{Changes, Error, Link, Operation};
use kernel::{InterfaceAddress, KernelState};
use nix::sys::eventfd::EventFd;

use super::Interfaces;

/// A lease that ends at this time.
pub(crate) fn lease(end: BootTime) -> Lease {
    let lease = Leases::unenforced().iter().next().unwrap();
    lease.set_end(end);
    lease
}

/// Clones share the machine.
#[derive(Clone)]
pub(crate) struct Fake {
    state: Rc<RefCell<State>>,
    notices: Rc<EventFd>,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) links: BTreeMap<Interface, Link>,
    pub(crate) addresses: BTreeSet<InterfaceAddress>,
    /// See [`KernelState::secondary`].
    pub(crate) secondary: BTreeSet<InterfaceAddress>,
    /// The latest lifetime of each address that was added, in seconds.
    pub(crate) lifetimes: BTreeMap<IpAddr, u32>,
    /// What [`Interfaces::changes`] returns next.
    pub(crate) changes: Changes,
    /// The operations that fail.
    pub(crate) failing: BTreeSet<Call>,
    /// This lease expires while the next replacement removes the former entry.
    pub(crate) expires_in_replacement: Option<Lease>,
    /// The number of attempts to add or remove an address.
    pub(crate) writes: usize,
    pub(crate) sent: Vec<Vec<u8>>,
    /// The addresses for which the kernel drops traffic without a valid lease.
    pub(crate) leased: BTreeMap<IpAddr, Lease>,
    /// The arguments of [`Interfaces::accept_from_all`].
    pub(crate) unrestricted: Vec<IpAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Call {
    Links,
    Add,
    Remove,
    EnforceLease,
}

/// A machine with `eth0` and no addresses. No real interface has this index.
impl Default for Fake {
    fn default() -> Self {
        let link = kernel::fake::ethernet(1 << 30, [2, 0, 0, 0, 0, 1]);
        let state = State { links: [(Interface::new("eth0").unwrap(), link)].into(), ..State::default() };
        Self { state: Rc::new(RefCell::new(state)), notices: Rc::new(EventFd::new().unwrap()) }
    }
}

impl Fake {
    pub(crate) fn state(&self) -> RefMut<'_, State> {
        self.state.borrow_mut()
    }

    /// Adds an address as another program would.
    pub(crate) fn add_address(&self, address: &InterfaceAddress) {
        self.state().addresses.insert(address.clone());
        self.state().changes.addresses = true;
    }

    /// Removes an address as another program would.
    pub(crate) fn remove_address(&self, address: &InterfaceAddress) {
        assert!(self.state().addresses.remove(address), "{address} does not exist");
        self.state().changes.addresses = true;
    }

    pub(crate) fn has(&self, address: &InterfaceAddress) -> bool {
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
