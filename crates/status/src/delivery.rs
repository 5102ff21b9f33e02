//! Whether the clients of a service are served.
//!
//! The `state` of a service describes only its realservers, as this director checks them. Clients also need a director with the VIP, and
//! depend on that director's checks. Only fields of the JSON are used here, so that `lvsd status` and the page agree.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use jiff::Timestamp;
use rustc_hash::{FxHashMap, FxHashSet};
use support::object::Object;

use super::cluster::{Cluster, Node, NodeState};
use super::impairment::Impairment;
use super::wording::Level;
use super::{Finding, Health, RoutedVip, Service, ServiceState, Status, Vip};

/// What the clients of a service get, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Delivery {
    /// The service is not meant to get clients: lvsd only checks its realservers, or it was deleted from the file.
    NotOffered,
    Served,
    /// All serving realservers fail their checks, no handshake completes, only some VIPs of the service work, or this director is cut off.
    Doubtful,
    Fallback,
    /// This director lacks the VIP, and cannot know whether another director has it.
    Unknown,
    /// No director answers for the VIP.
    Unreachable,
    /// No realserver accepts clients.
    Down,
}

impl Delivery {
    /// Whether no director is known to serve the clients.
    #[must_use]
    pub fn is_outage(self) -> bool {
        self >= Self::Unknown
    }

    #[must_use]
    pub(crate) const fn level(self) -> Level {
        match self {
            Self::NotOffered => Level::Note,
            Self::Served => Level::Good,
            Self::Doubtful | Self::Fallback => Level::Warn,
            Self::Unknown | Self::Unreachable | Self::Down => Level::Bad,
        }
    }

    /// Whether the service's own state would hide an outage.
    #[must_use]
    pub(crate) fn overrules(self, service: &Service) -> bool {
        self.is_outage() && service.state != ServiceState::Down
    }

    /// The part of [`Deliveries::shown`] that does not depend on why a VIP is missing.
    pub(super) fn describe(self, service: &Service) -> Shown<'_> {
        let own = Shown {
            level: service.level(),
            state: service.state.into_str(),
            reason: &service.reason,
            since: Some(service.since),
        };
        let other = |state, reason| Shown { level: self.level(), state, reason, since: None };
        match self {
            // Clients depend on the checks of the director with the VIP, which has other results.
            Self::Served | Self::Fallback if service.state == ServiceState::Down => {
                Shown { level: Level::Warn, state: "down here", ..own }
            }
            Self::Doubtful if service.state == ServiceState::Up => {
                other("may be failing", "its realservers are up here, but clients may not reach them")
            }
            Self::Fallback if service.state == ServiceState::Up => {
                other("fallback", "only the fallback serves on the director with its VIP")
            }
            _ if !self.overrules(service) => own,
            Self::Unknown => other("not served here", "no director is known to answer for its VIP"),
            Self::Unreachable => other("not served", "no director answers for its VIP"),
            _ => other("not served", "it is down on the director with its VIP"),
        }
    }
}

/// The state of a service as its clients experience it.
#[derive(Clone, Copy, Debug)]
pub struct Shown<'a> {
    pub level: Level,
    pub state: &'static str,
    pub reason: &'a str,
    /// When `state` began, if this director knows that.
    pub since: Option<Timestamp>,
}

/// Where the packets for a VIP arrive.
#[derive(Clone, Copy)]
enum Location<'a> {
    Here,
    Peer(&'a Node),
    Unknown,
    Nowhere,
}

/// Finds the [`Delivery`] of many services of one status.
pub struct Deliveries<'a> {
    vips: FxHashMap<&'a str, Location<'a>>,
    /// The location for services with a firewall mark, which can match the packets for any VIP.
    nearest: Location<'a>,
    /// Since when each managed VIP without a known owner lacks that owner.
    unowned: FxHashMap<&'a str, Timestamp>,
    /// The VIPs whose owner cannot add all addresses, each with the addresses that it is known to lack.
    incomplete: FxHashMap<&'a str, Vec<IpAddr>>,
    /// The VIPs that a director may serve whose counters are missing.
    uncounted: FxHashSet<&'a str>,
    cluster: Option<&'a Cluster>,
}

impl<'a> Deliveries<'a> {
    #[must_use]
    pub fn new(status: &'a Status) -> Self {
        let owned = status.vips.iter().map(|vip| (vip.name.as_str(), owner(status, vip)));
        let routed = status.routed_vips.iter().map(|vip| (vip.name.as_str(), advertiser(status, vip)));
        let mut vips: FxHashMap<_, _> = owned.collect();
        if status.cluster.is_none() {
            for vip in status.vips.iter().filter(|vip| has_no_link(status, vip)) {
                vips.insert(&vip.name, Location::Nowhere);
            }
        }
        vips.extend(routed);

        let nearest = vips.values().copied().min_by_key(|location| match location {
            Location::Here => 0,
            Location::Peer(_) => 1,
            Location::Unknown => 2,
            Location::Nowhere => 3,
        });
        let unowned = status.vips.iter().filter(|vip| vip.owner.is_none() && vip.unmanaged_at.is_none());
        let incomplete = status.vips.iter().filter(|vip| vip.is_incomplete());
        Self {
            uncounted: uncounted_vips(status, &vips),
            vips,
            incomplete: incomplete.map(|vip| (vip.name.as_str(), missing_addresses(vip))).collect(),
            nearest: nearest.unwrap_or(Location::Here),
            unowned: unowned.map(|vip| (vip.name.as_str(), vip.last_change())).collect(),
            cluster: status.cluster.as_ref(),
        }
    }

    #[must_use]
    pub fn shown<'s>(&self, service: &'s Service) -> Shown<'s> {
        let delivery = self.of(service);
        let mut shown = delivery.describe(service);
        if delivery.overrules(service) {
            shown.since = self.unowned_since(service);
        }
        if delivery != Delivery::NotOffered && self.cluster.is_some_and(|cluster| cluster.cut_off.is_some()) {
            shown.reason = if self.awaits_quorum(service) {
                "this director is cut off, and has no quorum"
            } else {
                "this director is cut off"
            };
        } else if delivery.overrules(service) && self.awaits_quorum(service) {
            shown.reason = "this director has no quorum, and so cannot own the service's VIP";
        }
        shown
    }

    /// Whether the service lacks a VIP because this director has no quorum.
    pub(super) fn awaits_quorum(&self, service: &Service) -> bool {
        self.cluster.is_some_and(|cluster| !cluster.quorate) && self.unowned_since(service).is_some()
    }

    /// When a VIP of the service last lost its owner, if one has no owner now.
    fn unowned_since(&self, service: &Service) -> Option<Timestamp> {
        if service.uses_firewall_mark() && matches!(self.nearest, Location::Unknown | Location::Nowhere) {
            return self.unowned.values().copied().max();
        }
        service.vips().filter_map(|vip| self.unowned.get(vip).copied()).max()
    }

    #[must_use]
    pub fn of(&self, service: &Service) -> Delivery {
        let is_deleted = service.state == ServiceState::Up && service.configured().next().is_none();
        if service.is_only_checked() || is_deleted {
            return Delivery::NotOffered;
        }

        let mut overall = self.at_vip(service, service.vip.as_deref());
        for vip in &service.other_vips {
            let delivery = self.at_vip(service, Some(vip));
            let only_some_work = overall.is_outage() != delivery.is_outage();
            overall = if only_some_work { Delivery::Doubtful } else { overall.max(delivery) };
        }
        let is_cut_off = self.cluster.is_some_and(|cluster| cluster.cut_off.is_some());
        if is_cut_off { overall.max(Delivery::Doubtful) } else { overall }
    }

    /// What the clients of a service get at one of its VIPs.
    fn at_vip(&self, service: &Service, vip: Option<&str>) -> Delivery {
        let location = match vip.and_then(|name| self.vips.get(name)) {
            Some(location) => *location,
            None if service.uses_firewall_mark() => self.nearest,
            None => Location::Here,
        };
        let delivery = match location {
            Location::Here => here(service),
            Location::Peer(node) => at_peer(node, service),
            Location::Unknown => Delivery::Unknown,
            Location::Nowhere => Delivery::Unreachable,
        };
        match vip.and_then(|name| self.incomplete.get(name)) {
            Some(missing) => delivery.max(without_addresses(service, missing)),
            None => delivery,
        }
    }

    /// Whether a director whose counters are missing may serve the service. A sum of 0 would then claim that the service has no clients.
    #[must_use]
    pub fn lacks_counters(&self, service: &Service) -> bool {
        service.vips().any(|vip| self.uncounted.contains(vip))
    }

    /// Whether the counters of a director are missing while it may serve a VIP.
    #[must_use]
    pub fn lacks_counters_of(&self, status: &Status, node: &Node) -> bool {
        node.is_director() && !status.is_counted(node) && !self.uncounted.is_empty()
    }

    /// How much attention a VIP needs, also for the monitors of its owner.
    pub(super) fn level(&self, vip: &Vip) -> Level {
        if vip.failing_monitor().is_some() { Level::Bad } else { self.of_vip(&vip.name).level() }
    }

    /// The owner of a VIP in the same words on all directors and in all layouts.
    #[must_use]
    pub fn location(&self, vip: &Vip) -> (Level, String) {
        let delivery = self.of_vip(&vip.name);
        let level = delivery.level();
        // "no owner" would invite an operator to add an address that another director may have.
        if delivery == Delivery::Unknown && vip.owner.is_none() {
            return (level, "owner unknown".to_owned());
        }
        let (_, location) = vip.location();
        (if level == Level::Good { self.level(vip) } else { level }, location)
    }

    /// Whether a director answers for a VIP, whatever the state of its services.
    #[must_use]
    pub(crate) fn of_vip(&self, name: &str) -> Delivery {
        match self.vips.get(name) {
            Some(Location::Here | Location::Peer(_)) if self.incomplete.contains_key(name) => {
                Delivery::Doubtful
            }
            Some(Location::Here | Location::Peer(_)) => Delivery::Served,
            Some(Location::Nowhere) => Delivery::Unreachable,
            Some(Location::Unknown) | None => Delivery::Unknown,
        }
    }
}

fn uncounted_vips<'a>(status: &'a Status, locations: &FxHashMap<&str, Location<'_>>) -> FxHashSet<&'a str> {
    let mut uncounted = FxHashSet::default();
    let Some(cluster) = &status.cluster else { return uncounted };
    for vip in status.vips.iter().filter(|vip| !vip.mine) {
        let owner = vip.owner.as_ref().and_then(|name| cluster.node(name));
        let is_nowhere = matches!(locations.get(vip.name.as_str()), Some(Location::Nowhere));
        if !is_nowhere && owner.is_none_or(|node| !status.is_counted(node)) {
            uncounted.insert(vip.name.as_str());
        }
    }
    for vip in &status.routed_vips {
        let possible = vip.directors.iter().filter(|director| director.advertised != Some(false));
        let mut nodes = possible.filter_map(|director| cluster.node(&director.node));
        if nodes.any(|node| cluster.may_run(node) && !status.is_counted(node)) {
            uncounted.insert(vip.name.as_str());
        }
    }
    uncounted
}

/// Whether the VIP of a standalone director has a critical problem besides those of its monitors. The addresses stay on an interface that
/// is down.
fn has_no_link(status: &Status, vip: &Vip) -> bool {
    // The problems are sorted by severity, so the critical ones come first.
    let critical = status.problems.iter().take_while(|problem| problem.severity == Health::Critical);
    let of_vip = critical.filter(|problem| matches!(&problem.object, Object::Vip(name) if *name == vip.name));
    // Each failing monitor is one problem. The topic would tell them apart, but a status that was read from JSON has no topics.
    of_vip.count() > vip.failing_monitors().count()
}

fn missing_addresses(vip: &Vip) -> Vec<IpAddr> {
    vip.missing_addresses.iter().map(IpNet::addr).collect()
}

/// The best that the clients of a service can get while its VIP lacks addresses. `missing` is empty if this node does not know which.
fn without_addresses(service: &Service, missing: &[IpAddr]) -> Delivery {
    let is_missing = |endpoint: SocketAddr| missing.contains(&endpoint.ip());
    if missing.is_empty() || service.endpoints().next().is_none() {
        Delivery::Doubtful
    } else if service.endpoints().all(is_missing) {
        Delivery::Unreachable
    } else if service.endpoints().any(is_missing) {
        Delivery::Doubtful
    } else {
        Delivery::Served
    }
}

fn delivery(impairment: Option<Impairment>) -> Delivery {
    match impairment {
        None => Delivery::Served,
        Some(Impairment::Doubtful) => Delivery::Doubtful,
        Some(Impairment::Fallback) => Delivery::Fallback,
        Some(Impairment::Down) => Delivery::Down,
    }
}

fn here(service: &Service) -> Delivery {
    delivery(Impairment::of(service))
}

fn at_peer(node: &Node, service: &Service) -> Delivery {
    let is_outage = |problem: &Finding| {
        problem.severity == Health::Critical
            && matches!(&problem.object, Object::Service(name) if *name == service.name)
    };
    match &node.impaired_services {
        Some(impaired) => delivery(impaired.get(&service.name).copied()),
        // An earlier release reports only its worst problems. This director's own checks supply the rest.
        None if node.problems.iter().any(is_outage) => Delivery::Down,
        None => here(service),
    }
}

fn owner<'a>(status: &'a Status, vip: &Vip) -> Location<'a> {
    if vip.is_isolated() || vip.lacks_all_addresses() {
        return Location::Nowhere;
    }
    // The provider may still send the packets here, for example after a restart of the daemon.
    if vip.pending {
        return Location::Unknown;
    }
    if vip.mine {
        return Location::Here;
    }
    let Some(cluster) = &status.cluster else { return Location::Nowhere };
    let is_heard = |node: &&Node| node.state.is_heard() || cluster.is_divided_from(node);
    let heard_peer = |name: &String| cluster.node(name).filter(is_heard).map(Location::Peer);

    // An unmanaged VIP stays in the kernel without a daemon.
    if let Some(node) = &vip.unmanaged_at {
        return heard_peer(node).unwrap_or(Location::Unknown);
    }
    match &vip.owner {
        // The previous owner serves until the handover is complete.
        Some(node) if *node == status.node => {
            vip.previous_owner.as_ref().and_then(heard_peer).unwrap_or(Location::Nowhere)
        }
        // The DC can hear an owner that this node does not hear.
        Some(node) => heard_peer(node).unwrap_or(Location::Unknown),
        None if possible_owners(cluster, vip).next().is_some() => Location::Unknown,
        None if !cluster.quorate && others_may_serve(cluster, &status.node) => Location::Unknown,
        None => Location::Nowhere,
    }
}

/// The directors that may be the other host which answers for a VIP without an owner. This node has not heard them since its start, for
/// example because they still run keepalived.
pub(super) fn possible_owners<'a>(cluster: &'a Cluster, vip: &Vip) -> impl Iterator<Item = &'a str> {
    let is_foreign =
        cluster.quorate && vip.owner.is_none() && vip.unmanaged_at.is_none() && !vip.conflicts.is_empty();
    cluster
        .directors()
        .filter(move |node| is_foreign && node.state == NodeState::Unknown)
        .map(|node| &*node.name)
}

/// Whether other nodes can own VIPs while `local_node` has no quorum.
fn others_may_serve(cluster: &Cluster, local_node: &str) -> bool {
    let voters = cluster
        .nodes
        .iter()
        .filter(|node| node.voter && node.name != local_node && node.state != NodeState::Left);
    let may_have_majority = voters.count() + cluster.missing_voters.len() >= cluster.votes_needed;
    let awaits_document = cluster.voters == Some(0);
    may_have_majority || awaits_document || cluster.quorum_rule().keeps_without_majority()
}

fn advertiser<'a>(status: &'a Status, vip: &RoutedVip) -> Location<'a> {
    if vip.advertisers().any(|name| name == status.node) {
        return Location::Here;
    }
    let node = |name: &str| status.cluster.as_ref()?.node(name);
    let advertisers = vip.directors.iter().filter(|director| director.advertised == Some(true));
    if let Some(best) = advertisers.max_by_key(|director| director.serving)
        && let Some(peer) = node(&best.node)
    {
        return Location::Peer(peer);
    }
    let has_lost_director =
        vip.directors.iter().filter_map(|director| node(&director.node)).any(Node::is_lost);
    if has_lost_director { Location::Unknown } else { Location::Nowhere }
}
