//! [`Kernel`] on Linux.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use failover::packet::{PacketError, PacketSocket};
use ipvs::{Connection, Endpoint, Op, ServiceId, Timeouts};

use super::address::Addresses;
use super::connection_sample::{self, ConnectionSample};
use super::expiry::{self, Clients};
use super::host::Host;
use super::ipvs_changes::{ChangeDetector, Version};
use super::local_routes::LocalRoutes;
use super::neighbour::sockets::{Listeners, frames};
use super::neighbour::watch::{Claim, Transmit};
use super::rtnetlink::{self, NetlinkMonitor, Route};
use super::state::{InterfaceAddress, KernelChange, KernelState, advertised};
use super::sysctl::{Sysctl, Sysctls, Value};
use super::wakeups::Wakeups;
use super::watched_file::WatchedFile;
use super::{
    Applied, Counters, DestinationLoad, Destinations, Failure, Kernel, KernelError, ServiceCounters,
};
use crate::config::Interface;

/// An audit reads the whole IPVS table although no change was detected. Audits take at most 1/200 of the time.
const AUDIT_DIVISOR: u32 = 200;
/// Routes can change all the time. Looking up those to realservers takes at most 1/20 of the time.
const ROUTES_DIVISOR: u32 = 20;
/// The minimum time between two audits (full reads) of the IPVS table, and between two reports of changed routes.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Without traffic, the interval between audits (full reads) of the IPVS table grows by this factor, up to `MAX_IDLE_PAUSE`.
const IDLE_AUDIT_FACTOR: u32 = 30;
const MAX_IDLE_PAUSE: Duration = Duration::from_secs(300);
/// The file with the total packet counts and rates of IPVS. Unlike in `ip_vs_stats`, a packet counts at once.
const TRAFFIC: &str = "/proc/thread-self/net/ip_vs_stats_percpu";
/// The maximum number of consecutive dumps of an IPVS table that other programs keep changing. [`Kernel::has_changed`] retries later.
const MAX_LISTINGS: usize = 5;
/// The maximum number of changed IPVS services to read individually. Beyond that, reading the whole table is faster.
const MAX_SINGLE_READS: usize = 16;

/// After this number of seconds without a renewal, the kernel removes an advertised address, and its route is withdrawn.
pub const ADVERTISED_LIFETIME: u32 = 30;

/// The real kernel, as seen from the network namespace in which its sockets were opened.
pub struct Linux {
    ipvs: Connection,
    /// The detector of IPVS changes. Opening it is slow, so that is left to the first [`Kernel::has_changed`].
    ipvs_changes: Option<ChangeDetector>,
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
    counters: Arc<Counters>,
    /// When the whole IPVS table was last read, or found to be idle.
    counters_at: Instant,
    /// The version of the cached IPVS table. `None` if the cache may be outdated.
    table_version: Option<Version>,
    next_audit: Instant,
    audit_interval: Duration,
    /// Until when the next audit (full read) of an idle IPVS table can be postponed.
    audit_deadline: Instant,
    /// The IPVS traffic statistics in `/proc` from before the counters were last read, kept to detect new traffic.
    traffic: Option<WatchedFile>,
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
        let now = Instant::now();
        let (ipvs, notices, wakeups) = (Connection::open()?, NetlinkMonitor::open()?, Wakeups::new()?);
        wakeups.add(&notices);
        Ok(Self {
            ipvs,
            ipvs_changes: None,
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
            local_routes_changed: true,
            state: Arc::default(),
            counters: Arc::default(),
            counters_at: now,
            table_version: None,
            next_audit: now,
            audit_interval: MIN_INTERVAL,
            audit_deadline: now,
            traffic: None,
            next_routes: now,
        })
    }

    /// Reads the IPVS table if it may have changed.
    fn read_table(&mut self) -> Result<(), KernelError> {
        let mut version = self.current_version()?;
        if version.is_some() && self.table_version == version && !self.needs_audit() {
            return Ok(());
        }
        self.table_version = None;
        self.traffic = WatchedFile::open(TRAFFIC);
        let start = Instant::now();
        let mut listing = self.ipvs.list().map_err(KernelError::new)?;
        for _ in 1..MAX_LISTINGS {
            let latest = self.current_version()?;
            if latest == version {
                break;
            }
            version = latest;
            listing = self.ipvs.list().map_err(KernelError::new)?;
        }
        tracing::debug!(services = listing.services.len(), elapsed = ?start.elapsed(), "read the whole table");
        Arc::make_mut(&mut self.state).set_listing(&listing);
        let counters = listing
            .services
            .iter()
            .map(|it| (it.id, ServiceCounters::new(start, it, self.counters.get(&it.id))))
            .collect();
        // Keep the `Arc` if the counters are unchanged, so that the director can recognise them by pointer equality.
        if *self.counters != counters {
            self.counters = Arc::new(counters);
        }
        self.table_version = version;
        self.counters_at = start;
        self.audit_interval = pause(start, AUDIT_DIVISOR);
        self.audit_deadline = start + MAX_IDLE_PAUSE.min(self.audit_interval * IDLE_AUDIT_FACTOR);
        self.next_audit = Instant::now() + self.audit_interval;
        Ok(())
    }

    /// Whether to read the IPVS table although no change was detected. Postpones that while the counters stay the same.
    fn needs_audit(&mut self) -> bool {
        let now = Instant::now();
        if now >= self.next_audit && now < self.audit_deadline && self.is_idle() {
            self.counters_at = now;
            self.next_audit = self.audit_deadline.min(now + self.audit_interval);
        }
        now >= self.next_audit
    }

    /// Whether the IPVS counters cannot have changed. Absence of traffic is not enough: connections expire without a packet, and a
    /// synchronisation daemon adds connections without one.
    fn is_idle(&mut self) -> bool {
        self.has_kprobes()
            && self.state.connections.is_empty()
            && self.traffic.as_ref().is_some_and(WatchedFile::is_unchanged)
            && self.ipvs.daemons().is_ok_and(|daemons| daemons.is_empty())
    }

    const fn has_kprobes(&self) -> bool {
        matches!(self.ipvs_changes, Some(ChangeDetector::CountCalls { .. }))
    }

    /// The current version of the IPVS table. `None` if it is not known.
    fn current_version(&mut self) -> Result<Option<Version>, KernelError> {
        let version = self.ipvs_changes.as_mut().map(ChangeDetector::version).transpose();
        version.map_err(KernelError::during("look for changes of the IPVS table"))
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
        let known = &*self.state;
        if links != known.links || addresses != known.addresses || secondary != known.secondary {
            let state = Arc::make_mut(&mut self.state);
            (state.links, state.addresses, state.secondary) = (links, addresses, secondary);
        }
        Ok(())
    }

    fn read_sysctls(&mut self) -> Result<(), KernelError> {
        self.sysctl_files = None;
        let mut values = BTreeMap::new();
        let has_timeouts = self.observed_sysctls.iter().any(Sysctl::is_timeout);
        let timeouts = has_timeouts.then(|| self.ipvs.timeouts()).transpose().map_err(KernelError::new)?;
        for sysctl in &self.observed_sysctls {
            let value = match sysctl.field_of(&mut timeouts.unwrap_or_default()) {
                Some(seconds) => Some((*seconds).into()),
                None => self.sysctls.read(sysctl).map_err(KernelError::new)?,
            };
            if value == Some(false.into()) {
                values.extend(self.sysctls.lost_by(sysctl));
            }
            values.extend(value.map(|value| (sysctl.clone(), value)));
        }
        if values != self.state.sysctls {
            Arc::make_mut(&mut self.state).sysctls = values;
        }
        Ok(())
    }

    fn write_sysctl(&mut self, sysctl: &Sysctl, value: &Value) -> Result<(), KernelError> {
        let mut timeouts = Timeouts::default();
        let Some(seconds) = sysctl.field_of(&mut timeouts) else {
            return self.sysctls.write(sysctl, value).map(drop).map_err(KernelError::new);
        };
        *seconds = value.to_string().parse().map_err(KernelError::new)?;
        self.ipvs.set_timeouts(timeouts).map_err(KernelError::new)
    }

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
        failures.extend(result.err().map(Failure::Refused));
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
        let before = self.table_version.take();
        let writes = self.ipvs.writes();
        let start = Instant::now();
        let refused = self.ipvs.apply(ops).map_err(KernelError::new)?;
        tracing::debug!(ops = ops.len(), elapsed = ?start.elapsed(), "changed the table");
        let writes = self.ipvs.writes() - writes;
        failures.extend(refused.iter().map(|failure| {
            let what = KernelError::new(failure.clone());
            if failure.refusal.is_race() { Failure::Raced(what) } else { Failure::Refused(what) }
        }));

        let changes = before.zip(self.ipvs_changes.as_ref());
        let expected = changes.and_then(|(version, changes)| changes.version_after(version, writes));
        let affected: BTreeSet<ServiceId> = ops.iter().map(Op::service).collect();
        if expected.is_some() && expected == self.current_version()? && affected.len() <= MAX_SINGLE_READS {
            self.read_services(affected)?;
            self.table_version = expected;
        }
        self.read_table()
    }

    fn read_services(&mut self, services: impl IntoIterator<Item = ServiceId>) -> Result<(), KernelError> {
        for id in services {
            let observed = self.ipvs.list_service(id).map_err(KernelError::new)?;
            Arc::make_mut(&mut self.state).set_service(id, observed.as_ref());
            let counters = Arc::make_mut(&mut self.counters);
            let before = counters.remove(&id);
            counters.extend(
                observed.as_ref().map(|it| (id, ServiceCounters::new(Instant::now(), it, before.as_ref()))),
            );
        }
        Ok(())
    }
}

impl Kernel for Linux {
    fn observe(&mut self, sysctls: &BTreeSet<Sysctl>) -> Result<Arc<KernelState>, KernelError> {
        self.observed_sysctls.clone_from(sysctls);
        self.process_notices()?;
        self.read_addresses()?;
        self.read_sysctls()?;
        self.read_table()?;
        Ok(Arc::clone(&self.state))
    }

    fn refresh(&mut self, services: &[ServiceId]) -> Result<Arc<KernelState>, KernelError> {
        self.read_services(services.iter().copied())?;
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

    fn expire_connections(&mut self, destinations: &Destinations) -> Result<(), KernelError> {
        let trigger =
            expiry::trigger(&self.state).ok_or_else(|| KernelError::other("no firewall mark is free"))?;
        let buckets = self.ipvs.info().map_err(KernelError::new)?.connection_table_size;
        let clients = Clients::of(destinations);
        let before = self.sysctls.write(&Sysctl::ExpireNodestConn, &true.into()).map_err(KernelError::new)?;
        let mut failures = Vec::new();
        let changed = self.change_table(&trigger, &mut failures);
        thread::sleep(expiry::duration(&self.state, buckets));
        self.write_sysctl(&Sysctl::ExpireNodestConn, &before)?;
        if changed.is_ok() && failures.is_empty() {
            clients.reset(&self.state);
        }
        failures.into_iter().next().map_or(changed, |(Failure::Raced(it) | Failure::Refused(it))| Err(it))
    }

    fn has_changed(&mut self) -> Result<bool, KernelError> {
        let before = Arc::clone(&self.state);
        self.process_notices()?;
        if self.routes_changed && Instant::now() >= self.next_routes {
            self.routes_changed = false;
            Arc::make_mut(&mut self.state).routes += 1;
        }
        if !self.sysctl_files.as_ref().is_some_and(|files| files.iter().all(WatchedFile::is_unchanged)) {
            // An IPVS timeout has no file to watch, so it is read at each poll.
            let files = self.observed_sysctls.iter().map(|sysctl| self.sysctls.watch(sysctl)).collect();
            self.read_sysctls()?;
            self.sysctl_files = files;
        }
        self.ipvs_changes.get_or_insert_with(|| ChangeDetector::open(&self.wakeups));
        self.read_table()?;
        let has_changed = before != self.state;
        if !has_changed {
            // Reading the IPVS table has cloned the `KernelState`. Drop the equal clone, so that one copy is shared with the director.
            self.state = before;
        }
        Ok(has_changed)
    }

    fn wakeups(&self) -> Option<Wakeups> {
        // Reports of route changes are rate-limited, so a pending report needs polling.
        (self.has_kprobes() && !self.routes_changed).then(|| self.wakeups.clone())
    }

    fn host(&self, interfaces: &BTreeSet<&Interface>) -> Host {
        Host::read(interfaces)
    }

    fn routes(&mut self, to: &[IpAddr]) -> Result<Vec<Route<Interface>>, KernelError> {
        let start = Instant::now();
        let routes = self.addresses.routes(to).map_err(KernelError::new)?;
        self.next_routes = Instant::now() + pause(start, ROUTES_DIVISOR);
        Ok(routes)
    }

    fn listen(&mut self, vips: &BTreeSet<InterfaceAddress>) {
        self.vips = vips.iter().map(|vip| vip.net.addr()).collect();
        self.listeners.listen(&self.state.links, &vips.iter().map(|vip| vip.interface.clone()).collect());
        self.listeners.sockets().for_each(|socket| self.wakeups.add(socket));
    }

    fn claims(&mut self) -> Vec<Claim> {
        self.listeners.claims(&self.state.links).filter(|claim| self.vips.contains(&claim.address)).collect()
    }

    fn transmit(&mut self, what: &(InterfaceAddress, Transmit)) -> Result<(), KernelError> {
        let (interface, frames) = frames(what, &self.state.links, &self.state.addresses).unwrap_or_default();
        frames.iter().try_for_each(|frame| self.packets.send(interface, frame)).map_err(KernelError::new)
    }

    fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.counters)
    }

    fn counters_age(&self) -> Duration {
        self.counters_at.elapsed()
    }

    fn load(&mut self, service: ServiceId, destination: Endpoint) -> Result<DestinationLoad, KernelError> {
        let listing = self.ipvs.list_service(service).map_err(KernelError::new)?;
        let mut destinations = listing.iter().flat_map(|it| &it.destinations);
        Ok(destinations.find(|it| it.endpoint == destination).map(DestinationLoad::new).unwrap_or_default())
    }

    fn sample_connections(&mut self) -> ConnectionSample {
        self.ipvs
            .timeouts()
            .map(|timeouts| connection_sample::read(&self.state, timeouts))
            .unwrap_or_default()
    }
}

/// The pause after a read that began at `start`, so that it takes at most 1/`divisor` of the time.
fn pause(start: Instant, divisor: u32) -> Duration {
    (start.elapsed() * divisor).max(MIN_INTERVAL)
}
