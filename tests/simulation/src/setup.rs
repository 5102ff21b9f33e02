//! Creates a simulated cluster from a seed.

use std::collections::BTreeMap;
use std::time::Duration;

use failover::cib::{Declaration, Resource};
use failover::core::{LocalStatus, Recovery, Settings, TieBreak};
use failover::{Guard, MemberId, NoQuorumPolicy, NodeId, Reachabilities, Reachability, Role, Score};
use fixtures::random::Random;

use crate::attacker::Attacker;
use crate::clock::Clock;
use crate::members::{File, MACHINES};
use crate::monitors;
use crate::network::Network;
use crate::node::{Disk, Node, Takeover};
use crate::scenario::{Kind, REACH, Scenario};
use crate::segment::Segment;
use crate::world::{Occurrence, World};

/// The members change with all seeds from this one on.
pub(crate) const FIRST_OF_MEMBERS: u64 = 10_u64.pow(15);
/// All seeds from this one on are pairs with a gateway.
pub(crate) const FIRST_OF_PAIRS: u64 = 2 * FIRST_OF_MEMBERS;

/// Returns the world and the scenario of a seed.
pub(crate) fn world(seed: u64, without: Option<Guard>) -> (World, Scenario) {
    let mut random = Random::new(seed);
    let random = &mut random;
    let is_pair = (seed % 32 == 9 && seed < FIRST_OF_MEMBERS) || seed >= FIRST_OF_PAIRS;
    let changes_members = !is_pair && (seed % 32 == 2 || seed >= FIRST_OF_MEMBERS);
    let kind = match random.below(10) {
        0 if is_pair => Kind::LostHeartbeats,
        _ if is_pair => Kind::Pair,
        0 if changes_members => Kind::MembersWithoutFaults,
        _ if changes_members => Kind::Members,
        0 => Kind::OneFollower,
        1 => Kind::NoFaults,
        2 => Kind::Moves,
        3 => Kind::Election,
        _ => Kind::AllFaults,
    };
    let mut config = settings(random, kind);
    if config.declaration.policy == NoQuorumPolicy::Ignore && seed % 5 < 2 {
        config.declaration.policy = NoQuorumPolicy::Freeze;
    }
    let machines = if changes_members { MACHINES } else { config.count() };
    let nodes = (0..machines).filter_map(NodeId::new).map(|id| node(random, id, &config)).collect();
    let network = network(random, kind, &config);
    let attack_one_in = (kind != Kind::NoFaults && random.once_in(2)).then(|| random.pick(&[8, 32]));
    let attacker = Attacker::new(attack_one_in, config.deadtime * 3);
    let deadtimes = match kind {
        Kind::AllFaults | Kind::Pair | Kind::LostHeartbeats => 6..20,
        Kind::OneFollower => 6..12,
        Kind::Moves => 10..20,
        Kind::Election | Kind::Members | Kind::MembersWithoutFaults => 15..40,
        Kind::NoFaults => 20..40,
    };
    let fault_period = random.time(config.deadtime * deadtimes.start..config.deadtime * deadtimes.end);
    let mut world = World::new(kind, config, nodes, network, attacker, random.clone());
    if kind == Kind::AllFaults && seed % 8 == 7
        || changes_members && seed % 7 == 6
        || is_pair && seed % 5 == 4
    {
        monitors::set_up(&mut world, seed);
    }
    if is_pair {
        world.segment = Some(Segment::new(world.config.keepalive / 16));
        world.checks.has_segment = true;
        world.ids().for_each(|node| world.after(Duration::ZERO, Occurrence::Resolve(node)));
    }
    world.checks.keeps_leases = kind == Kind::MembersWithoutFaults;
    world.nodes.iter_mut().for_each(|node| node.boots = (seed % 3 == 1).then_some(0));
    world.without = without;
    // Joins are faster than removals, so a pair with its sole voter would hardly ever meet the lasting faults.
    world.most_members = if seed % 5 == 3 { 2 } else { MACHINES };
    world.nodes.iter_mut().for_each(|node| node.enforces_leases = without != Some(Guard::KernelLease));
    world.checks.hold_off = without != Some(Guard::HoldOff);
    (world, Scenario::new(kind, fault_period))
}

fn settings(random: &mut Random, kind: Kind) -> Settings {
    let count = match kind {
        Kind::Election | Kind::Moves => 3,
        Kind::Pair | Kind::LostHeartbeats => 2,
        Kind::OneFollower => random.pick(&[3, 3, 4, 5]),
        Kind::Members | Kind::MembersWithoutFaults => random.pick(&[1, 1, 1, 2, 3, 3, 3, 4]),
        _ => random.pick(&[2, 3, 3, 3, 4, 5]),
    };
    let mut nodes: Vec<(String, Role)> = (0..count).map(|id| (name(id), Role::Director)).collect();
    if count > 2 && random.once_in(2) {
        let at = random.below(count);
        nodes.get_mut(at).into_iter().for_each(|(_, role)| *role = Role::Witness);
    }
    let keepalive = random.time(Duration::from_millis(30)..Duration::from_millis(500));
    let deadtime = random.time(keepalive * 3..keepalive * 6);
    let pair = count == 2 && random.once_in(4);
    let unsafe_policy = kind == Kind::AllFaults && random.once_in(8);
    Settings {
        me: NodeId::new(0).expect("the first"),
        links: random.pick(&[1, 1, 2]),
        keepalive,
        warntime: deadtime / 2,
        deadtime,
        initdead: random.time(deadtime * 3 / 2..deadtime * 3),
        declaration: Declaration {
            policy: if unsafe_policy { NoQuorumPolicy::Ignore } else { NoQuorumPolicy::Stop },
            nodes,
            vips: vips(random, if kind.changes_members() { MACHINES } else { count }, kind != Kind::NoFaults),
            ..Declaration::default()
        },
        ids: if count == 1 { vec![MemberId::FIRST] } else { Vec::new() },
        tie_break: match kind {
            Kind::Pair | Kind::LostHeartbeats if random.once_in(8) => Some(TieBreak::Ping),
            Kind::Pair | Kind::LostHeartbeats => Some(TieBreak::Gateway),
            Kind::AllFaults if pair => Some(TieBreak::Ping),
            // In a partition, a tie-break lets one voter commit alone, which can undo later changes of the voters.
            Kind::MembersWithoutFaults if random.once_in(4) => Some(TieBreak::Ping),
            _ => None,
        },
        pings: true,
        dampen: random.time(deadtime..deadtime * 2),
        dampens_lost_network: false,
    }
}

/// Returns the name of a node.
pub(crate) fn name(node: usize) -> String {
    format!("n{node}")
}

/// Returns VIPs with random preferences. With `never`, some nodes must never own some VIPs.
pub(crate) fn vips(random: &mut Random, nodes: usize, never: bool) -> Vec<Resource> {
    let lowest = if never { Score::NEG_INFINITY } else { Score::new(-100) };
    let scores =
        [Score::default(), Score::default(), Score::new(100), Score::new(200), Score::INFINITY, lowest];
    let count = random.pick(&[1, 2, 4]);
    let vip = |number| Resource {
        name: format!("v{number}"),
        addresses: vec!["192.0.2.1/24".into()],
        interface: "eth0".into(),
        prefer: (0..random.below(nodes + 1)).map(|id| (name(id), random.pick(&scores))).collect(),
        stickiness: random.pick(&[Score::default(), Score::new(150), Score::INFINITY]),
        migration_threshold: 3,
        failure_timeout: Duration::from_secs(600),
        preempt_delay: Duration::ZERO,
        ..Resource::default()
    };
    (1..=count).map(vip).collect()
}

fn node(random: &mut Random, id: NodeId, config: &Settings) -> Node {
    let origin = random.time(Duration::from_secs(1)..Duration::from_secs(1_000_000));
    let rate = match random.below(3) {
        0 => 990_000_000,
        1 => 1_010_000_000,
        _ => 990_000_000 + random.number() % 20_000_001,
    };
    Node {
        settings: Settings { me: id, ..config.clone() },
        file: File::of(config, id),
        former_file: None,
        former_status: None,
        clock: Clock::new(origin, rate),
        process: None,
        incarnation: 0,
        boots: None,
        disk: Disk { latency: config.keepalive / 10, ..Disk::default() },
        interface: BTreeMap::new(),
        unserved: 0,
        local_status: LocalStatus {
            not_ready: None,
            config_digest: 1,
            connectivity: REACH,
            reachability: reachable(),
            recovery: Recovery { synced: Some(BTreeMap::new()), ..Recovery::default() },
            ..LocalStatus::default()
        },
        copying: BTreeMap::new(),
        takeover: Takeover::Works,
        not_ready: None,
        earlier: false,
        enforces_leases: true,
    }
}

fn network(random: &mut Random, kind: Kind, config: &Settings) -> Network {
    let quick = Duration::from_micros(50);
    let slowest = random.time(quick * 2..config.keepalive / 8);
    if kind == Kind::Moves {
        let slowest = random.pick(&[slowest, config.deadtime / 2]);
        return Network::new((quick, slowest), random.pick(&[None, Some(4)]), None);
    }
    if !matches!(kind, Kind::AllFaults | Kind::Pair) && (kind != Kind::Members || random.once_in(2)) {
        return Network::new((quick, slowest), None, random.pick(&[None, Some(16)]));
    }
    let slowest = match random.below(4) {
        0 => random.time(slowest..config.deadtime),
        _ => slowest,
    };
    Network::new(
        (quick, slowest),
        random.pick(&[None, Some(50), Some(10), Some(4)]),
        random.pick(&[None, Some(8)]),
    )
}

/// What a node reports whose networks answer.
pub(crate) fn reachable() -> Reachabilities {
    let usual = Reachability { network: failover::Network::Reached, ..Reachability::default() };
    Reachabilities { usual, exceptions: Vec::new() }
}
