use std::net::Ipv4Addr;
use std::ops::Range;

use super::*;

const ROUTER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const PEER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 22));
const MAC: MacAddr = [2, 0, 0, 0, 0, 1];

struct Director {
    probes: LinkProbes,
    eth0: Interface,
    /// The time in milliseconds at which the daemon starts.
    start: u64,
    is_owner: bool,
}

impl Director {
    fn new(start: u64) -> Self {
        let eth0 = Interface::new("eth0").unwrap();
        let sources = vec!["192.0.2.21/24".parse().unwrap()];
        let segment = Segment {
            routers: [ROUTER].into(),
            expects_router: true,
            others: [PEER].into(),
            sources,
            has_vip: true,
        };
        let mut probes = LinkProbes::default();
        probes.set_segments([(eth0.clone(), segment)].into());
        probes.set_timers(Duration::from_millis(200), Duration::from_secs(1));
        probes.start(eth0.clone());
        Self { probes, eth0, start, is_owner: false }
    }

    /// Lets the `alive` hosts answer, and returns the hosts that were asked.
    fn run(&mut self, milliseconds: Range<u64>, alive: &[IpAddr]) -> Vec<IpAddr> {
        let mut asked = Vec::new();
        for time in milliseconds.step_by(10).filter(|time| *time >= self.start) {
            for request in
                self.probes.poll(BootTime::from_origin(Duration::from_millis(time)), |_| self.is_owner)
            {
                let ArpRequest::Test { host, .. } = request else { panic!("{request:?}") };
                asked.push(host);
                if alive.contains(&host) {
                    self.probes.on_answer(&self.eth0, host, MAC);
                }
            }
        }
        asked
    }

    fn network(&self) -> Network {
        self.probes.network(&self.eth0).0
    }
}

#[test]
fn one_host_is_asked_until_it_fails() {
    let mut director = Director::new(0);
    assert!(director.probes.is_any_untested());
    assert_eq!(director.run(0..3000, &[ROUTER, PEER]), [ROUTER, PEER, ROUTER, ROUTER]);
    assert!(!director.probes.is_any_untested());
    assert_eq!(director.run(3000..3300, &[PEER]), [ROUTER, ROUTER, PEER]);
    assert_eq!(director.network(), Network::Reached);
    assert_eq!(director.run(3300..6000, &[PEER]), [PEER, ROUTER, PEER, ROUTER]);
    assert_eq!(director.run(6000..9000, &[ROUTER, PEER]), [PEER, ROUTER, ROUTER, ROUTER]);
}

/// An owner and a standby that exchange their evidence.
struct Pair([Director; 2]);

impl Pair {
    fn new(phase: u64) -> Self {
        let mut pair = Self([Director::new(0), Director::new(phase)]);
        let [owner, _] = &mut pair.0;
        owner.is_owner = true;
        assert_eq!(pair.run(0..5000, [&[ROUTER, PEER]; 2]), None);
        pair
    }

    /// Lets the `alive` hosts answer each director. Returns when a director was first cut off.
    fn run(&mut self, milliseconds: Range<u64>, alive: [&[IpAddr]; 2]) -> Option<u64> {
        let mut cut_off = None;
        for time in milliseconds.step_by(10) {
            let evidence = self.0.each_ref().map(|director| director.probes.network(&director.eth0).1);
            if evidence.contains(&Evidence::CutOff) {
                cut_off.get_or_insert(time);
            }
            for ((director, alive), other) in self.0.iter_mut().zip(alive).zip(evidence.into_iter().rev()) {
                let now = BootTime::from_origin(Duration::from_millis(time));
                director.probes.set_peers(now, [(director.eth0.clone(), [other].into())].into());
                director.run(time..time + 10, alive);
            }
        }
        cut_off
    }

    fn networks(&self) -> [Network; 2] {
        self.0.each_ref().map(Director::network)
    }
}

#[test]
fn an_owner_is_cut_off_soon_after_the_standby_was_answered() {
    let cases: [(&[IpAddr], &[IpAddr], Range<u64>); 3] =
        [(&[], &[ROUTER, PEER], 600..850), (&[], &[PEER], 600..1100), (&[PEER], &[ROUTER, PEER], 2500..3000)];
    for (owner, standby, delay) in cases {
        for phase in [0, 190, 490, 990] {
            let mut pair = Pair::new(phase);
            let cut_off = pair.run(5000..12_000, [owner, standby]).unwrap();
            assert!(delay.contains(&(cut_off - 5000)), "{owner:?} {standby:?} {phase}: {cut_off}");
            assert_eq!(pair.networks(), [Network::Lost, Network::Reached]);
            pair.run(12_000..17_000, [&[ROUTER, PEER]; 2]);
            assert_eq!(pair.networks(), [Network::Reached; 2]);
        }
    }
}

#[test]
fn a_shared_failure_cuts_nobody_off() {
    for alive in [&[][..], &[PEER]] {
        for phase in [0, 10, 190, 490, 990] {
            for duration in [200, 500, 700, 1600, 2600, 3100, 9000] {
                let mut pair = Pair::new(phase);
                let during = pair.run(5000..5000 + duration, [alive; 2]);
                let after = pair.run(5000 + duration..20_000, [&[ROUTER, PEER]; 2]);
                assert_eq!(during.or(after), None, "{alive:?}, phase {phase}, duration {duration}");
                assert_eq!(pair.networks(), [Network::Reached; 2]);
            }
        }
    }
}

#[test]
fn an_owner_stays_below_the_arp_limit_of_switches_however_many_hosts_are_silent() {
    for alive in [&[][..], &[PEER]] {
        let Pair([mut owner, _]) = Pair::new(0);
        let segment = owner.probes.segments.get_mut(&owner.eth0).unwrap();
        segment.others.extend((100..120).map(|host| IpAddr::from([192, 0, 2, host])));
        for second in 5..20 {
            let requests = owner.run(second * 1000..(second + 1) * 1000, alive).len();
            assert!(requests < 15, "{requests} in second {second}");
        }
    }
}

#[test]
fn a_gateway_that_drops_every_other_request_keeps_an_owner_below_the_arp_limit() {
    let Pair([mut owner, _]) = Pair::new(0);
    let segment = owner.probes.segments.get_mut(&owner.eth0).unwrap();
    segment.others.extend((100..120).map(|host| IpAddr::from([192, 0, 2, host])));
    let mut requests = 0;
    for round in 25..75 {
        let alive = if round % 2 == 0 { &[ROUTER][..] } else { &[] };
        requests += owner.run(round * 200..(round + 1) * 200, alive).len();
    }
    assert!(requests < 120, "{requests} in ten seconds");
}

#[test]
fn the_reboot_of_a_router_cuts_nobody_off_if_another_router_has_died() {
    let dead = IpAddr::from([192, 0, 2, 0]);
    for during in [&[][..], &[PEER]] {
        for phase in [0, 190, 490, 990] {
            for duration in (600..9000).step_by(700) {
                let mut pair = Pair([Director::new(0), Director::new(phase)]);
                for Director { probes, eth0, .. } in &mut pair.0 {
                    probes.segments.get_mut(eth0).unwrap().routers.insert(dead);
                }
                let [owner, _] = &mut pair.0;
                owner.is_owner = true;
                pair.run(0..5000, [&[dead, ROUTER, PEER]; 2]);

                let before = pair.run(5000..10_000, [&[ROUTER, PEER]; 2]);
                let reboot = pair.run(10_000..10_000 + duration, [during; 2]);
                let after = pair.run(10_000 + duration..30_000, [&[ROUTER, PEER]; 2]);
                assert_eq!(
                    before.or(reboot).or(after),
                    None,
                    "{during:?}, phase {phase}, duration {duration}"
                );
            }
        }
    }
}

#[test]
fn nobody_else_asks_a_gateway_whose_answers_renew_leases() {
    let mut director = Director::new(0);
    director.probes.set_claiming(Some(Claiming { interface: director.eth0.clone(), is_exclusive: true }));
    assert!(director.run(0..5000, &[]).is_empty());
    director.probes.on_answer(&director.eth0, ROUTER, MAC);
    assert_eq!(director.network(), Network::Reached);
}

#[test]
fn only_a_router_that_has_answered_makes_silence_a_loss() {
    for (alive, expected) in [(ROUTER, Network::Lost), (PEER, Network::Silent)] {
        let mut director = Director::new(0);
        director.run(0..3000, &[alive]);
        director.run(3000..6000, &[]);
        assert_eq!(director.network(), expected);
    }
}

#[test]
fn in_a_shared_failure_no_director_is_reached_while_another_is_isolated() {
    for phase in [0, 10, 490, 990] {
        for duration in [200, 600, 1600, 2600, 3100, 3600, 9000] {
            let mut directors = [Director::new(0), Director::new(phase)];
            for time in (0..20_000).step_by(10) {
                let alive = if (5000..5000 + duration).contains(&time) { &[][..] } else { &[ROUTER] };
                let mut networks = Vec::new();
                for director in &mut directors {
                    director.run(time..time + 10, alive);
                    networks.push(director.network());
                }
                let is_uneven = networks.contains(&Network::Reached) && networks.contains(&Network::Lost);
                assert!(!is_uneven, "phase {phase}, duration {duration}, at {time}");
            }
            assert!(directors.iter().all(|director| director.network() == Network::Reached));
        }
    }
}

#[test]
fn silence_counts_against_a_host_only_if_the_host_is_asked_and_the_network_has_answered_before() {
    let mut director = Director::new(0);
    let is_silent = |director: &Director, host| director.probes.has_fallen_silent(&director.eth0, host);
    director.run(0..5000, &[]);
    assert!(!is_silent(&director, PEER), "the network may have no ARP");
    director.run(5000..10_000, &[ROUTER]);
    assert!(!is_silent(&director, PEER), "another host answers");
    director.run(10_000..15_000, &[]);
    assert!(is_silent(&director, PEER));
    assert!(!is_silent(&director, "192.0.2.99".parse().unwrap()));

    // The carrier returns before the port of the switch forwards.
    director.probes.end(&director.eth0);
    director.probes.start(director.eth0.clone());
    director.run(15_000..20_000, &[]);
    assert!(is_silent(&director, PEER));
}
