//! What the directors of a cluster tell each other for their status.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Sum;
use std::ops::Add;
use std::sync::Arc;
use std::time::Duration;

use failover::{Feature, FormatLevel};
use ipnet::IpNet;
use jiff::Timestamp;
use model::PeerReport;
use rustc_hash::FxHashSet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::{DisplayFromStr, FromInto, VecSkipError, serde_as};
use support::format::truncated;

use super::finding::Problem;
use super::impairment::Impairment;
use super::{Finding, Service, Status, Topic, Vip};

const MAX_PROBLEMS: usize = 20;
/// The longest text of a problem in the status summary sent to other directors, in characters.
const MAX_TEXT: usize = 300;

/// Traffic per second, as the kernel estimates it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Traffic {
    /// New connections per second.
    pub connections_per_second: f64,
    /// Bytes from clients.
    pub bytes_in_per_second: f64,
    /// Bytes to clients that pass the director: only replies by NAT do.
    pub bytes_out_per_second: f64,
}

impl Add for Traffic {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            connections_per_second: self.connections_per_second + other.connections_per_second,
            bytes_in_per_second: self.bytes_in_per_second + other.bytes_in_per_second,
            bytes_out_per_second: self.bytes_out_per_second + other.bytes_out_per_second,
        }
    }
}

impl Sum for Traffic {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Add::add)
    }
}

/// The summary of its status that a director sends to the others for display. Unknown fields of later releases are ignored.
#[serde_as]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// The sending director's version of lvsd.
    pub version: String,
    /// When the status was built, by the sending director's clock.
    pub generated_at: Option<Timestamp>,
    /// When the counters were read, by the sending director's clock. Earlier releases do not tell.
    pub counters_at: Option<Timestamp>,
    /// When the status summary arrived, by the receiving director's clock.
    #[serde(skip)]
    pub received_at: Option<Timestamp>,
    /// The sending director's worst problems. Problems with an unknown severity are left out.
    #[serde_as(as = "VecSkipError<FromInto<Problem>>")]
    pub problems: Vec<Finding>,
    /// The services that do not work on the sending director, by name. Earlier releases do not tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub impaired_services: Option<BTreeMap<String, Impairment>>,
    /// Why the director is not ready to take over VIPs.
    pub not_ready: Option<String>,
    /// The remaining seconds of flap damping that the sending director applies to each node, by node name.
    pub distrusts: BTreeMap<String, u64>,
    /// How many connections of the sending director its peers lack in spite of a repair, by node name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub missing_connections: BTreeMap<String, u64>,
    /// The VIPs whose connections `services` counts. Earlier releases do not tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owned_vips: Option<BTreeSet<String>>,
    /// The addresses that the sending director cannot add although it owns their VIP, by the name of the VIP.
    #[serde_as(as = "BTreeMap<_, VecSkipError<DisplayFromStr>>")]
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub missing_addresses: BTreeMap<String, Vec<IpNet>>,
    /// Services with traffic or connections, by name.
    pub services: BTreeMap<String, ServiceSummary>,
    /// A copy of the director's report to its peers, for earlier releases, which do not get it as a separate message.
    #[serde(flatten)]
    pub report: PeerReport,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceSummary {
    #[serde(flatten)]
    pub traffic: Traffic,
    /// The active and the inactive connections of realservers that have some, by name.
    pub realservers: BTreeMap<String, (u32, u32)>,
    /// The new connections per second of realservers that get some, by name. Absent if the service gets none, and in earlier releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rates: Option<BTreeMap<String, u32>>,
}

impl ServiceSummary {
    /// The new connections per second of a realserver, if they are known.
    fn rate_of(&self, realserver: &str) -> Option<u32> {
        match &self.rates {
            Some(rates) => Some(rates.get(realserver).copied().unwrap_or_default()),
            None if self.traffic.connections_per_second > 0.0 => None,
            None => Some(0),
        }
    }
}

impl Summary {
    #[must_use]
    pub fn of(status: &Status) -> Self {
        let serves = serves(&status.vips, |vip| vip.mine);
        let mut services = BTreeMap::new();
        for service in &status.services {
            let realservers =
                if serves(service) { connections_by_realserver(service) } else { BTreeMap::new() };
            let rates = (service.traffic.connections_per_second > 0.0).then(|| rates_by_realserver(service));
            let summary = ServiceSummary { traffic: service.traffic, realservers, rates };
            if summary != ServiceSummary::default() {
                services.insert(service.name.clone(), summary);
            }
        }

        let nodes = || status.cluster.iter().flat_map(|cluster| &cluster.nodes);
        let distrusts = nodes().filter_map(|node| {
            let left = node.distrusted_until?.duration_since(status.generated_at).as_secs();
            Some((node.name.clone(), u64::try_from(left).ok()?))
        });
        let incomplete = status.vips.iter().filter(|vip| vip.mine && vip.is_incomplete());
        let missing_addresses = incomplete.map(|vip| (vip.name.clone(), vip.missing_addresses.clone()));
        let local_node = nodes().find(|node| node.name == status.node);
        let not_ready = local_node.and_then(|node| node.not_ready.as_ref());

        Self {
            version: status.version.clone(),
            generated_at: Some(status.generated_at),
            counters_at: status.counters_at,
            received_at: None,
            problems: status.problems.iter().take(MAX_PROBLEMS).map(truncated_problem).collect(),
            impaired_services: Some(Impairment::of_all(&status.services)),
            not_ready: not_ready.map(|why| truncated(why, MAX_TEXT)),
            distrusts: distrusts.collect(),
            missing_connections: BTreeMap::new(),
            owned_vips: Some(status.vips.iter().filter(|vip| vip.mine).map(|vip| vip.name.clone()).collect()),
            missing_addresses: missing_addresses.collect(),
            services,
            report: PeerReport::default(),
        }
    }

    /// Leaves out what nodes at this format level do not know.
    #[must_use]
    pub fn at_level(mut self, format_level: FormatLevel) -> Self {
        if !format_level.has(Feature::MissingAddresses) {
            self.missing_addresses.clear();
        }
        if !format_level.has(Feature::OwnersAndRates) {
            self.owned_vips = None;
            for service in self.services.values_mut() {
                service.rates = None;
            }
        }
        self
    }

    /// When the counters were read, by the receiving director's clock.
    #[must_use]
    pub fn local_counters_at(&self) -> Option<Timestamp> {
        let age = self.generated_at.zip(self.counters_at).map(|(built, read)| built.duration_since(read));
        self.received_at?.checked_sub(age.unwrap_or_default()).ok()
    }

    /// Whether the sending director has counted the connections of a VIP. For an earlier release, any summary since the last move may have.
    fn counts(&self, vip: &Vip) -> bool {
        match &self.owned_vips {
            Some(owned) => owned.contains(&vip.name),
            None => self.received_at >= Some(vip.since),
        }
    }

    /// How much longer the sending director distrusts a node at `now`, by the receiving director's clock.
    #[must_use]
    pub fn distrust_left(&self, node: &str, now: Timestamp) -> Option<Duration> {
        // The age is negative if the clock was set back.
        let age = Duration::try_from(now.duration_since(self.received_at?)).unwrap_or_default();
        Duration::from_secs(*self.distrusts.get(node)?).checked_sub(age)
    }

    /// The director's traffic, summed over all services.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.services.values().map(|service| service.traffic).sum()
    }
}

fn truncated_problem(problem: &Finding) -> Finding {
    Finding {
        object: truncated(&problem.object.to_string(), MAX_TEXT).into(),
        what: truncated(&problem.what, MAX_TEXT),
        command: truncated(&problem.command, MAX_TEXT),
        // The summary has no runbooks: the status of the sender names them.
        topic: Topic::Other,
        ..problem.clone()
    }
}

/// The active and the inactive connections of the realservers that have some.
fn connections_by_realserver(service: &Service) -> BTreeMap<String, (u32, u32)> {
    service
        .realservers
        .iter()
        .filter(|realserver| realserver.active > 0 || realserver.inactive > 0)
        .map(|realserver| (realserver.name.to_string(), (realserver.active, realserver.inactive)))
        .collect()
}

fn rates_by_realserver(service: &Service) -> BTreeMap<String, u32> {
    let busy = service.realservers.iter().filter(|realserver| realserver.figures.rate > 0);
    busy.map(|realserver| (realserver.name.to_string(), realserver.figures.rate)).collect()
}

/// Tests whether this director's connections of a service count. Otherwise they are synchronised copies.
fn serves(vips: &[Vip], counts_here: impl Fn(&Vip) -> bool) -> impl Fn(&Service) -> bool {
    let elsewhere: FxHashSet<_> = vips.iter().filter(|vip| !counts_here(vip)).map(|vip| &*vip.name).collect();
    move |service| {
        if service.uses_firewall_mark() {
            // A firewall-mark service can match packets for any VIP.
            let owns_any_vip = elsewhere.len() < vips.len();
            return vips.is_empty() || owns_any_vip;
        }
        // With several VIPs, each owner also has copies of the others' connections. Only the first VIP's owner counts them.
        service.vip.as_deref().is_none_or(|vip| !elsewhere.contains(vip))
    }
}

/// Whether each director has copies of the connections of the others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ConnectionSync {
    On,
    Off,
}

/// Adds up the traffic and the connections of this director and its peers.
pub fn add_up(services: &mut [Service], vips: &[Vip], sync: ConnectionSync, summaries: &[Arc<Summary>]) {
    // After a move, this director's entries stand in for the connections until the new owner reports them.
    let awaits_report = |vip: &Vip| vip.has_moved() && !summaries.iter().any(|summary| summary.counts(vip));
    let serves = serves(vips, |vip| vip.mine || awaits_report(vip));
    let are_vips_together = vips.iter().zip(vips.iter().skip(1)).all(|(vip, next)| vip.owner == next.owner);
    // With its copies, the owner of any VIP counts all connections of a firewall mark.
    let owner_counts_whole_mark = are_vips_together || sync == ConnectionSync::On;
    let failover_vips: FxHashSet<_> = vips.iter().map(|vip| vip.name.as_str()).collect();
    for service in services {
        let is_served = serves(service);
        let at_peers: Vec<&ServiceSummary> =
            summaries.iter().filter_map(|summary| summary.services.get(&service.name)).collect();
        service.elsewhere = at_peers.iter().map(|peer| peer.traffic).sum();
        // The former and the new owner of a VIP can both report the same connections.
        let reports_overlap = match &service.vip {
            Some(vip) => failover_vips.contains(vip.as_str()),
            None => service.uses_firewall_mark() && !vips.is_empty() && owner_counts_whole_mark,
        };
        let combine: fn(u32, u32) -> u32 = if reports_overlap { u32::max } else { u32::saturating_add };

        for realserver in &mut service.realservers {
            let mut active = if is_served { realserver.active } else { 0 };
            let mut inactive = if is_served { realserver.inactive } else { 0 };
            for peer in &at_peers {
                if let Some(&(peer_active, peer_inactive)) = peer.realservers.get(&*realserver.name) {
                    active = combine(active, peer_active);
                    inactive = combine(inactive, peer_inactive);
                }
            }
            realserver.active_everywhere = active;
            realserver.inactive_everywhere = inactive;
            realserver.figures.rate_everywhere =
                at_peers.iter().try_fold(realserver.figures.rate, |sum, peer| {
                    Some(sum.saturating_add(peer.rate_of(&realserver.name)?))
                });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServiceProtocol;
    use crate::sample::rich;

    #[test]
    fn a_summary_of_a_later_release_is_read() {
        let expected = Summary::of(&rich());
        let mut summary = serde_json::to_value(&expected).unwrap();
        summary["more"] = 1.into();
        summary["services"]["http"]["more"] = 1.into();
        let mut unknown = summary["problems"][0].clone();
        unknown["severity"] = "fatal".into();
        summary["problems"].as_array_mut().unwrap().push(unknown);
        assert_eq!(serde_json::from_value::<Summary>(summary).unwrap(), expected);
    }

    #[test]
    fn a_summary_has_the_report_where_earlier_releases_expect_it() {
        let fields = serde_json::json!({ "broken_paths": [["192.0.2.1:80", "192.0.2.2:80"]], "own_servers": ["192.0.2.3"] });
        let report = serde_json::from_value(fields.clone()).unwrap();
        let summary = serde_json::to_value(Summary { report, ..Summary::default() }).unwrap();
        for field in ["broken_paths", "own_servers"] {
            assert_eq!(summary[field], fields[field]);
        }
    }

    #[test]
    fn connections_neither_vanish_nor_double_during_a_move() {
        let director = |mine| {
            let mut status = rich();
            status.vips.truncate(1);
            status.services[1] = Service {
                name: "marked".into(),
                protocol: ServiceProtocol::FirewallMark,
                vip: None,
                ..status.services[0].clone()
            };
            status.vips[0].mine = mine;
            status.vips[0].previous_owner = Some("former".into());
            status
        };
        for is_owner in [false, true] {
            for peer_was_owner in [false, true] {
                let mut status = director(is_owner);
                add_up(
                    &mut status.services,
                    &status.vips,
                    ConnectionSync::Off,
                    &[Arc::new(Summary::of(&director(peer_was_owner)))],
                );
                assert_eq!(status.services[1].realservers[0].active_everywhere, 3, "with a firewall mark");
                assert_eq!(
                    status.services[0].realservers[0].active_everywhere, 3,
                    "{is_owner} {peer_was_owner}"
                );
            }
        }
    }

    #[test]
    fn two_owners_count_the_connections_of_a_firewall_mark_once() {
        let mut status = rich();
        status.vips[1].owner = Some("other".into());
        status.vips[1].mine = false;
        status.services[0].protocol = ServiceProtocol::FirewallMark;
        status.services[0].vip = None;
        let summaries = [Arc::new(Summary::of(&status))];
        for (sync, expected) in [(ConnectionSync::On, 3), (ConnectionSync::Off, 6)] {
            add_up(&mut status.services, &status.vips, sync, &summaries);
            assert_eq!(status.services[0].realservers[0].active_everywhere, expected);
        }
    }

    #[test]
    fn the_rate_of_a_realserver_is_a_sum_or_unknown() {
        let mut status = rich();
        status.services[0].realservers[0].figures.rate = 7;
        let current = Summary::of(&status).at_level(FormatLevel(5));
        let earlier_release = Summary::of(&status).at_level(FormatLevel(4));
        assert_eq!(earlier_release.owned_vips, None);
        for (summary, expected) in
            [(current, Some(14)), (earlier_release, None), (Summary::default(), Some(7))]
        {
            add_up(&mut status.services, &status.vips, ConnectionSync::Off, &[Arc::new(summary)]);
            assert_eq!(status.services[0].realservers[0].figures.rate_everywhere, expected);
        }
    }

    #[test]
    fn a_distrust_ends_without_a_newer_summary() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let distrusts = [("lb1".to_owned(), 8)].into();
        let summary = Summary { received_at: Some(at(100)), distrusts, ..Summary::default() };
        for (now, left) in [(100, Some(8)), (105, Some(3)), (109, None), (50, Some(8))] {
            assert_eq!(summary.distrust_left("lb1", at(now)), left.map(Duration::from_secs), "{now}");
        }
        assert_eq!(summary.distrust_left("lb2", at(100)), None);
    }

    #[test]
    fn only_one_owner_counts_the_connections_of_a_service_with_two_vips() {
        for (mine, active) in [([true, false], 3), ([false, true], 0), ([false, false], 0)] {
            let mut status = rich();
            [status.vips[0].mine, status.vips[1].mine] = mine;
            status.services[0].other_vips = vec![status.vips[1].name.clone()];
            add_up(&mut status.services, &status.vips, ConnectionSync::Off, &[]);
            assert_eq!(status.services[0].realservers[0].active_everywhere, active, "{mine:?}");
            assert_eq!(Summary::of(&status).services["https"].realservers.is_empty(), active == 0);
        }
    }

    #[test]
    fn a_director_without_the_vip_shows_the_connections_of_its_owner() {
        let owner = rich();
        let summary = serde_json::to_vec(&Summary::of(&owner)).unwrap();
        let summary: Arc<Summary> = Arc::new(serde_json::from_slice(&summary).unwrap());
        assert_eq!(summary.problems, owner.problems);

        let mut standby = rich();
        standby.vips[0].mine = false;
        standby.services[0].traffic = Traffic::default();
        standby.services[2].protocol = ServiceProtocol::FirewallMark;
        for name in ["http", "imap"] {
            assert_eq!(
                Summary::of(&standby).services[name].realservers,
                BTreeMap::new(),
                "{name} has copies"
            );
        }
        let mut routed = Status { vips: Vec::new(), ..rich() };
        for (status, directors) in [(&mut standby, 1), (&mut routed, 2)] {
            add_up(&mut status.services, &status.vips, ConnectionSync::Off, std::slice::from_ref(&summary));
            let Service { realservers, .. } = &status.services[0];
            let connections = (realservers[0].active_everywhere, realservers[0].inactive_everywhere);
            assert_eq!(connections, (3 * directors, 12 * directors));
        }
        assert_eq!(standby.services[0].total(), owner.services[0].traffic);
    }

    #[test]
    fn an_unreadable_missing_address_does_not_hide_the_others() {
        let received = serde_json::json!({ "missing_addresses": { "web": ["2001:db8::1/64", "other"] } });
        let summary: Summary = serde_json::from_value(received).unwrap();
        let sent = serde_json::to_value(summary).unwrap();
        assert_eq!(sent["missing_addresses"], serde_json::json!({ "web": ["2001:db8::1/64"] }));
    }
}
