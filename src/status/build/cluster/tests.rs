//! The status of a cluster, as derived from the report of its core.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use failover::cib::Document;
use failover::core::{LinkView, Notice, View};
use failover::message::{NodeStatus, ReplicaStatus};
use failover::{Connectivity, FormatLevel, NodeSet, NotReady, PlacementReason, Role, Term, VipFault};

use super::*;
use crate::cluster::ClusterEvent;
use crate::cluster::cib::ClusterState;
use crate::cluster::cib::ConnectivityChecks;
use crate::config::Config;
use crate::status::sample::{before, now};

const FILE: &str = r#"
[cluster]
name = "web"
nodes = [
  { name = "a", links = ["192.0.2.21", "198.51.100.21"] },
  { name = "b", links = ["192.0.2.22", "198.51.100.22"] },
  { name = "c", links = ["192.0.2.23", "198.51.100.23"], role = "witness" },
]
[[vip]]
name = "web"
addresses = ["203.0.113.5/24"]
interface = "eth0"
[[vip]]
name = "mail"
addresses = ["203.0.113.6/24"]
interface = "eth0"
prefer = { a = "never" }
"#;

/// The committed document, with the declarations of the file.
const DOCUMENT: &str = r#"
version = "0.1.0"
[properties]
no_quorum_policy = "stop"
[[node]]
name = "a"
[[node]]
name = "b"
[[node]]
name = "c"
role = "witness"
[[vip]]
name = "web"
addresses = ["203.0.113.5/24"]
interface = "eth0"
migration_threshold = 3
failure_timeout = "10m"
[[vip]]
name = "mail"
addresses = ["203.0.113.6/24"]
interface = "eth0"
migration_threshold = 3
failure_timeout = "10m"
prefer = { a = "never" }
"#;

/// The time of the report.
const MOMENT: BootTime = BootTime::from_origin(Duration::from_secs(100));

fn id(index: usize) -> NodeId {
    NodeId::new(index).unwrap()
}

fn node(name: &str, state: NodeState, silence: Option<u64>) -> NodeView {
    NodeView {
        member: failover::MemberId::of_slot(id("abc".find(name).unwrap())),
        is_voter: true,
        name: name.to_owned(),
        role: Role::Director,
        state,
        silence: silence.map(Duration::from_millis),
        connected_since: None,
        distrusted_until: None,
        format_level: FormatLevel(5),
        late: 2,
        status: NodeStatus {
            config_digest: 7,
            peers_heard: [id(0), id(1)].into_iter().collect::<NodeSet>(),
            connectivity: Connectivity { pings: 1, realservers: 4 },
            ..NodeStatus::default()
        },
        lease: Some(Duration::from_secs(1)),
        document: Some(ReplicaStatus::default()),

        links: vec![
            LinkView { up: true, received: 9, lost: 1 },
            LinkView { up: false, received: 3, lost: 4 },
        ],
    }
}

fn vip_view(name: &str, owner: Option<NodeId>, lease: core::LeaseState) -> VipView {
    VipView {
        id: VipId::of(name),
        owner,
        is_requested_by_peer: false,
        moved_to: None,
        reserved_for: None,
        unmanaged: false,
        reason: Some(PlacementReason::Preferred),
        lease,
    }
}

/// A report of `a`, which owns `web`. `b` owns `mail`.
fn report() -> ClusterReport {
    let held = core::LeaseState::Held { since: MOMENT, until: MOMENT + Duration::from_millis(800) };
    let me = NodeView { links: Vec::new(), ..node("a", NodeState::Online, Some(0)) };
    let witness = NodeView { role: Role::Witness, ..node("c", NodeState::Unknown, None) };
    ClusterReport {
        at: MOMENT,
        view: View {
            quorate: true,
            leader: Some(id(0)),
            term: Term(7),
            needed: 2,
            voters: 3,
            spares: NodeSet::default(),
            initdead: Duration::ZERO,
            document: Document::read(Term(7), DOCUMENT.as_bytes()).unwrap(),
            unstored: None,
            slow_write: None,
            pair: None,
            returned: None,
            missing: Missing::default(),
            format_level: FormatLevel(1),
            nodes: vec![me, node("b", NodeState::Online, Some(100)), witness],
            vips: vec![
                vip_view("web", Some(id(0)), held),
                vip_view("mail", Some(id(1)), core::LeaseState::None),
            ],
        },
        announced: vec![(VipId::of("web"), thread::Announced { times: 5, ..thread::Announced::default() })],
        rejections: vec![("bad_mac", 3)],
        unknown_senders: 1,
        storage_errors: Vec::new(),
        enforced: Vec::new(),
        enforcement_error: None,
        left: false,
        yielded: Vec::new(),
        refused: Vec::new(),
        staying: Vec::new(),
        unreachable_fallbacks: BTreeSet::new(),
        duplicates: NodeSet::default(),
    }
}

/// The status 50 ms after a report.
fn cluster_status(report: &ClusterReport, history: &History) -> (Cluster, Vec<Vip>) {
    let config = Config::parse(Path::new("f"), FILE.as_bytes()).unwrap();
    let names = Names::of(&config);
    let moment = report.at + Duration::from_millis(50);
    let state = ClusterState {
        report: Arc::new(report.clone()),
        checks: ConnectivityChecks::pinging(0),
        without: None,
    };
    let takeovers = state.takeovers();
    let snapshot = ClusterSnapshot {
        names: &names,
        me: id(0),
        report: Arc::clone(&state.report),
        sync: Arc::default(),
        summaries: BTreeMap::new(),
        keys: cluster::KeyState::default(),
        history,
        takeovers,
        placements: state.predict(state.committed()),
        moment,
        now: now(),
    };
    let cluster = snapshot.cluster(config.cluster.as_ref().unwrap(), Traffic::default());
    (cluster, config.vips.iter().map(|vip| snapshot.vip(vip)).collect())
}

#[test]
fn the_status_shows_the_view_of_the_core() {
    let (cluster, vips) = cluster_status(&report(), &History::new(before(9)));
    assert_eq!((cluster.quorate, cluster.dc.as_deref(), cluster.term), (true, Some("a"), 7));
    assert_eq!((cluster.votes, cluster.votes_needed, &cluster.policy), (2, 2, &status::Policy::Stop));
    assert_eq!(cluster.rejected, [("bad_mac".to_owned(), 3)].into());
    let states: Vec<_> =
        cluster.nodes.iter().map(|it| (it.name.as_str(), it.role.clone(), it.state.into_str())).collect();
    let expected = [
        ("a", status::Role::Director, "online"),
        ("b", status::Role::Director, "online"),
        ("c", status::Role::Witness, "unknown"),
    ];
    assert_eq!(states, expected);
    let heard: Vec<_> = cluster.nodes.iter().map(|node| node.last_heard_seconds).collect();
    assert_eq!(heard, [Some(0.0), Some(0.15), None], "the age of the report is included");
    let links: Vec<_> = cluster.nodes[1]
        .links
        .iter()
        .map(|it| (it.address.to_string(), it.state.into_str(), it.lost))
        .collect();
    assert_eq!(links, [("192.0.2.22".to_owned(), "up", 1), ("198.51.100.22".to_owned(), "down", 4)]);
    let matches: Vec<_> = cluster.nodes.iter().map(|node| node.config_match).collect();
    assert_eq!(matches, [Some(true), Some(true), None]);

    let [web, mail] = vips.try_into().unwrap();
    assert_eq!((web.owner.as_deref(), web.mine, web.lease), (Some("a"), true, LeaseState::Held));
    assert_eq!(web.lease_remaining_seconds, Some(0.75));
    assert_eq!(web.announced.map(|it| it.times), Some(5));
    assert_eq!(web.obstacles, [("c".to_owned(), "it is a witness, it is not heard".to_owned())].into());
    assert_eq!((mail.owner.as_deref(), mail.mine, mail.lease_remaining_seconds), (Some("b"), false, None));
    assert_eq!(mail.obstacles["a"], "lvsd.toml has prefer = \"never\" for it");
    assert_eq!(mail.banned, ["a"]);
}

#[test]
fn without_quorum_a_node_shows_only_its_own_vips() {
    use failover::core::LeaseState::{Held, None as Nothing, Releasing, Requested};
    let held = Held { since: MOMENT, until: MOMENT };
    // (name, quorate, placed owner, lease of this node, owner in the status, mine)
    let table = [
        ("it is being acquired", true, Some(0), Requested, Some("a"), false),
        ("it is being released", true, Some(1), Releasing, Some("b"), false),
        ("without quorum, released", false, Some(0), Nothing, None, false),
        ("without quorum, outdated placement", false, Some(1), Nothing, None, false),
        ("without quorum, still held", false, Some(1), held, Some("a"), true),
        ("no owner", true, None, Nothing, None, false),
    ];
    for (name, quorate, owner, here, expected_owner, mine) in table {
        let mut report = report();
        report.view.quorate = quorate;
        report.view.vips[0] = vip_view("web", owner.map(id), here);
        let (_, vips) = cluster_status(&report, &History::new(now()));
        assert_eq!((vips[0].owner.as_deref(), vips[0].mine), (expected_owner, mine), "{name}");
    }
}

#[test]
fn each_obstacle_has_a_description() {
    let web = VipId::of("web");
    let with = |change: fn(&mut NodeView)| {
        let mut node = node("b", NodeState::Online, Some(0));
        change(&mut node);
        node
    };
    let mut faulty = node("b", NodeState::Online, Some(0));
    faulty.status.faults = vec![(web, VipFault::LinkDown)];
    let table = [
        (with(|_| {}), None),
        (with(|it| it.state = NodeState::Suspect), None),
        (with(|it| it.state = NodeState::Leaving), Some("it has left")),
        (with(|it| it.state = NodeState::Left), Some("it has left")),
        (with(|it| it.state = NodeState::Dead), Some("it is not heard")),
        (
            with(|it| it.status.not_ready = Some(NotReady::Ipvs)),
            Some("its kernel lacks services or connections"),
        ),
        (with(|it| it.status.config_digest = 8), Some("its file differs from that of most nodes")),
        (faulty, Some("its interface has no carrier")),
    ];
    for (node, expected) in table {
        let mut report = report();
        report.view.nodes[1] = node;
        report.view.nodes[2] =
            NodeView { role: Role::Witness, ..self::node("c", NodeState::Online, Some(0)) };
        let (_, vips) = cluster_status(&report, &History::new(now()));
        assert_eq!(vips[0].obstacles.get("b").map(String::as_str), expected);
    }
}

#[test]
fn constraints_and_standby_are_shown_as_obstacles() {
    let away = "[[location]]\nid = \"away\"\nvip = \"web\"\nscore = \"never\"\n\
                all = [{ attribute = \"#uname\", operation = \"eq\", value = \"b\" }]\n";
    let standby = DOCUMENT.replace("name = \"b\"\n", "name = \"b\"\nstandby = true\n");
    let table = [(format!("{DOCUMENT}{away}"), "location away"), (standby, "it is in standby")];
    for (document, expected) in table {
        let mut report = report();
        report.view.document = Document::read(Term(7), document.as_bytes()).unwrap();
        let (_, vips) = cluster_status(&report, &History::new(now()));
        assert_eq!(vips[0].obstacles["b"], expected);
    }
}

#[test]
fn times_and_counts_of_changes_are_shown() {
    let mut history = History::new(before(900));
    let vip = VipId::of("mail");
    let to = Some(id(1));
    let notices = [
        Notice::Placed { vip, from: None, to, reason: PlacementReason::Unowned },
        Notice::NodeUp(id(1)),
        Notice::LinkDown(id(1), LinkId(1)),
    ];
    for (seconds, notice) in (1..).zip(notices) {
        history.record(&ClusterEvent::Notice(notice), before(seconds));
    }
    let mac = [2, 0, 0, 0, 0, 9];
    history.record(
        &ClusterEvent::AddressInUse(VipId::of("web"), "203.0.113.6".parse().unwrap(), mac),
        before(4),
    );
    history.record(
        &ClusterEvent::AddressInUse(VipId::of("web"), "203.0.113.5".parse().unwrap(), mac),
        before(601),
    );
    let (cluster, vips) = cluster_status(&report(), &history);
    assert_eq!((vips[0].since, vips[1].since), (before(900), before(1)));
    let peer = &cluster.nodes[1];
    assert_eq!((peer.since, peer.links[0].since, peer.links[1].since), (before(2), before(900), before(3)));
    assert_eq!((vips[0].moves_total, vips[1].moves_total), (0, 1));
    let [old, recent] = [5, 6].map(|host| [203, 0, 113, host].into());
    assert_eq!(history.conflicts.current(recent, before(0)), Some((mac, before(4))));
    assert_eq!(history.conflicts.current(old, before(0)), None, "the conflict is too old");
    assert_eq!([old, recent].map(|it| history.conflicts.count(it)), [1, 1], "old conflicts are counted, too");
}

#[test]
fn a_vip_tells_what_it_waits_for() {
    let mut report = report();
    let vip = |delay: &str| {
        let file =
            format!("name = \"web\"\nprefer = {{ a = 200 }}{delay}\naddresses = [\"203.0.113.5/24\"]\n");
        DOCUMENT.replace("name = \"web\"\naddresses = [\"203.0.113.5/24\"]\n", &file)
    };
    report.view.document = Document::read(Term(7), vip("").as_bytes()).unwrap();
    report.view.vips[0] = vip_view("web", Some(id(1)), core::LeaseState::None);
    let awaits = |report: &ClusterReport| {
        let (_, vips) = cluster_status(report, &History::new(now()));
        vips[0].awaits.clone().map(|awaited| (awaited.node, awaited.why))
    };
    assert_eq!(awaits(&report), None, "it moves at once");

    report.view.nodes[0].status.not_ready = Some(NotReady::Checks);
    report.view.missing =
        Missing { connections: [id(1)].into_iter().collect(), checks: true, packets: false };
    let why =
        "it does not have the connections of b yet, its checks have not been repeated since it returned";
    assert_eq!(awaits(&report), Some(("a".to_owned(), why.to_owned())));
}

#[test]
fn nodes_are_matched_by_id_and_only_voters_count() {
    let mut report = report();
    report.view.nodes.remove(1);
    report.view.nodes[1].state = NodeState::Online;
    report.view.nodes[1].is_voter = false;
    let (cluster, _) = cluster_status(&report, &History::new(before(9)));
    let nodes: Vec<_> = cluster.nodes.iter().map(|it| (it.name.as_str(), it.voter)).collect();
    assert_eq!((nodes, cluster.votes), (vec![("a", true), ("c", false)], 1));
    assert!(cluster.remark(&cluster.nodes[1]).starts_with("no vote"));
}

#[test]
fn the_reason_of_a_placement_stays_true_after_the_former_owner_has_recovered() {
    let fault = |fault| PlacementReason::Fault(id(1), fault);
    for (reason, expected) in [
        (PlacementReason::Dead(id(1)), "b had no connection to the leader"),
        (PlacementReason::Connectivity(id(1)), "b had worse connectivity"),
        (fault(VipFault::LinkDown), "b could not own it (its interface had no carrier)"),
        (fault(VipFault::Monitor), "b could not own it (a monitor of the VIP did not pass)"),
        (PlacementReason::Left(id(1)), "b was stopped"),
    ] {
        let mut report = report();
        report.view.vips[0].reason = Some(reason);
        assert_eq!(cluster_status(&report, &History::new(now())).1[0].reason, expected);
    }
}

#[test]
fn an_outage_starts_the_age_of_a_vip_but_is_no_move() {
    let web = VipId::of("web");
    let mut history = History::new(before(900));
    let mut ages_after = |notice: Notice, seconds| {
        let mut report = report();
        report.view.quorate = !matches!(notice, Notice::Quorum(false));
        history.record(&ClusterEvent::Notice(notice), before(seconds));
        let (_, vips) = cluster_status(&report, &history);
        assert!(vips.iter().all(|vip| vip.since == before(900) && vip.moves_total == 0));
        [vips[0].last_change(), vips[1].last_change()]
    };
    // This director holds the lease of the first VIP.
    assert_eq!(ages_after(Notice::Quorum(false), 20), [before(900), before(20)]);
    assert_eq!(ages_after(Notice::Quorum(true), 9), [before(900); 2]);
    assert_eq!(ages_after(Notice::Acquired(web), 8), [before(8), before(900)]);
}
