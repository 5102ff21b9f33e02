//! Checks through the VIP, which test the forwarding path that clients use, and the kernel objects that these checks need.
//!
//! Each path to a realserver gets a slot: a [`ProbeMark`], which is a firewall mark with its own source ports. The state file remembers the
//! slots. Each mark has an IPVS service with only that realserver, so a check that connects to the VIP with the mark reaches it.
//!
//! Monitors with `via = "vip"` decide a realserver's health. *Advisory* checks are added by default, and only report. For `lvsd doctor`,
//! the director temporarily adds advisory checks for the realservers of the examined services.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use config::{Config, Diagnostic, Interface, Name, Place, Realserver, VirtualService};
use failover::BootTime;
use healthcheck::{Check, CheckTiming, Monitor, NAT_SOURCES, Origin, Path, ProbeMark, Via};
use ipvs::{
    Destination, Endpoint, Family, Forward, Protocol, Scheduler, Service, ServiceEntry, ServiceId, Table,
};
use kernel::KernelState;

use super::state::{PathSlot, PathSlots};
use crate::realservers::health::{Key, PathMonitors, monitors, path_destination};

/// How long the firewall mark and source ports of a removed check are not reassigned. IPVS keeps a connection for 15 minutes by default,
/// and until then drops other packets from the same port.
const QUARANTINE: Duration = Duration::from_mins(15);

/// The timing of advisory checks through the VIP, which only report. Their regular intervals are never shorter than those of the
/// realserver's first monitor.
const ADVISORY_TIMING: CheckTiming = CheckTiming {
    interval: Duration::from_secs(10),
    fast_interval: Duration::from_secs(1),
    down_interval: Duration::from_secs(5),
    rise: NonZeroU32::MIN,
    fall: NonZeroU32::MIN.saturating_add(2),
};
/// The number of firewall marks for advisory (report-only) checks: the marks whose source ports are outside the default ephemeral range.
/// This also limits the cost of these checks.
const ADVISORY_SLOTS: u16 = 567;
const ADVISORY_TIMEOUT: Duration = Duration::from_secs(3);

/// The interface that leads to a realserver, and the source address that the kernel selects there.
pub type Hops = BTreeMap<IpAddr, (Interface, Option<IpAddr>)>;

/// A check of one realserver through one address of its service.
pub(super) struct PathCheck<'a> {
    service: &'a VirtualService,
    pub(super) realserver: &'a Realserver,
    monitor: Monitor,
    vip: SocketAddr,
}

/// All checks through VIPs that a configuration needs. Checks with `via = "vip"` come before advisory checks.
pub(super) fn wanted<'a>(
    config: &'a Config,
    examined: &BTreeSet<Name>,
) -> impl Iterator<Item = PathCheck<'a>> {
    let configured_checks = config.realservers().flat_map(|(service, realserver)| {
        let monitors =
            monitors(service, realserver).iter().filter(|monitor| monitor.origin.via == Some(Via::Vip));
        monitors.flat_map(move |monitor| through_each_vip(service, realserver, Monitor::clone(monitor)))
    });
    let advisory_checks = config.realservers().filter_map(|(service, realserver)| {
        let monitor = advisory(service, realserver, examined.contains(&service.name))?;
        Some(through_each_vip(service, realserver, monitor))
    });
    configured_checks.chain(advisory_checks.flatten())
}

/// A check for each address of the service that the realserver serves. A firewall mark has no address or port, and a service at port 0
/// has no port. They get a check only if the monitor names what they lack.
fn through_each_vip<'a>(
    service: &'a VirtualService,
    realserver: &'a Realserver,
    monitor: Monitor,
) -> impl Iterator<Item = PathCheck<'a>> {
    service.first_ids.iter().filter(|id| realserver.serves(**id)).filter_map(move |id| {
        let (address, port) = match id {
            ServiceId::Address { endpoint, .. } => (endpoint.address(), endpoint.port()),
            ServiceId::Mark { .. } => (monitor.address?, 0),
        };
        let vip = SocketAddr::new(address, monitor.port.unwrap_or(port));
        (vip.port() != 0).then(|| PathCheck { service, realserver, monitor: monitor.clone(), vip })
    })
}

/// The report-only monitor through the VIP for a realserver whose monitors have no `via`. Except for `lvsd doctor`, only checked
/// realservers with direct routing or tunnelling get this monitor, and only if it can use the protocol of the service.
fn advisory(service: &VirtualService, realserver: &Realserver, is_examined: bool) -> Option<Monitor> {
    let monitors = monitors(service, realserver);
    let is_wanted = match realserver.destination.forward {
        Forward::Route | Forward::Tunnel(_) => is_examined || !monitors.is_empty(),
        forward => is_examined && forward == Forward::Masquerade,
    };
    let ServiceId::Address { protocol, endpoint } = service.first_ids.first()? else { return None };
    if !is_wanted || monitors.iter().any(|monitor| monitor.origin.via.is_some()) {
        return None;
    }

    let udp_monitor = monitors
        .iter()
        .filter(|monitor| monitor.port.is_none_or(|port| port == endpoint.port()))
        .find(|monitor| monitor.check.uses_udp() && monitor.check.can_test_path());
    let check = if *protocol == Protocol::Udp
        && let Some(monitor) = udp_monitor
    {
        monitor.check.clone()
    } else if is_examined || *protocol == Protocol::Tcp {
        Check::Tcp
    } else {
        return None;
    };

    let mut pace = ADVISORY_TIMING;
    let mut timeout = ADVISORY_TIMEOUT;
    if let Some(first) = monitors.first() {
        pace.interval = pace.interval.max(first.pace.interval);
        pace.down_interval = pace.down_interval.max(first.pace.down_interval);
        timeout = timeout.max(first.timeout);
    }
    Some(Monitor { check, address: None, port: None, origin: Origin::default(), timeout, pace })
}

impl PathCheck<'_> {
    fn is_nat(&self) -> bool {
        self.realserver.destination.forward == Forward::Masquerade
    }

    /// Whether the check needs `accept_local`: its replies come from an IPv4 VIP, which this machine may have too.
    pub(super) fn needs_accept_local(&self) -> bool {
        self.vip.is_ipv4() && !self.is_nat()
    }

    fn destination(&self) -> Endpoint {
        path_destination(self.service, self.realserver, self.vip.port())
    }

    /// Checks with the same key share a firewall mark and its source ports. Only TCP can use one port for several VIPs. With NAT it cannot:
    /// the realserver would see the same addresses and ports for all.
    fn key(&self) -> String {
        let destination = self.destination();
        let forward = self.realserver.destination.forward;
        if self.is_nat() || self.monitor.check.uses_udp() {
            format!("{destination} {forward:?} {}", self.vip)
        } else {
            format!("{destination} {forward:?} {:?}", Family::from(self.vip.ip()))
        }
    }

    fn slot(&self, slots: &PathSlots) -> Option<ProbeMark> {
        ProbeMark::new(slots.get(&self.key()).filter(|slot| slot.free_at.is_none())?.number)
    }

    /// Whether only the VIP's owner can test the forwarding path. With NAT, the owner is the realserver's gateway. If the owner is itself
    /// the realserver, it schedules the checks of other directors again, so that they could reach any realserver.
    fn needs_owner(&self, config: &Config, directors: &BTreeSet<IpAddr>) -> bool {
        let address = self.realserver.endpoint.address();
        self.is_nat() || directors.contains(&address) || config.director_at(address).is_some()
    }

    /// The check's source address, if the configuration or the forwarding method determines it.
    fn fixed_source(&self) -> Option<IpAddr> {
        let has_family_of_vip = |source: &IpAddr| source.is_ipv4() == self.vip.is_ipv4();
        if let Some(source) = self.monitor.origin.address.filter(has_family_of_vip) {
            return Some(source);
        }
        if self.is_nat() && !self.service.source_nat {
            return NAT_SOURCES.into_iter().find(has_family_of_vip);
        }
        None
    }

    /// The check's source address. `None` if this machine is the realserver itself, or has no address besides its VIPs.
    fn source(&self, hops: &Hops, vips: &BTreeSet<IpAddr>, kernel: &KernelState) -> Option<IpAddr> {
        let (interface, selected) = hops.get(&self.realserver.endpoint.address())?;
        let on_interface = kernel
            .addresses
            .iter()
            .filter(|address| address.interface == *interface)
            .map(|address| address.net.addr());
        let is_usable = |source: &IpAddr| {
            source.is_ipv4() == self.vip.is_ipv4()
                && !(vips.contains(source) || self.service.has_address(*source))
                && !matches!(source, IpAddr::V6(source) if source.is_unicast_link_local())
        };
        self.fixed_source().or_else(|| selected.iter().copied().chain(on_interface).find(is_usable))
    }
}

/// Assigns slots (firewall marks with their source ports) to checks through VIPs until none is free. A check keeps its former slot, and
/// never gets one that another check has released within `QUARANTINE`.
#[must_use]
pub fn assign_slots(
    config: &Config,
    examined: &BTreeSet<Name>,
    former: &PathSlots,
    now: BootTime,
) -> PathSlots {
    // All former slots count as released, until their checks take them again below.
    let mut slots = PathSlots::new();
    for (key, slot) in former {
        let free_at = slot.free_at.unwrap_or(now + QUARANTINE);
        if free_at > now {
            slots.insert(key.clone(), PathSlot { free_at: Some(free_at), ..*slot });
        }
    }

    let mut free = free_numbers(config, &slots);
    for check in wanted(config, examined) {
        let key = check.key();
        let has_via = check.monitor.origin.via.is_some();
        let is_examined = examined.contains(&check.service.name);
        let number = if let Some(slot) = slots.get(&key)
            && (has_via || is_examined || slot.number < ADVISORY_SLOTS)
        {
            Some(slot.number)
        } else if has_via {
            free.first().copied()
        } else if is_examined {
            // `lvsd doctor` takes only the upper half of the firewall marks, and leaves the rest to other checks.
            free.last().copied().filter(|number| *number >= ProbeMark::COUNT / 2)
        } else {
            free.first().copied().filter(|number| *number < ADVISORY_SLOTS)
        };
        if let Some(number) = number {
            free.remove(&number);
            slots.insert(key, PathSlot { number, free_at: None });
        }
    }
    slots
}

/// The numbers that none of `slots` has, and whose firewall mark no configured service uses.
fn free_numbers(config: &Config, slots: &PathSlots) -> BTreeSet<u16> {
    let taken: BTreeSet<u16> = slots.values().map(|slot| slot.number).collect();
    let ids: BTreeSet<_> = config.services.iter().flat_map(|service| &service.ids).collect();
    let is_configured = |slot: ProbeMark| {
        [Family::V4, Family::V6]
            .iter()
            .any(|&family| ids.contains(&ServiceId::Mark { mark: slot.mark(), family }))
    };
    let is_free =
        |number: &u16| !taken.contains(number) && !ProbeMark::new(*number).is_some_and(is_configured);
    (0..ProbeMark::COUNT).filter(is_free).collect()
}

#[derive(Default)]
struct ChecksWithoutSlot<'a> {
    first: Option<PathCheck<'a>>,
    count: usize,
}

impl<'a> ChecksWithoutSlot<'a> {
    fn add(&mut self, check: PathCheck<'a>) {
        self.first.get_or_insert(check);
        self.count += 1;
    }

    /// `None` if there is no such check.
    fn describe(&self) -> Option<String> {
        let PathCheck { service, realserver, .. } = self.first.as_ref()?;
        Some(format!("{} of them, beginning with {}/{}", self.count, service.name, realserver.name))
    }
}

/// Warns about the checks through VIPs for which no firewall mark is left.
#[must_use]
pub fn limit_warnings(config: &Config, slots: &PathSlots) -> Vec<Diagnostic> {
    let mut with_via = ChecksWithoutSlot::default();
    let mut advisory = ChecksWithoutSlot::default();
    for check in wanted(config, &BTreeSet::new()).filter(|check| check.slot(slots).is_none()) {
        if check.monitor.origin.via.is_some() {
            with_via.add(check);
        } else {
            advisory.add(check);
        }
    }

    let mut warnings = Vec::new();
    if let Some(checks) = advisory.describe() {
        let message = format!(
            "the default checks through the VIP have reached the limit of {ADVISORY_SLOTS} firewall \
             marks, so lvsd skips {checks}"
        );
        let help = "add a monitor with via = \"vip\" to check a service, or write via = \"realserver\" to do \
                    without";
        warnings.push(Diagnostic::warning(Place::File, message, help));
    }
    if let Some(checks) = with_via.describe() {
        let message = format!(
            "checks with via = \"vip\" have reached the limit of {} firewall marks, so lvsd uses the \
             realserver's own address for {checks}",
            ProbeMark::COUNT
        );
        warnings.push(Diagnostic::warning(Place::File, message, "remove `via` from some monitors"));
    }
    warnings
}

/// The IPVS services for checks through VIPs, and the source addresses that need a local route. They do not depend on who owns a VIP, so
/// that a takeover changes nothing.
pub(super) fn requirements(
    config: &Config,
    examined: &BTreeSet<Name>,
    slots: &PathSlots,
) -> (Table, BTreeSet<IpAddr>) {
    let mut table = Table::new();
    let mut sources = BTreeSet::new();
    let scheduler = Scheduler::new("rr").unwrap_or_else(|_| Scheduler::none());
    for check in wanted(config, examined) {
        let Some(slot) = check.slot(slots) else { continue };
        let id = ServiceId::Mark { mark: slot.mark(), family: check.vip.ip().into() };
        let entry = table.entry(id).or_insert_with(|| ServiceEntry::new(Service::new(scheduler.clone())));
        entry
            .destinations
            .insert(check.destination(), Destination::new(check.realserver.destination.forward));
        if let Some(source) = check.fixed_source()
            && NAT_SOURCES.contains(&source)
        {
            sources.insert(source);
        }
    }
    (table, sources)
}

/// The source addresses and ports of checks through VIPs. A standby includes the owner's checks, since it can have run them before a restart.
pub(super) fn sources(
    config: &Config,
    examined: &BTreeSet<Name>,
    slots: &PathSlots,
    hops: &Hops,
    kernel: &KernelState,
) -> Vec<SocketAddr> {
    let vips = config.vip_addresses().collect();
    let mut sources = Vec::new();
    for check in wanted(config, examined) {
        let Some(address) = check.source(hops, &vips, kernel) else { continue };
        let Some(mark) = check.slot(slots) else { continue };
        sources.extend(mark.range().map(|port| SocketAddr::new(address, port)));
    }
    sources
}

/// The monitors for checks through VIPs, as this machine can run them now. `directors` has the addresses of other directors besides their
/// heartbeat `links`.
#[must_use]
pub fn path_monitors(
    config: &Config,
    examined: &BTreeSet<Name>,
    slots: &PathSlots,
    hops: &Hops,
    kernel: &KernelState,
    directors: &BTreeSet<IpAddr>,
) -> PathMonitors {
    let vips = config.vip_addresses().collect();
    let mut monitors = PathMonitors::new();
    for check in wanted(config, examined) {
        let is_possible = !check.needs_owner(config, directors) || kernel.owns(config, check.vip.ip());
        let mut source = None;
        let mut slot = None;
        if is_possible
            && let Some(address) = check.source(hops, &vips, kernel)
            && let Some(mark) = check.slot(slots)
        {
            source = Some(address);
            slot = Some(mark);
        } else if check.monitor.origin.via.is_none() {
            // An advisory check is left out, while one with `via` goes to the realserver's own address.
            continue;
        }

        let keeps_vip_port = check.destination().port() == 0;
        let port = if keeps_vip_port { Some(check.vip.port()) } else { None };
        let PathCheck { service, realserver, monitor, vip } = check;
        let path = Some(Box::new(Path { vip, realserver: realserver.endpoint.into(), slot }));
        let origin = Origin { address: source, path, ..monitor.origin };
        let key = Key::Realserver(service.name.clone(), realserver.name.clone());
        monitors.entry(key).or_default().push(Arc::new(Monitor { address: None, port, origin, ..monitor }));
    }
    monitors
}
