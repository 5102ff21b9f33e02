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
}

impl Director {
    fn new(start: u64) -> Self {
        let eth0 = Interface::new("eth0").unwrap();
        let sources = vec!["192.0.2.21/24".parse().unwrap()];
        let segment = Segment { routers: [ROUTER].into(), others: [PEER].into(), sources, has_vip: true };
        let mut probes = LinkProbes::default();
        probes.set_segments([(eth0.clone(), segment)].into());
        probes.start(eth0.clone());
        Self { probes, eth0, start }
    }

    /// Lets the `alive` hosts answer, and returns the hosts that were asked.
    fn run(&mut self, milliseconds: Range<u64>, alive: &[IpAddr]) -> Vec<IpAddr> {
        let mut asked = Vec::new();
        for time in milliseconds.step_by(10).filter(|time| *time >= self.start) {
            for request in self.probes.poll(BootTime::from_origin(Duration::from_millis(time))) {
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
        self.probes.network(&self.eth0)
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
    assert_eq!(director.run(3300..6000, &[PEER]), [PEER, PEER]);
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
