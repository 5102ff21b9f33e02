//! Examples for tests.

#![expect(
    clippy::assigning_clones,
    clippy::indexing_slicing,
    clippy::missing_panics_doc,
    clippy::unwrap_used,
    reason = "only tests use this module"
)]

pub mod floating;
pub(crate) mod scenario;

use jiff::{SignedDuration, Timestamp};

use super::cluster::{
    Announced, Cib, Cluster, Conflict, Connectivity, LeaseState, Link, LinkState, Node, NodeState, Sync,
    SyncDirection, SyncState,
};
use super::code::Code;
use super::summary::Traffic;
use super::{
    ActiveConfig, Awaited, Check, CheckCounters, Finding, ForwardingMethod, Health, Histogram, Policy,
    Protocol, Realserver, RealserverState, ReasonKind, Role, RouteState, RoutedVip, RoutedVipDirector,
    RowFigures, Service, ServiceState, Snat, Status, Topic, Vip,
};

pub use scenario::Scenario;

/// The current time in tests.
#[must_use]
pub fn now() -> Timestamp {
    "2026-11-21T02:00:00Z".parse().unwrap()
}

#[must_use]
pub fn before(seconds: i64) -> Timestamp {
    now() - SignedDuration::from_secs(seconds)
}

/// A test string with characters that terminals, browsers and Prometheus would interpret unless escaped.
pub(crate) const HOSTILE: &str = "<script>\"x'&\\\n\r\u{1b}[31m\u{9b}\u{202e}\u{0}</script>";

pub(crate) fn realserver(name: &str, state: RealserverState, reason: &str) -> Realserver {
    use RealserverState::{Disabled, Down, Draining, Failing, Held, Probing};
    let serves = !matches!(state, Probing | Down | Draining | Disabled);
    let (code, detail, seconds) = match state {
        Failing => ("L7STS", "503 Service Unavailable", 0.0043),
        Down | Held => ("L4TOUT", "no answer within 3s", 3.0),
        _ => ("L7OK", "200 OK", 0.0012),
    };
    let check = Check {
        code: code.into(),
        detail: detail.into(),
        seconds,
        at: before(2),
        request: None,
        timeout_seconds: None,
        is_answer: false,
    };
    Realserver {
        name: name.into(),
        address: "192.168.71.150:80".parse().unwrap(),
        forward: ForwardingMethod::Nat,
        state,
        reason: reason.into(),
        reason_kind: ReasonKind::Other,
        since: before(if state == RealserverState::Up { 100_000 } else { 252 }),
        weight: 2,
        effective_weight: if serves { 2 } else { 0 },
        in_kernel: state != Down,
        in_file: true,
        other_role: false,
        active: if serves { 3 } else { 0 },
        inactive: 12,
        active_everywhere: if serves { 3 } else { 0 },
        inactive_everywhere: 12,
        connections_total: 4711,
        figures: RowFigures::default(),
        source_ports_used: None,
        persistence: None,
        check: (state != Probing).then(|| check.into()),
        path: None,
        overrides: Vec::new(),
    }
}

pub(crate) fn service(
    name: &str,
    state: ServiceState,
    reason: &str,
    realservers: Vec<Realserver>,
) -> Service {
    let serving = realservers.iter().filter(|it| it.effective_weight > 0).count();
    Service {
        name: name.into(),
        address: "192.168.71.205:80".into(),
        vip: Some("web".into()),
        protocol: Protocol::Tcp.into(),
        scheduler: "wlc".into(),
        forward: "nat".into(),
        state,
        reason: reason.into(),
        since: before(252),
        serving: u32::try_from(serving).unwrap(),
        handshakes_fail: false,
        syn_burst_connections: None,
        recovered_at: None,
        other_vips: Vec::new(),
        min_serving: 3,
        connections_total: 123_456,
        packets_in_total: 1_234_560,
        packets_out_total: 2_469_120,
        bytes_in_total: 98_764_800,
        bytes_out_total: 3_209_856_000,
        traffic: Traffic {
            connections_per_second: 1_234.0,
            bytes_in_per_second: 5.4e6,
            bytes_out_per_second: 8.1e7,
        },
        elsewhere: Traffic::default(),
        check_duration: Histogram {
            count: 40_000,
            sum_seconds: 52.5,
            buckets: vec![(0.001, 39_000), (0.005, 990)],
        },
        realservers,
    }
}

fn problem(severity: Health, object: &str, what: &str) -> Finding {
    let command = format!("lvsd explain {object}");
    Code::StatusProblem.finding(object, what, command).into_problem(severity, before(252))
}

fn node(name: &str, role: Role, state: NodeState, silence: Option<f64>, links: &[LinkState]) -> Node {
    let link = |(number, state): (u64, &LinkState)| Link {
        address: format!("192.168.{number}.202").parse().unwrap(),
        state: *state,
        since: before(252),
        received: 45_000,
        lost: number,
    };
    Node {
        name: name.into(),
        role,
        voter: true,
        retiring: false,
        state,
        since: before(9_000),
        last_heard_seconds: silence,
        late: 0,
        config_match: Some(true),
        realservers_match: Some(true),
        cib: Some(cib("0.3.1", "5c0ffee05c0ffee0")),
        cib_match: Some(true),
        deadtime_match: Some(true),
        not_ready: None,
        distrusted_until: None,
        peers_heard: ["litsha21", "litsha22", "litsha23"].map(Into::into).into(),
        connectivity: Connectivity { pings: 1, realservers: 2 },
        faults: [].into(),
        links: (68..).zip(links).map(link).collect(),
        sync: None,
        traffic: Traffic::default(),
        problems: Vec::new(),
        impaired_services: None,
        version: None,
        clock_offset_seconds: None,
        missing_connections: 0,
    }
}

fn sync(connections: u64) -> SyncDirection {
    SyncDirection {
        state: SyncState::Complete,
        reason: None,
        since: before(252),
        connections,
        connections_total: connections,
        last_message_seconds: Some(0.3),
        lost: 0,
    }
}

fn cib(version: &str, digest: &str) -> Cib {
    Cib { version: version.into(), term: 7, digest: digest.into(), committed: true }
}

/// A test fixture: the status of a cluster with problems.
pub(crate) fn cluster() -> Cluster {
    use LinkState::{Down, Up};
    let second = Node {
        late: 3,
        config_match: Some(false),
        cib: Some(cib("0.3.0", "0ddba110ddba1100")),
        cib_match: Some(false),
        not_ready: Some("its first checks have not finished".into()),
        distrusted_until: Some(before(-25)),
        peers_heard: ["litsha22".into(), "litsha23".into()].into(),
        faults: [("spare".into(), "its interface has no carrier".into())].into(),
        sync: Some(Sync { sent: sync(1_204), received: sync(0) }),
        problems: vec![problem(Health::Degraded, "file", "lvsd refused the changed file")],
        ..node("litsha22", Role::Director, NodeState::Online, Some(0.12), &[Up, Down])
    };
    Cluster {
        quorate: true,
        since: before(9_000),
        dc: Some("litsha21".into()),
        term: 7,
        policy: Policy::Freeze,
        tie_break: Some("ping".into()),
        pair: None,
        risks: vec!["no_quorum_policy = \"freeze\": two may answer at once".into()],
        cib: cib("0.3.1", "5c0ffee05c0ffee0"),
        voters: None,
        missing_voters: Vec::new(),
        votes: 2,
        abstaining: Vec::new(),
        votes_needed: 2,
        nodes: vec![
            node("litsha21", Role::Director, NodeState::Online, Some(0.0), &[]),
            second,
            Node {
                peers_heard: Vec::new(),
                ..node("litsha23", Role::Witness, NodeState::Dead, Some(252.0), &[Down, Down])
            },
        ],
        rejected: [("bad_mac".into(), 1), ("replayed".into(), 12), ("short".into(), 0)].into(),
        unknown_senders: 3,
        cut_off: None,
        storage_error: None,
        slow_write_seconds: None,
        enforcement_error: None,
        sync_error: None,
        age_seconds: 0.1,
    }
}

fn vips() -> Vec<Vip> {
    let vip = |name: &str, owner: Option<&str>, reason: &str| Vip {
        name: name.into(),
        addresses: vec!["192.168.71.205/24".parse().unwrap(), "2001:db8::205/64".parse().unwrap()],
        interface: "eth0".into(),
        owner: owner.map(Into::into),
        previous_owner: None,
        changed_at: None,
        mine: owner == Some("litsha21"),
        since: before(9_000),
        reason: reason.into(),
        lease: if owner == Some("litsha21") { LeaseState::Held } else { LeaseState::None },
        lease_remaining_seconds: (owner == Some("litsha21")).then_some(0.83),
        moved_to: None,
        reserved_for: None,
        unmanaged_at: None,
        obstacles: [("litsha23".into(), "it is a witness".into())].into(),
        with: None,
        monitors: Vec::new(),
        isolated: Vec::new(),
        pending: false,
        assignment_failed: Vec::new(),
        missing_addresses: Vec::new(),
        has_routes: false,
        incomplete_on: Vec::new(),
        failed_on: Vec::new(),
        banned: Vec::new(),
        awaits: None,
        announced: None,
        conflicts: Vec::new(),
        moves_total: 2,
        last_move: None,
        conflicts_total: 0,
        snat: None,
    };
    let announced = Announced {
        times: 5,
        asked: vec!["192.168.71.1".into(), "192.168.71.2".into()],
        confirmed: vec!["192.168.71.1".into()],
    };
    let snat = Snat {
        rules: vec!["udp to port 161 of 192.168.4.0/24 by eth0, source 192.168.71.205".into()],
        active: true,
    };
    let conflict =
        Conflict { address: "192.168.71.205".into(), mac: "02:00:00:00:00:09".into(), at: before(30) };
    vec![
        Vip {
            announced: Some(announced),
            snat: Some(snat),
            ..vip("web", Some("litsha21"), "its owner is the preferred director")
        },
        Vip {
            awaits: Some(Awaited { node: "litsha21".into(), why: "litsha21 has just returned".into() }),
            moved_to: Some("litsha22".into()),
            conflicts: vec![conflict],
            conflicts_total: 1,
            ..vip("mail", Some("litsha22"), "an operator moved it")
        },
        Vip {
            obstacles: [
                ("litsha21".into(), "its interface has no carrier".into()),
                ("litsha23".into(), "it is a witness".into()),
            ]
            .into(),
            ..vip("spare", None, "no director can own it")
        },
    ]
}

#[must_use]
pub fn routed_vip() -> RoutedVip {
    let director = |node: &str, advertised, serving, reason: &str| RoutedVipDirector {
        node: node.into(),
        advertised: Some(advertised),
        serving: Some(serving),
        selection_match: Some(serving == 2),
        reason: reason.into(),
    };
    RoutedVip {
        name: "anycast".into(),
        addresses: vec!["203.0.113.1".parse().unwrap(), "2001:db8:1::1".parse().unwrap()],
        state: RouteState::Advertised,
        since: before(252),
        reason: "can serve 2 of 2 services".into(),
        services: 2,
        directors: vec![
            director("litsha21", true, 2, "can serve 2 of 2 services"),
            director("litsha22", false, 1, "litsha21 can serve 2 of 2 services, and litsha22 only 1"),
        ],
    }
}

/// A test fixture: a status that uses every field.
#[must_use]
pub fn rich() -> Status {
    use RealserverState::{Disabled, Down, Draining, Failing, Held, Probing, Up};
    let good = |name| realserver(name, Up, "2 checks passed");
    Status {
        snapshot: 412,
        counters_at: None,
        counters_everywhere_at: None,
        generated_at: before(1),
        node: "litsha21".into(),
        version: "0.1.0".into(),
        health: Health::Critical,
        problems: vec![
            problem(Health::Critical, "service imap", "nobody serves it: both realservers are down"),
            problem(
                Health::Degraded,
                "service http",
                "2 of 6 pass their checks; 3 serve, since at least 3 must",
            ),
            problem(Health::Degraded, "realserver http/litstat2", "no answer within 3s; look at it"),
        ],
        causes: None,
        causes_omitted: None,
        findings: vec![Finding {
            code: "backup_only".into(),
            object: "host".into(),
            severity: Health::Ok,
            since: Timestamp::UNIX_EPOCH,
            topic: Topic::Other,
            what: "net.ipv4.vs.backup_only is 1".into(),
            effect: "no client is served while the backup sync daemon of IPVS runs".into(),
            command: "sysctl -w net.ipv4.vs.backup_only=0".into(),
        }],
        config: ActiveConfig {
            path: "/etc/lvsd/lvsd.toml".into(),
            sha256: "3f2a91bc".repeat(8),
            loaded_at: before(14_580),
            error: None,
        },
        cluster: Some(cluster()),
        vips: vips(),
        routed_vips: vec![routed_vip()],
        checks: CheckCounters {
            made: [("L7OK".into(), 70_000), ("L4TOUT".into(), 12)].into(),
            in_flight: 3,
            held: 1,
            lateness: Histogram {
                count: 70_015,
                sum_seconds: 8.5,
                buckets: vec![(0.001, 70_000), (0.05, 10)],
            },
        },
        services: vec![
            service("https", ServiceState::Up, "", vec![good("apache1"), good("apache2")]),
            service(
                "http",
                ServiceState::Panic,
                "2 healthy, at least 3 serve",
                vec![
                    good("apache1"),
                    realserver("apache2", Failing, "1 of 3 failures"),
                    realserver("litstat1", Held, "would be down; at least 3 serve"),
                    realserver("litstat2", Down, "3 checks failed"),
                    realserver("litstat3", Draining, "root: new disk; 37 connections left"),
                    realserver("litstat4", Disabled, "root: burns"),
                    realserver("litstat5", Probing, "not checked yet"),
                ],
            ),
            service(
                "imap",
                ServiceState::Down,
                "no realserver serves",
                vec![
                    realserver("mail1", Down, "3 checks failed"),
                    realserver("mail2", Down, "3 checks failed"),
                ],
            ),
        ],
    }
}

/// A test fixture: a status without problems.
#[must_use]
pub fn healthy() -> Status {
    let mut status = rich();
    status.health = Health::Ok;
    status.problems = Vec::new();
    status.services.retain(|service| service.state == ServiceState::Up);
    status.vips.retain(|vip| vip.mine);
    if let Some(cluster) = &mut status.cluster {
        let links = [LinkState::Up, LinkState::Up];
        cluster.nodes.truncate(1);
        cluster.nodes.push(node("litsha22", Role::Director, NodeState::Online, Some(0.12), &links));
    }
    status
}

/// A test fixture: a status in which every text is `HOSTILE`, and so needs escaping.
#[must_use]
pub fn hostile() -> Status {
    let text = HOSTILE.to_owned();
    let mut status = rich();
    status.node.clone_from(&text);
    status.version.clone_from(&text);
    status.config.path.clone_from(&text);
    status.config.sha256.clone_from(&text);
    status.config.error = Some(text.clone());
    for it in &mut status.problems {
        it.object = text.as_str().into();
        it.what.clone_from(&text);
        it.command.clone_from(&text);
    }
    if let Some(cluster) = &mut status.cluster {
        cluster.dc = Some(text.clone());
        cluster.tie_break = Some(text.clone());
        cluster.policy = Policy::Other(text.clone());
        cluster.risks = vec![text.clone()];
        cluster.rejected = [(text.clone(), 1)].into();
        for it in &mut cluster.nodes {
            it.name.clone_from(&text);
            it.role = Role::Other(text.clone());
            it.not_ready = Some(text.clone());
            it.peers_heard = vec![text.clone()];
            it.faults = [(text.clone(), text.clone())].into();
        }
    }
    for it in &mut status.vips {
        it.owner = Some(text.clone());
        it.moved_to = Some(text.clone());
        it.obstacles = [(text.clone(), text.clone())].into();
        it.announced = Some(Announced { times: 1, asked: vec![text.clone()], confirmed: vec![text.clone()] });
        it.snat = Some(Snat { rules: vec![text.clone()], active: true });
        it.conflicts = vec![Conflict { address: text.clone(), mac: text.clone(), at: now() }];
        for field in [&mut it.name, &mut it.interface, &mut it.reason] {
            field.clone_from(&text);
        }
    }
    for it in &mut status.routed_vips {
        for field in [&mut it.name, &mut it.reason] {
            field.clone_from(&text);
        }
        for it in &mut it.directors {
            it.node = text.clone();
            it.reason = text.clone();
        }
    }
    for it in &mut status.services {
        it.protocol = Protocol::Other(text.clone()).into();
        let Service { name, address, scheduler, forward, reason, .. } = it;
        for field in [name, address, scheduler, forward, reason] {
            field.clone_from(&text);
        }
        for it in &mut it.realservers {
            it.forward = ForwardingMethod::Other(text.clone());
            for field in [&mut it.name, &mut it.reason] {
                *field = text.as_str().into();
            }
            if let Some(check) = &mut it.check {
                check.code.clone_from(&text);
                check.detail.clone_from(&text);
            }
        }
    }
    status
}

/// A test fixture: a status with many realservers in `services` services, all in the same state and with long texts.
#[must_use]
pub fn many(realservers: usize, services: usize, state: RealserverState) -> Status {
    let long = "0123456 89".repeat(20);
    let of_service = if state == RealserverState::Up { ServiceState::Up } else { ServiceState::Down };
    let mut status = rich();
    status.services = (0..services)
        .map(|number| {
            let list = (0..realservers / services)
                .map(|at| Realserver {
                    check: Some(Box::new(Check {
                        code: "L7STS".into(),
                        detail: long.clone(),
                        seconds: 0.01,
                        at: now(),
                        request: None,
                        timeout_seconds: None,
                        is_answer: false,
                    })),
                    ..realserver(&format!("realserver-{number}-{at}"), state, &long)
                })
                .collect();
            service(&format!("service-{number}"), of_service, &long, list)
        })
        .collect();
    let problem = |_| problem(Health::Critical, &long, &long);
    status.problems = (0..realservers).map(problem).collect();
    status
}
