//! States of one cluster with 3 directors, 8 services and 40 realservers, as `lb2` sees them.

use jiff::{SignedDuration, Timestamp};
use model::ServiceReason;
use support::events::{Event, Kind};

use super::{before, cluster, node, realserver, rich, service, sync};
use crate::cluster::{Cluster, CutOff, LeaseState, LinkState, Node, NodeState, Sync};
use crate::problems::{ProblemList, ProblemStarts};
use crate::summary::Traffic;
use crate::{
    Check, Finding, Health, Override, OverrideAction, Persistence, Policy, Realserver, RealserverState,
    ReasonKind, Role, Service, ServiceState, Status, Vip,
};

const NODES: [&str; 3] = ["lb1", "lb2", "lb3"];
/// The seconds since the start of the cluster.
const UPTIME: i64 = 266_400;
/// Name, VIP, port, prefix of the realservers' names, their network, and connections per second.
const SERVICES: [(&str, &str, u16, &str, u8, u16); 8] = [
    ("https", "public", 443, "web", 1, 420),
    ("http", "public", 80, "web", 1, 130),
    ("api", "public", 8443, "api", 2, 260),
    ("media", "public", 8080, "media", 3, 90),
    ("search", "internal", 9200, "search", 4, 70),
    ("auth", "internal", 8081, "auth", 5, 45),
    ("billing", "internal", 8082, "billing", 6, 12),
    ("reports", "internal", 8083, "reports", 7, 4),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// `public` is on lb1, and `internal` on lb2.
    Healthy,
    /// `api/api3` has failed 252 s ago, after a reload. `media/media2` has been draining for 480 s.
    RealserverDown,
    /// lb1 has died 25 s ago.
    DirectorDead,
    /// lb1 has died 300 s ago, and lb3 40 s ago.
    NoQuorum,
    /// lb2 has reached nobody for 40 s.
    CutOff,
    /// `media/media2` has been draining for 480 s, and still has persistent clients.
    PersistentDrain,
}

impl Scenario {
    pub const ALL: [Self; 4] = [Self::Healthy, Self::RealserverDown, Self::DirectorDead, Self::NoQuorum];

    #[must_use]
    pub fn status(self) -> Status {
        self.with(|_| {})
    }

    /// The status after a further change. The daemon's own code finds the problems.
    pub fn with(self, change: impl FnOnce(&mut Status)) -> Status {
        let mut status = healthy();
        match self {
            Self::Healthy => {}
            Self::RealserverDown => {
                status.config.loaded_at = before(290);
                fail(&mut status.services[2], 2);
                drain(&mut status.services[3], 1);
            }
            Self::CutOff => cut_off(&mut status),
            Self::PersistentDrain => {
                drain(&mut status.services[3], 1);
                let persistence = Persistence { clients: Some(12), timeout_seconds: 600 };
                let it = &mut status.services[3].realservers[1];
                it.reason = format!("{}; {persistence}", it.reason).into();
                it.persistence = Some(persistence);
            }
            Self::DirectorDead => kill(&mut status, 0, 25),
            Self::NoQuorum => {
                kill(&mut status, 0, 300);
                kill(&mut status, 2, 40);
            }
        }
        change(&mut status);
        route_traffic(&mut status);
        status.problems = problems_of(&status);
        status.health = status.problems.first().map_or(Health::Ok, |it| it.severity);
        status
    }

    /// The events, newest first.
    #[must_use]
    pub fn events(self) -> Vec<Event> {
        const FILE: &str = "/etc/lvsd/lvsd.toml";
        const EXPIRED: &str =
            "lb2 has released the VIP, because no majority of the nodes renewed its lease in time";
        const FAILED: &str = "L7STS 503 Service Unavailable after 4 ms (3 failures in a row); removed";
        const DEGRADED: &str = "degraded: 4 of 5 realservers serve, 1 fails; it was up for 3d 1h";
        const MOVED: &str = "moved from lb1 to lb2: lb1 has no connection to the leader";
        let failover = |ago| {
            [
                (ago, Kind::LinkDown, "link 1 to lb1", "is silent", "cluster"),
                (ago, Kind::LinkDown, "link 2 to lb1", "is silent", "cluster"),
                (ago, Kind::NodeDead, "node lb1", "is silent on all links", "cluster"),
                (ago, Kind::VipMoved, "vip public", MOVED, "cluster"),
                (ago, Kind::VipAcquired, "vip public", "lb2 has acquired the VIP", "cluster"),
            ]
        };
        let mut all = vec![
            (UPTIME, Kind::Applied, FILE, "48 changes", "start"),
            (UPTIME, Kind::QuorumGained, "cluster", "a majority has a leader", "cluster"),
            (UPTIME, Kind::VipMoved, "vip public", "moved to lb1: it had no owner", "cluster"),
            (UPTIME, Kind::VipMoved, "vip internal", "moved to lb2: it had no owner", "cluster"),
            (UPTIME, Kind::VipAcquired, "vip internal", "lb2 has acquired the VIP", "cluster"),
        ];
        match self {
            Self::Healthy | Self::CutOff | Self::PersistentDrain => {}
            Self::RealserverDown => all.extend([
                (480, Kind::OverrideChanged, "media/media2", "drained by alice on lb1", "operator"),
                (290, Kind::Applied, FILE, "1 change", "reload"),
                (252, Kind::RealserverDown, "api/api3", FAILED, "http"),
                (252, Kind::ServiceChanged, "api", DEGRADED, "check"),
            ]),
            Self::DirectorDead => all.extend(failover(24)),
            Self::NoQuorum => all.extend(failover(299).into_iter().chain([
                (39, Kind::NodeDead, "node lb3", "is silent on all links", "cluster"),
                (39, Kind::LeaseExpired, "vip public", EXPIRED, "cluster"),
                (39, Kind::LeaseExpired, "vip internal", EXPIRED, "cluster"),
                (
                    39,
                    Kind::QuorumLost,
                    "cluster",
                    "this node has lost the quorum, because it hears no majority with a leader; \
                     `lvsd status` names the silent nodes",
                    "cluster",
                ),
            ])),
        }
        let events = (1..).zip(all).map(|(id, (ago, kind, object, what, cause))| Event {
            id,
            at: before(ago),
            kind,
            former_kind: kind.former_name().map(Into::into),
            object: object.into(),
            what: what.into(),
            cause: cause.into(),
            subkind: None,
            earlier_start: None,
            is_of_fault: false,
        });
        let mut events: Vec<_> = events.collect();
        events.reverse();
        events
    }
}

fn healthy() -> Status {
    let since = before(UPTIME);
    let address = |vip| if vip == "public" { "192.0.2.10" } else { "198.51.100.10" };
    let vips = [("public", "lb1"), ("internal", "lb2")].map(|(name, owner)| {
        let addresses = vec![format!("{}/24", address(name)).parse().unwrap()];
        let mut vip = Vip { name: name.into(), addresses, interface: "eth0".into(), ..Vip::default() };
        place(&mut vip, Some(owner), since, "its owner is the preferred director");
        vip
    });
    let services = SERVICES.map(|(name, vip, port, prefix, network, rate)| {
        let realservers = (1..=5).map(|number| Realserver {
            address: format!("10.0.{network}.{number}:{port}").parse().unwrap(),
            since,
            active: u32::from(rate) * (18 + number * 3 % 5) / 20,
            reason_kind: ReasonKind::ChecksPass,
            ..realserver(&format!("{prefix}{number}"), RealserverState::Up, "its checks pass")
        });
        let rate = f64::from(rate);
        Service {
            address: format!("{}:{port}", address(vip)),
            vip: Some(vip.into()),
            since,
            min_serving: 0,
            traffic: Traffic {
                connections_per_second: rate,
                bytes_in_per_second: rate * 1_900.0,
                bytes_out_per_second: rate * 41_000.0,
            },
            ..service(name, ServiceState::Up, "5 of 5 realservers serve", realservers.collect())
        }
    });
    let mut status = Status {
        node: "lb2".into(),
        version: env!("CARGO_PKG_VERSION").into(),
        counters_at: Some(before(1)),
        counters_everywhere_at: Some(before(2)),
        findings: Vec::new(),
        cluster: Some(Cluster {
            since,
            dc: Some("lb2".into()),
            policy: Policy::Stop,
            tie_break: None,
            risks: Vec::new(),
            voters: Some(3),
            votes: 3,
            nodes: NODES.map(director).into(),
            rejected: [].into(),
            unknown_senders: 0,
            ..cluster()
        }),
        vips: vips.into(),
        routed_vips: Vec::new(),
        services: services.into(),
        ..rich()
    };
    status.config.loaded_at = since;
    status
}

fn director(name: &str) -> Node {
    let mut node = node(name, Role::Director, NodeState::Online, Some(0.1), &[LinkState::Up; 2]);
    node.since = before(UPTIME);
    node.peers_heard = NODES.map(Into::into).into();
    for (network, link) in (1..).zip(&mut node.links) {
        link.address = format!("10.9.{network}.{}", &name[2..]).parse().unwrap();
        link.since = node.since;
        link.lost = 0;
    }
    if name == "lb2" {
        return Node { links: Vec::new(), last_heard_seconds: Some(0.0), ..node };
    }
    let sync = Sync { sent: sync(655), received: sync(if name == "lb1" { 4_500 } else { 0 }) };
    Node { sync: Some(sync), version: Some(env!("CARGO_PKG_VERSION").into()), ..node }
}

pub(crate) fn place(vip: &mut Vip, owner: Option<&str>, since: Timestamp, reason: &str) {
    vip.previous_owner = std::mem::replace(&mut vip.owner, owner.map(Into::into));
    vip.mine = owner == Some("lb2");
    vip.since = since;
    vip.reason = reason.into();
    vip.lease = if vip.mine { LeaseState::Held } else { LeaseState::None };
    vip.lease_remaining_seconds = vip.mine.then_some(0.83);
    vip.moves_total += 1;
}

/// Lets the node at `position` fall silent `ago` seconds ago.
pub(crate) fn kill(status: &mut Status, position: usize, ago: u16) {
    let name = NODES[position];
    let cluster = status.cluster.as_mut().unwrap();
    let node = &mut cluster.nodes[position];
    node.state = NodeState::Dead;
    node.since = before(ago.into());
    node.last_heard_seconds = Some(ago.into());
    node.sync = None;
    node.version = None;
    let noticed = node.since + SignedDuration::from_secs(1);
    for link in &mut node.links {
        link.state = LinkState::Down;
        link.since = noticed;
    }
    for node in &mut cluster.nodes {
        node.peers_heard.retain(|it| it != name);
    }
    cluster.votes -= 1;
    if cluster.votes < cluster.votes_needed {
        cluster.quorate = false;
        cluster.dc = None;
        cluster.since = noticed;
    }
    for vip in &mut status.vips {
        vip.obstacles.insert(name.into(), "it is not heard".into());
        if !cluster.quorate {
            vip.changed_at = Some(noticed);
            place(vip, None, vip.since, "no quorum, so the owner is unknown");
            vip.lease = LeaseState::Requested;
            vip.previous_owner = None;
        } else if vip.owner.as_deref() == Some(name) {
            place(vip, Some("lb2"), noticed, &format!("{name} had no connection to the leader"));
        }
    }
}

/// Lets the checks of the realserver at `position` fail.
pub(crate) fn fail(service: &mut Service, position: usize) {
    let it = &mut service.realservers[position];
    it.state = RealserverState::Down;
    it.since = before(252);
    it.effective_weight = 0;
    it.in_kernel = false;
    it.active = 0;
    it.inactive = 0;
    it.reason = "its checks fail with L7STS 503 Service Unavailable (53 failures in a row)".into();
    it.reason_kind = ReasonKind::QuotesCheck;
    it.check = Some(Box::new(Check {
        code: "L7STS".into(),
        detail: "503 Service Unavailable".into(),
        seconds: 0.0043,
        at: before(2),
        request: Some(format!("GET http://{}/\u{2026}", it.address).into()),
        timeout_seconds: None,
        is_answer: true,
    }));
    service.serving -= 1;
    service.since = it.since;
    let reason = match usize::try_from(service.serving).unwrap() {
        0 => ServiceReason::NoRealserver,
        serving => ServiceReason::Serving { serving, all: 5, failing: 5 - serving, waiting: 0 },
    };
    service.state = reason.state();
    service.reason = reason.to_string();
}

pub(crate) fn cut_off(status: &mut Status) {
    kill(status, 0, 40);
    kill(status, 2, 40);
    for service in &mut status.services {
        (0..5).for_each(|position| fail(service, position));
        service.since = before(35);
        for it in &mut service.realservers {
            it.since = service.since;
            it.reason = "its checks fail with L4TOUT no connection within 1s (12 failures in a row)".into();
            let check = it.check.as_mut().unwrap();
            check.code = "L4TOUT".into();
            check.detail = "no connection within 1s".into();
            check.seconds = 1.0;
            check.is_answer = false;
        }
    }
    status.cluster.as_mut().unwrap().cut_off =
        Some(CutOff { since: before(39), ping_hosts: 1, realservers: 40, no_carrier: false });
}

fn drain(service: &mut Service, position: usize) {
    let it = &mut service.realservers[position];
    it.state = RealserverState::Draining;
    it.since = before(480);
    it.effective_weight = 0;
    it.active = 37;
    it.reason = format!("drained by alice on lb1 at {}", it.since).into();
    it.reason_kind = ReasonKind::Other;
    let by = Some("alice".into());
    let node = Some("lb1".into());
    let at = Some(it.since);
    it.overrides = vec![Override {
        action: OverrideAction::Drain,
        weight: None,
        by,
        node,
        at,
        until: None,
        local: false,
    }];
    service.serving = 4;
    service.reason = "4 of 5 realservers serve".into();
}

/// Attributes traffic and connections to the owners of the VIPs. The peers get the same results of checks as this director.
fn route_traffic(status: &mut Status) {
    let problems = problems_of(status);
    let nodes = status.cluster.as_mut().map_or_default(|it| &mut it.nodes[..]);
    for node in nodes.iter_mut().filter(|node| node.version.is_some()) {
        node.problems.clone_from(&problems);
    }
    for service in &mut status.services {
        let Some(vip) = status.vips.iter().find(|vip| service.vip.as_ref() == Some(&vip.name)) else {
            continue;
        };
        let traffic = if vip.mine { service.traffic } else { std::mem::take(&mut service.traffic) };
        if let Some(owner) = nodes.iter_mut().find(|node| vip.owner.as_ref() == Some(&node.name)) {
            owner.traffic = owner.traffic + traffic;
            service.elsewhere = if vip.mine { Traffic::default() } else { traffic };
        }
        for it in &mut service.realservers {
            let gets_clients = vip.owner.is_some() && it.effective_weight > 0;
            it.figures.rate_everywhere = Some(if gets_clients { it.active.div_ceil(5) } else { 0 });
            it.figures.downtime_seconds = Some(if it.state == RealserverState::Down { 252 } else { 0 });
            (it.active_everywhere, it.inactive_everywhere) =
                if vip.owner.is_some() { (it.active, it.inactive) } else { (0, 0) };
        }
    }
}

/// The problems that follow from the cluster and the services of a status.
fn problems_of(status: &Status) -> Vec<Finding> {
    let before = ProblemStarts::default();
    let mut list = ProblemList::new(&before, status.generated_at);
    if let Some(cluster) = &status.cluster {
        list.cluster(cluster, &status.vips, false, &status.config.path);
    }
    list.vip_monitors(status);
    list.services(&status.services);
    list.finish().0
}
