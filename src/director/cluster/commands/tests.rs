use std::collections::BTreeSet;
use std::path::Path;

use failover::cib::Document;
use failover::core::{Missing, NodeView, VipView};
use failover::message::NodeStatus;
use failover::{BootTime, FormatLevel, NotReady, PlacementReason, Role, RoutedVip, Term};

use super::*;
use crate::cluster::Command;
use crate::cluster::cib::ConnectivityChecks;
use crate::cluster::cib::sample::TEXT;
use crate::cluster::fake::proposer;
use crate::config::Config;

const FILE: &str = r#"
[cluster]
name = "web"
nodes = [
  { name = "a", links = ["192.0.2.21"] },
  { name = "b", links = ["192.0.2.22"] },
  { name = "c", links = ["192.0.2.23"] },
]
[[vip]]
name = "web"
addresses = ["203.0.113.5/24"]
interface = "eth0"
"#;

type ClusterChannels = (watch::Sender<Arc<ClusterReport>>, Arc<tokio::sync::mpsc::Sender<Command>>);

fn id(index: usize) -> NodeId {
    NodeId::new(index).unwrap()
}

fn node(name: &str) -> NodeView {
    NodeView {
        member: failover::MemberId::of_slot(id("abc".find(name).unwrap())),
        is_voter: true,
        name: name.to_owned(),
        role: Role::Director,
        state: NodeState::Online,
        silence: Some(Duration::ZERO),
        connected_since: None,
        distrusted_until: None,
        format_level: FormatLevel(5),
        late: 0,
        status: NodeStatus { peers_heard: (0..3).map(id).collect(), ..NodeStatus::default() },
        lease: None,
        document: None,

        links: Vec::new(),
    }
}

/// The view of `a` in a cluster of three nodes, and the state of its lease.
fn view(owner: Option<usize>, moved_to: Option<usize>, lease: LeaseState) -> View {
    let vip = VipView {
        id: VipId::of("web"),
        owner: owner.map(id),
        is_requested_by_peer: false,
        moved_to: moved_to.map(id),
        reserved_for: None,
        unmanaged: false,
        reason: Some(PlacementReason::Moved),
        lease,
    };
    View {
        quorate: true,
        leader: Some(id(0)),
        term: Term(1),
        needed: 2,
        voters: 3,
        spares: failover::NodeSet::default(),
        initdead: Duration::ZERO,
        document: Document::read(Term(1), TEXT.as_bytes()).unwrap(),
        unstored: None,
        slow_write: None,
        pair: None,
        returned: None,
        missing: Missing::default(),
        format_level: FormatLevel(1),
        nodes: ["a", "b", "c"].map(node).into(),
        vips: vec![vip],
    }
}

const fn held() -> LeaseState {
    let time = BootTime::from_origin(Duration::ZERO);
    LeaseState::Held { since: time, until: time }
}

fn config() -> Config {
    Config::parse(Path::new("f"), FILE.as_bytes()).unwrap()
}

fn move_web(to: Option<usize>) -> ExpectedEffect {
    ExpectedEffect::Move { vip: "web".to_owned(), to: to.map(id) }
}

/// A command that does not change the document. The cluster runs until the channels are dropped.
fn command(effect: ExpectedEffect, view: View, timeout: Duration) -> (ClusterChannels, PendingCommand) {
    let report = ClusterReport {
        at: BootTime::default(),
        view,
        announced: Vec::new(),
        rejections: Vec::new(),
        unknown_senders: 0,
        storage_errors: Vec::new(),
        enforced: Vec::new(),
        enforcement_error: None,
        left: false,
        yielded: Vec::new(),
        refused: Vec::new(),
        staying: Vec::new(),
        unreachable_fallbacks: BTreeSet::new(),
        duplicates: failover::NodeSet::default(),
    };
    let (sender, report) = watch::channel(Arc::new(report));
    let (proposer, commands) = proposer(report.clone(), |base, _| Ok(base));
    let change: Change = Box::new(|_| {});
    (
        (sender, commands),
        PendingCommand {
            change,
            proposer,
            effect,
            names: Names::of(&config()),
            me: Some(id(0)),
            report,
            sync: watch::channel(Arc::default()).1,
            checks: ConnectivityChecks::pinging(0),
            timeout,
        },
    )
}

fn routed_vip(advertised: bool) -> RoutedVip {
    RoutedVip { vip: VipId::of("anycast"), advertised, serving: 1, selection: 7 }
}

#[test]
fn standby_reports_vips_that_nobody_serves() {
    let routed = "[[vip]]\nname = 'anycast'\naddresses = ['203.0.113.9/32']\nrouted = true";
    let config = Config::parse(Path::new("f"), format!("{FILE}{routed}").as_bytes()).unwrap();
    // (owner of `web`, whether another node advertises `anycast`, result)
    for (owner, advertised, expected) in [
        (Some(1), true, "is in standby and has no VIP"),
        (None, true, "is in standby; no director owns web"),
        (None, false, "is in standby; no director owns web; no director advertises anycast"),
    ] {
        let mut view = view(owner, None, LeaseState::None);
        view.nodes[1].status.routed_vips = vec![routed_vip(advertised)];
        let effect = ExpectedEffect::Standby { node: id(0), standby: true };
        assert_eq!(effect.result(&Names::of(&config), &view), expected);
    }
}

#[test]
fn an_effect_is_reached_when_the_cluster_has_settled() {
    use LeaseState::{None as Nothing, Releasing, Requested};
    // (name, effect, view, reached)
    let mut table = vec![
        ("moved away", move_web(Some(1)), view(Some(1), Some(1), Nothing), true),
        ("still being released", move_web(Some(1)), view(Some(1), Some(1), Releasing), false),
        (
            "on that node, but without a move in the document",
            move_web(Some(1)),
            view(Some(1), None, Nothing),
            false,
        ),
        ("on another node", move_web(Some(1)), view(Some(2), Some(1), Nothing), false),
        ("moved here", move_web(Some(0)), view(Some(0), Some(0), held()), true),
        ("still being acquired", move_web(Some(0)), view(Some(0), Some(0), Requested), false),
        ("released", move_web(None), view(Some(0), None, held()), true),
        ("the move still exists", move_web(None), view(Some(0), Some(0), held()), false),
    ];
    let standby = |standby| ExpectedEffect::Standby { node: id(0), standby };
    table.push(("already online", standby(false), view(Some(0), None, held()), true));
    table.push(("not in standby", standby(true), view(Some(1), None, Nothing), false));
    for (name, advertised, reached) in [("withdrawn", false, true), ("still advertised", true, false)] {
        let mut view = view(Some(1), None, Nothing);
        view.nodes[0].state = NodeState::Standby;
        view.nodes[0].status.routed_vips = vec![routed_vip(advertised)];
        table.push((name, standby(true), view, reached));
    }
    for (name, owner, lease, reached) in [
        ("in standby", Some(1), Nothing, true),
        ("in standby, without an owner", None, Nothing, true),
        ("in standby, still releasing", Some(1), Releasing, false),
        ("in standby, and still the owner", Some(0), held(), false),
    ] {
        let mut view = view(owner, None, lease);
        view.nodes[0].state = NodeState::Standby;
        table.push((name, standby(true), view, reached));
    }
    for (name, effect, view, reached) in table {
        assert_eq!(effect.is_reached(&view, Some(id(0))), reached, "{name}");
    }
}

#[tokio::test]
async fn a_command_ends_when_its_effect_is_reached() {
    let ((sender, _commands), command) =
        command(move_web(Some(1)), view(Some(0), None, held()), Duration::from_secs(60));
    let waiting = tokio::spawn(command.run());
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert!(!waiting.is_finished());
    sender.send_modify(|report| Arc::make_mut(report).view = view(Some(1), Some(1), LeaseState::None));
    let text = waiting.await.unwrap().unwrap();
    assert!(
        text.starts_with("vip web moved to b, and is pinned there until `lvsd vip unmove web`; it took "),
        "{text}"
    );
}

#[tokio::test]
async fn a_command_that_times_out_says_why() {
    let mut not_ready = view(Some(0), Some(1), held());
    not_ready.nodes[1].status.not_ready = Some(NotReady::Ipvs);
    let mut alone = view(Some(0), None, held());
    alone.quorate = false;
    let mut silent = view(Some(1), None, LeaseState::None);
    silent.nodes[1].state = NodeState::Dead;
    let online = ExpectedEffect::Standby { node: id(1), standby: false };
    let table = [
        (
            move_web(Some(1)),
            not_ready,
            "the command for vip web was accepted, but is not complete: it cannot move to b, because its \
             kernel lacks services or connections",
        ),
        (
            move_web(Some(1)),
            alone,
            "the command for vip web was accepted, but is not complete: this node has no quorum",
        ),
        (online, silent, "the command for node b was accepted, but is not complete: it is not heard"),
    ];
    for (effect, view, expected) in table {
        let (_channels, command) = command(effect, view, Duration::from_millis(1));
        let text = command.run().await.unwrap_err().to_string();
        assert_eq!(text, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_of_a_million_connections_reports_the_unfinished_copy_and_the_late_count() {
    let mut copying = view(Some(0), None, held());
    copying.nodes[1].status.not_ready = Some(NotReady::Checks);
    let ((cluster, _commands), mut command) = command(move_web(Some(1)), copying, TIMEOUT);
    let peers = [(id(1), sync::PeerProgress::copying(id(1), 400_000, 1_000_000))].into();
    let streams = watch::Sender::new(Arc::new(sync::SyncReport { peers, ..sync::SyncReport::default() }));
    command.sync = streams.subscribe();
    let waiting = tokio::spawn(command.run());
    tokio::time::sleep(Duration::from_secs(6)).await;
    // A thread answers the proposal, and the paused clock stands still only for a blocking task.
    tokio::task::spawn_blocking(|| std::thread::sleep(Duration::from_millis(50))).await.unwrap();
    cluster.send_modify(|report| Arc::make_mut(report).view = view(Some(1), Some(1), LeaseState::None));
    tokio::time::sleep(Duration::from_secs(10)).await;
    let vip = VipId::of("web");
    let moved = sync::Moved {
        vip,
        to: id(1),
        at: Instant::now().into_std(),
        synced: 999_000,
        total: 1_000_000,
        is_verified: true,
    };
    streams.send_modify(|report| Arc::make_mut(report).moved = [(vip, moved)].into());
    let text = waiting.await.unwrap().unwrap();
    assert!(text.contains("; 999,000 of 1,000,000 connections survived; "), "{text}");
    assert!(text.contains("b was not ready after 5 s (400,000 of 1,000,000 connections copied)"), "{text}");
}
