//! [`Kernel`] on Linux.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::{Interface, VipRoute};
use failover::packet::{PacketError, PacketSocket};
use ipvs::{Connection, Op, ServiceId, Timeouts};
use support::pacer::Pacer;

use super::address::{Addresses, FOREVER};
use super::expiry;
use super::host::Host;
use super::local_routes::LocalRoutes;
use super::neighbour::sockets::{Listeners, frames};
use super::neighbour::watch::{AddressClaim, Transmit};
use super::rtnetlink::{self, NetlinkMonitor, Route};
use super::state::{InterfaceAddress, KernelChange, KernelState, advertised};
use super::sysctl::{Sysctl, Sysctls, Value};
use super::table_cache::TableCache;
use super::table_poll::TablePoll;
use super::vip_routes::{self, Addition, RouteLookup, RoutingEntry};
use super::wakeups::Wakeups;
use super::watched_file::WatchedFile;
use super::{Applied, Counters, Failure, Kernel, KernelError, ServiceLoad};

/// The pause between two reports of changed routes. Routes can change all the time, and looking up those to realservers may take at most
/// 1/20 of the time.
const ROUTES_PACER: Pacer = Pacer::new(20).at_least(Duration::from_secs(1));

/// After this number of seconds without a renewal, the kernel removes an advertised address, and its route is withdrawn.
pub const ADVERTISED_LIFETIME: u32 = 30;

/// The real kernel, as seen from the network namespace in which its sockets were opened.
pub struct Linux {
    /// Has the reason instead if IPVS is unavailable. The IPVS table then counts as empty.
    table: Result<TableCache, KernelError>,
    addresses: Addresses,
    local_routes: LocalRoutes,
    notices: NetlinkMonitor,
    sysctls: Sysctls,
    packets: PacketSocket,
    listeners: Listeners,
    /// The VIP addresses for which claims of other hosts are passed to the director.
    vips: BTreeSet<IpAddr>,
    wakeups: Wakeups,
    observed_sysctls: BTreeSet<Sysctl>,
    /// The `/proc/sys` files of the observed sysctls, with their content from just before the values were last read.
    sysctl_files: Option<Vec<WatchedFile>>,
    /// Whether routes have changed since a route change was last reported to the director.
    routes_changed: bool,
    /// Whether the cached list of lvsd's local routes may be outdated.
    local_routes_changed: bool,
    state: Arc<KernelState>,
    next_routes: Instant,
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Ipvs(#[from] ipvs::Error),
    #[error(transparent)]
    Address(#[from] rtnetlink::Error),
    #[error(transparent)]
    Packet(#[from] PacketError),
    #[error("create an epoll instance")]
    Wakeups(#[from] nix::Error),
}

impl Linux {
    pub fn open() -> Result<Self, OpenError> {
        let table = match TableCache::open() {
            Err(error) if error.is_unavailable() => Err(KernelError::new(error)),
            table => Ok(table?),
        };
        let notices = NetlinkMonitor::open()?;
        let wakeups = Wakeups::new()?;
        wakeups.add(&notices);
        Ok(Self {
            table,
            notices,
            addresses: Addresses::open()?,
            local_routes: LocalRoutes::open()?,
            sysctls: Sysctls::default(),
            packets: PacketSocket::open()?,
            listeners: Listeners::default(),
            vips: BTreeSet::new(),
            wakeups,
            observed_sysctls: BTreeSet::new(),
            sysctl_files: None,
            routes_changed: false,
            // `state` has no local routes yet, so the first observation must read them.
            local_routes_changed: true,
            state: Arc::default(),
            next_routes: Instant::now(),
        })
    }

    fn ipvs(&mut self) -> Result<&mut Connection, KernelError> {
        self.table.as_mut().map(|table| &mut table.ipvs).map_err(|error| error.clone())
    }

    /// Updates the IPVS table in the state with `read`, unless IPVS is unavailable.
    fn read_table(
        &mut self,
        read: impl FnOnce(&mut TableCache, &mut Arc<KernelState>) -> Result<(), KernelError>,
    ) -> Result<(), KernelError> {
        match &mut self.table {
            Ok(table) => read(table, &mut self.state),
            Err(_) => Ok(()),
        }
    }

    /// Drains the rtnetlink notifications, and reads the addresses, links and local routes again if they have changed.
    fn process_notices(&mut self) -> Result<(), KernelError> {
        let changes = self.notices.drain().map_err(KernelError::new)?;
        if changes.addresses || changes.links {
            self.read_addresses()?;
        }
        self.routes_changed |= changes.routes;
        self.local_routes_changed |= changes.local_routes;
        self.read_local_routes()
    }

    /// Reads the local routes if they may have changed.
    fn read_local_routes(&mut self) -> Result<(), KernelError> {
        if self.local_routes_changed {
            let routes = self.local_routes.list().map_err(KernelError::new)?;
            self.local_routes_changed = false;
            if routes != self.state.local_routes {
                Arc::make_mut(&mut self.state).local_routes = routes;
            }
        }
        Ok(())
    }

    fn read_addresses(&mut self) -> Result<(), KernelError> {
        let KernelState { links, addresses, secondary, .. } =
            self.addresses.read().map_err(KernelError::new)?;
        let cached = &*self.state;
        if links != cached.links || addresses != cached.addresses || secondary != cached.secondary {
            let state = Arc::make_mut(&mut self.state);
            state.links = links;
            state.addresses = addresses;
            state.secondary = secondary;
        }
        Ok(())
    }

    fn read_sysctls(&mut self) -> Result<(), KernelError> {
        self.sysctl_files = None;
        let mut values = BTreeMap::new();
        let has_timeouts = self.observed_sysctls.iter().any(Sysctl::is_timeout);
        let mut timeouts = if has_timeouts {
            self.ipvs()?.timeouts().map_err(KernelError::new)?
        } else {
            Timeouts::default()
        };
        for sysctl in &self.observed_sysctls {
            let value = match sysctl.field_of(&mut timeouts) {
                Some(seconds) => Some((*seconds).into()),
                None => self.sysctls.read(sysctl).map_err(KernelError::new)?,
            };
            if value == Some(false.into()) {
                values.extend(self.sysctls.lost_by(sysctl));
            }
            if let Some(value) = value {
                values.insert(sysctl.clone(), value);
            }
        }
        if values != self.state.sysctls {
            Arc::make_mut(&mut self.state).sysctls = values;
        }
        Ok(())
    }

    fn write_sysctl(&mut self, sysctl: &Sysctl, value: &Value) -> Result<(), KernelError> {
        // The other timeouts are 0, which the kernel leaves unchanged.
        let mut timeouts = Timeouts::default();
        let Some(seconds) = sysctl.field_of(&mut timeouts) else {
            return self.sysctls.write(sysctl, value).map(drop).map_err(KernelError::new);
        };
        *seconds = value.to_string().parse().map_err(KernelError::new)?;
        self.ipvs()?.set_timeouts(timeouts).map_err(KernelError::new)
    }

    fn replace_address(&mut self, old: &InterfaceAddress, new: &InterfaceAddress) -> Result<(), KernelError> {
        let is_former = |net| old.interface == new.interface && net == old.net;
        self.addresses
            .replace(&new.interface, new.net, || Some(FOREVER), is_former)
            .map_err(KernelError::new)?;
        if old.interface != new.interface {
            self.addresses.remove(&old.interface, old.net).map_err(KernelError::new)?;
        }
        Ok(())
    }

    /// Adds refusals to `failures`. An error means that the state of the IPVS table is unknown.
    fn make_change(&mut self, change: &KernelChange, failures: &mut Vec<Failure>) -> Result<(), KernelError> {
        let result = match change {
            KernelChange::Table(ops) => return self.change_table(ops, failures),
            KernelChange::Sysctl(sysctl, value) => self.write_sysctl(sysctl, value),
            KernelChange::AddAddress(address) => {
                self.addresses.add(&address.interface, address.net).map_err(KernelError::new)
            }
            KernelChange::RemoveAddress(address) => {
                self.addresses.remove(&address.interface, address.net).map_err(KernelError::new)
            }
            KernelChange::ReplaceAddress { old, new } => self.replace_address(old, new),
            KernelChange::AddLocalRoute(to) => {
                self.local_routes_changed = true;
                self.local_routes.add(*to).map_err(KernelError::new)
            }
            KernelChange::RemoveLocalRoute(to) => {
                self.local_routes_changed = true;
                self.local_routes.remove(*to).map_err(KernelError::new)
            }
            KernelChange::RemoveInterface(interface) => {
                self.addresses.remove_link(interface).map_err(KernelError::new)
            }
            KernelChange::Advertise(address) => self.advertise(*address).map_err(KernelError::new),
            KernelChange::Withdraw(address) => self.withdraw(*address).map_err(KernelError::new),
        };
        if let Err(error) = result {
            failures.push(Failure::Refused(error));
        }
        Ok(())
    }

    /// Adds an address to the interface that a routing daemon observes, or extends its lifetime.
    fn advertise(&mut self, address: IpAddr) -> Result<(), rtnetlink::Error> {
        let InterfaceAddress { interface, net } = advertised(address);
        if self.state.links.get(&interface).is_none_or(|link| !link.up) {
            self.addresses.add_dummy(&interface)?;
        }
        self.addresses.add_for(&interface, net, ADVERTISED_LIFETIME)
    }

    fn withdraw(&mut self, address: IpAddr) -> Result<(), rtnetlink::Error> {
        let InterfaceAddress { interface, net } = advertised(address);
        self.addresses.remove(&interface, net)
    }

    fn change_table(&mut self, ops: &[Op], failures: &mut Vec<Failure>) -> Result<(), KernelError> {
        let table = self.table.as_mut().map_err(|error| error.clone())?;
        table.change(&mut self.state, ops, |failure| {
            let kind = if failure.refusal.is_race() { Failure::Raced } else { Failure::Refused };
            failures.push(kind(KernelError::new(failure)));
        })
    }
}

impl Kernel for Linux {
    fn require_ipvs(&mut self) -> Result<(), KernelError> {
        // The operator may have loaded the module since the last attempt.
        if self.table.is_err() {
            self.table = TableCache::open().map_err(KernelError::new);
        }
        self.ipvs().map(drop)
    }

    fn observe(&mut self, sysctls: &BTreeSet<Sysctl>) -> Result<Arc<KernelState>, KernelError> {
        self.read_table(TableCache::read)?;
        self.observe_host(sysctls)
    }

    fn observe_host(&mut self, sysctls: &BTreeSet<Sysctl>) -> Result<Arc<KernelState>, KernelError> {
        self.observed_sysctls.clone_from(sysctls);
        self.process_notices()?;
        self.read_addresses()?;
        self.read_sysctls()?;
        self.read_table(TableCache::read_if_invalid)?;
        Ok(Arc::clone(&self.state))
    }

    fn refresh(&mut self, services: &[ServiceId]) -> Result<Arc<KernelState>, KernelError> {
        self.read_table(|table, state| table.read_services(state, services.iter().copied()))?;
        Ok(Arc::clone(&self.state))
    }

    fn apply(&mut self, changes: &[KernelChange]) -> Applied {
        let mut failures = Vec::new();
        let mut read = Ok(());
        for change in changes {
            read = self.make_change(change, &mut failures);
            if !failures.is_empty() || read.is_err() {
                break;
            }
        }
        let read = read
            .and_then(|()| self.read_addresses())
            .and_then(|()| self.read_local_routes())
            .and_then(|()| self.read_sysctls());
        Applied { actual: read.map(|()| Arc::clone(&self.state)), failures }
    }

    fn expire_connections(&mut self) -> Result<(), KernelError> {
        let trigger =
            expiry::trigger(&self.state).ok_or_else(|| KernelError::other("no firewall mark is free"))?;
        let before = self.sysctls.write(&Sysctl::ExpireNodestConn, &true.into()).map_err(KernelError::new)?;
        let mut failures = Vec::new();
        let changed = self.change_table(&trigger, &mut failures);
        self.write_sysctl(&Sysctl::ExpireNodestConn, &before)?;
        match failures.into_iter().next() {
            Some(Failure::Raced(error) | Failure::Refused(error)) => Err(error),
            None => changed,
        }
    }

    fn flush_time(&mut self, deleted: u32) -> Result<Duration, KernelError> {
        // The flush visits the connections of all services.
        self.read_table(TableCache::read)?;
        let buckets = self.ipvs()?.info().map_err(KernelError::new)?.connection_table_size;
        Ok(expiry::duration(&self.state, buckets, deleted))
    }

    fn has_connection_table(&self) -> bool {
        self.table.is_ok()
    }

    fn begin_poll(&mut self) -> Option<TablePoll> {
        self.table.as_mut().ok()?.begin_poll(&self.state, &self.wakeups)
    }

    fn has_raced(&mut self, poll: &TablePoll) -> bool {
        self.table.as_mut().is_ok_and(|table| table.has_raced(poll))
    }

    fn has_changed(&mut self, poll: Option<TablePoll>) -> Result<bool, KernelError> {
        let before = Arc::clone(&self.state);
        if let Some(poll) = poll {
            self.read_table(|table, state| table.end_poll(state, poll))?;
        }
        self.process_notices()?;
        if self.routes_changed && Instant::now() >= self.next_routes {
            self.routes_changed = false;
            Arc::make_mut(&mut self.state).routes += 1;
        }

        let are_sysctls_unchanged =
            self.sysctl_files.as_ref().is_some_and(|files| files.iter().all(WatchedFile::is_unchanged));
        if !are_sysctls_unchanged {
            // An IPVS timeout has no file to watch, so it is read at each poll.
            let files = self.observed_sysctls.iter().map(|sysctl| self.sysctls.watch(sysctl)).collect();
            self.read_sysctls()?;
            self.sysctl_files = files;
        }

        let has_changed = before != self.state;
        if !has_changed {
            // Reading the IPVS table has cloned the `KernelState`. Drop the equal clone, so that one copy is shared with the director.
            self.state = before;
        }
        let may_hide_drift = self.table.as_mut().is_ok_and(TableCache::take_hidden_drift);
        Ok(may_hide_drift || has_changed)
    }

    fn wakeups(&self) -> Option<Wakeups> {
        let polls_table = self.table.as_ref().is_ok_and(|table| !table.has_kprobes());
        // Reports of route changes are rate-limited, so a pending report needs polling.
        (!polls_table && !self.routes_changed).then(|| self.wakeups.clone())
    }

    fn host(&self, interfaces: &BTreeSet<&Interface>) -> Host {
        Host::read(interfaces, self.state.connections.values().any(|count| *count > 0))
    }

    fn routes(&mut self, to: &[IpAddr]) -> Result<Vec<Route<Interface>>, KernelError> {
        let start = Instant::now();
        let routes = self.addresses.routes(to).map_err(KernelError::new)?;
        self.next_routes = Instant::now() + ROUTES_PACER.pause_after(start.elapsed());
        Ok(routes)
    }

    fn routing_entries(&mut self) -> io::Result<BTreeSet<RoutingEntry>> {
        vip_routes::list(&self.state)
    }

    fn add_routing_entry(&mut self, entry: &RoutingEntry) -> io::Result<Addition> {
        vip_routes::add(entry, &self.state)
    }

    fn remove_routing_entry(&mut self, entry: &RoutingEntry) -> io::Result<()> {
        vip_routes::remove(entry, &self.state)
    }

    fn select_route(&mut self, lookup: RouteLookup) -> Option<VipRoute> {
        vip_routes::select(lookup, &self.state)
    }

    fn has_rule_for(&mut self, route: &VipRoute) -> io::Result<bool> {
        vip_routes::has_rule_for(route)
    }

    fn listen(&mut self, vips: &BTreeSet<InterfaceAddress>) {
        self.vips = vips.iter().map(|vip| vip.net.addr()).collect();
        self.listeners.listen(&self.state.links, &vips.iter().map(|vip| vip.interface.clone()).collect());
        self.listeners.sockets().for_each(|socket| self.wakeups.add(socket));
    }

    fn claims(&mut self) -> Vec<AddressClaim> {
        self.listeners.claims(&self.state.links).filter(|claim| self.vips.contains(&claim.address)).collect()
    }

    fn transmit(&mut self, what: &(InterfaceAddress, Transmit)) -> Result<(), KernelError> {
        let (interface, frames) = frames(what, &self.state.links, &self.state.addresses).unwrap_or_default();
        frames.iter().try_for_each(|frame| self.packets.send(interface, frame)).map_err(KernelError::new)
    }

    fn counters(&self) -> Arc<Counters> {
        self.table.as_ref().map_or_default(|table| Arc::clone(&table.counters))
    }

    fn counters_age(&self) -> Duration {
        self.table.as_ref().map_or_default(|table| table.counters_at.elapsed())
    }

    fn load(&mut self, service: ServiceId) -> Result<ServiceLoad, KernelError> {
        let listing = self.ipvs()?.list_service(service).map_err(KernelError::new)?;
        Ok(ServiceLoad(listing.map_or_default(|service| service.destinations)))
    }

    fn timeouts(&mut self) -> Option<Timeouts> {
        self.ipvs().ok()?.timeouts().ok()
    }
}
