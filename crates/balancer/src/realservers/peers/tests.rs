use std::path::Path;
use std::time::Duration;

use config::Name;
use failover::{Deficit, NodeId};
use healthcheck::{FailureKind, Findings, HealthChange, Recheck};

use super::*;
use crate::realservers::overrides::Overrides;

const STEP: Duration = Duration::from_millis(100);

/// Two directors, of which the first owns all VIPs. The realservers `a` and `b` belong to `web`, and `c` to `mail`.
struct Pair {
    now: Instant,
    config: Config,
    directors: [(HealthTracker, PeerHealth); 2],
    /// The directors and realservers whose rechecks fail.
    broken: BTreeSet<(usize, Key)>,
    expired: [BTreeSet<Key>; 2],
    has_streams: bool,
    are_alive: bool,
    heartbeats: Heartbeats,
    /// The heartbeats that are lost for each one that arrives.
    loss: u64,
    owners: [usize; 3],
    pinned: [bool; 3],
}

fn node(index: usize) -> NodeId {
    NodeId::new(index).unwrap()
}

fn key(realserver: &str) -> Key {
    let service = if realserver == "c" { "mail" } else { "web" };
    Key::Realserver(Name::new(service).unwrap(), Name::new(realserver).unwrap())
}

impl Pair {
    fn new(forward: &str) -> Self {
        Self::with_keys(&format!("forward = '{forward}'"))
    }

    fn with_keys(keys: &str) -> Self {
        let vip = |name, address| {
            format!("[[vip]]\nname = '{name}'\naddresses = ['{address}/24']\ninterface = 'eth0'\n")
        };
        let service = |name, realservers| {
            let keys = format!("port = 80\n{keys}\nmonitor = 'tcp'\nrealservers = [{realservers}]");
            format!("[[service]]\nname = '{name}'\nvip = '{name}'\n{keys}\n")
        };
        let text = [
            vip("web", "192.0.2.1"),
            vip("mail", "192.0.2.2"),
            vip("gateway", "10.0.0.254"),
            service("web", "{ name = 'a', address = '10.0.0.1' }, { name = 'b', address = '10.0.0.2' }"),
            service("mail", "{ name = 'c', address = '10.0.0.3' }"),
        ];
        let mut pair = Self {
            now: Instant::now(),
            config: Config::parse(Path::new("lvsd.toml"), text.concat().as_bytes()).unwrap(),
            directors: [1000, 2000].map(|random| (HealthTracker::default(), PeerHealth::new(random))),
            broken: BTreeSet::new(),
            expired: Default::default(),
            has_streams: true,
            are_alive: true,
            heartbeats: Heartbeats::default(),
            loss: 0,
            owners: [0; 3],
            pinned: [false; 3],
        };
        for name in ["a", "b", "c"] {
            (0..2).for_each(|index| pair.record(index, key(name), Health::Up, None));
        }
        pair
    }

    fn record(&mut self, index: usize, key: Key, to: Health, recheck: Option<Recheck>) {
        let health = &mut self.directors[index].0;
        let from = health.get(&key).map_or(Health::Unknown, |it| it.health);
        let findings =
            Findings { failure_kind: Some(FailureKind::Unreachable), recheck, ..Findings::default() };
        health.record(&HealthChange { key, from, to, findings, cause: None }, self.now);
        health.update(self.now, &self.config.services, &Overrides::default());
    }

    /// The regular checks of a director find a realserver down. Half a second passes.
    fn fail(&mut self, index: usize, realserver: &str) {
        self.broken.insert((index, key(realserver)));
        self.record(index, key(realserver), Health::Down, None);
        self.run(5);
    }

    fn run(&mut self, steps: usize) {
        for index in [0, 1].repeat(steps) {
            self.now += STEP / 2;
            let report = self.directors[1 - index].1.report().filter(|_| self.has_streams);
            let report = report
                .map(|it| Arc::new(serde_json::from_slice(&serde_json::to_vec(&*it).unwrap()).unwrap()));
            if self.are_alive {
                self.heartbeats.received += 1;
                self.heartbeats.lost += self.loss;
            }
            let peer = PeerDirector {
                is_alive: self.are_alive,
                report,
                has_same_config: true,
                heartbeats: vec![self.heartbeats],
            };
            let peers = [(node(1 - index), peer)].into();
            let directors = DirectorSet {
                advertisers: Vec::new(),
                me: node(index),
                peers,
                owners: self.owners.map(|it| Some(node(it))).into(),
                pinned: self.pinned.into(),
                colocated: Vec::new(),
            };
            let (health, peers) = &mut self.directors[index];
            let actions = peers.update(self.now, &self.config, health, Some(directors));
            self.expired[index] = actions.expired.unwrap();
            for key in actions.rechecks {
                let passed = Some(!self.broken.contains(&(index, key.clone())));
                let health = self.directors[index].0.get(&key).unwrap().health;
                self.record(index, key, health, Some(Recheck { requested: self.now, passed }));
            }
        }
    }

    /// The share of realservers and the deficit for each VIP.
    fn coverage(&self, index: usize) -> Vec<(u8, Deficit)> {
        let (health, peers) = &self.directors[index];
        peers
            .coverage(&self.config, health, &BTreeSet::new())
            .iter()
            .map(|it| (it.realservers, it.deficit(node(1 - index))))
            .collect()
    }

    fn has_expired(&self, realserver: &str) -> [bool; 2] {
        self.expired.each_ref().map(|it| it.contains(&key(realserver)))
    }
}

#[test]
fn a_realserver_that_dies_and_returns_for_everybody_gives_no_reason_to_move() {
    let mut pair = Pair::new("dr");
    pair.broken.insert((1, key("c")));
    pair.fail(0, "c");
    assert_eq!((pair.coverage(0)[1], pair.has_expired("c")), ((2, Deficit::Service), [true; 2]));
    pair.fail(1, "c");
    assert_eq!(pair.coverage(0)[1], (2, Deficit::None));

    pair.run(100);
    pair.broken.clear();
    pair.record(1, key("c"), Health::Up, None);
    for _ in 0..50 {
        pair.run(1);
        assert!(matches!(pair.coverage(0)[1], (2, Deficit::None | Deficit::Service)));
    }
}

#[test]
fn connections_wait_for_a_move_if_another_director_reaches_the_realserver() {
    let mut pair = Pair::new("dr");
    pair.fail(0, "c");
    assert_eq!(pair.coverage(0), [(2, Deficit::None), (0, Deficit::ConfirmedService), (2, Deficit::None)]);
    pair.run(80);
    assert_eq!(pair.has_expired("c"), [false; 2]);
    pair.run(10);
    assert_eq!(pair.has_expired("c"), [true; 2]);
}

#[test]
fn a_standby_ends_nothing_by_itself() {
    let mut pair = Pair::new("dr");
    pair.fail(1, "a");
    pair.run(600);
    assert_eq!((pair.coverage(1)[0], pair.has_expired("a")), ((2, Deficit::Realserver), [false; 2]));
}

#[test]
fn an_answer_from_before_the_loss_of_a_service_confirms_nothing() {
    let mut pair = Pair::new("dr");
    pair.fail(0, "a");
    pair.broken.extend([(1, key("a")), (1, key("b"))]);
    pair.fail(0, "b");
    assert_eq!(pair.coverage(0)[0], (2, Deficit::Service));
}

#[test]
fn without_answers_connections_are_kept_for_a_limited_time() {
    let mut pair = Pair { has_streams: false, ..Pair::new("dr") };
    pair.fail(0, "c");
    pair.run(1790);
    assert_eq!(pair.has_expired("c"), [false; 2]);
    pair.run(10);
    assert_eq!(pair.has_expired("c"), [true, false]);
}

#[test]
fn a_peer_that_looks_dead_keeps_connections_only_after_heavy_loss() {
    for loss in [0, 2] {
        let mut pair = Pair { has_streams: false, loss, ..Pair::new("dr") };
        pair.run(50);
        pair.are_alive = false;
        pair.fail(0, "c");
        pair.run(100);
        assert_eq!(pair.has_expired("c")[0], loss == 0);
        pair.run(200);
        assert!(pair.has_expired("c")[0]);
    }
}

#[test]
fn a_failed_recheck_counts_despite_heavy_loss() {
    let mut pair = Pair { loss: 2, ..Pair::new("dr") };
    pair.run(50);
    pair.broken.insert((1, key("c")));
    pair.fail(0, "c");
    assert!(pair.has_expired("c")[0]);
}

#[test]
fn heavy_loss_outlasts_the_wait_for_a_move() {
    let mut pair = Pair { loss: 2, ..Pair::new("dr") };
    pair.fail(0, "c");
    pair.run(800);
    assert_eq!(pair.has_expired("c"), [false; 2]);
}

#[test]
fn without_answers_and_delay_a_director_waits_one_timeout_and_counts_its_own_failures() {
    let mut pair = Pair { has_streams: false, ..Pair::with_keys("forward = 'dr'\nexpire_after = '0s'") };
    pair.fail(0, "c");
    pair.run(24);
    assert_eq!((pair.coverage(0)[1], pair.has_expired("c")), ((0, Deficit::Service), [false; 2]));
    pair.run(2);
    assert_eq!(pair.has_expired("c"), [true, false]);
}

#[test]
fn vips_with_nat_and_their_gateway_have_the_same_coverage() {
    let mut pair = Pair::new("nat");
    pair.fail(0, "c");
    assert_eq!(pair.coverage(0), [(2, Deficit::ConfirmedService); 3]);
    pair.owners = [1, 0, 1];
    pair.run(1);
    assert_eq!(
        pair.coverage(0)[2],
        (2, Deficit::ConfirmedService),
        "a gateway that has left does not return"
    );
    pair.owners = [0; 3];
    pair.pinned = [false, true, false];
    pair.run(1);
    assert_eq!(pair.coverage(0)[2], (2, Deficit::None), "the gateway stays with a vip that cannot move");
}

#[test]
fn a_dead_realserver_does_not_hide_that_the_owner_is_cut_off() {
    let mut pair = Pair::new("dr");
    pair.fail(1, "a");
    pair.fail(0, "a");
    pair.fail(0, "b");
    assert_eq!(pair.coverage(0)[0], (0, Deficit::ConfirmedService));
}

#[test]
fn only_the_owner_decides_that_a_service_is_unserved() {
    for (director, expected) in [(0, true), (1, false)] {
        let mut pair = Pair::new("dr");
        for (realserver, expected) in [("a", false), ("b", expected)] {
            pair.fail(director, realserver);
            for (health, peers) in &pair.directors {
                assert_eq!(
                    peers.is_unserved_at_owner(&pair.config, health, &pair.config.services[0]),
                    expected
                );
            }
        }
    }
}
