//! Random sequences of events.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

#[derive(Clone, Debug)]
enum Event {
    Send {
        from: usize,
        link: u8,
    },
    /// Any datagram that was sent so far arrives, for the first time or again.
    Arrive(Index),
    Latest,
    Restart(usize),
    Wait(u64),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (0..2_usize, 0..2_u8).prop_map(|(from, link)| Event::Send { from, link }),
        4 => any::<Index>().prop_map(Event::Arrive),
        4 => Just(Event::Latest),
        1 => (0..2_usize).prop_map(Event::Restart),
        1 => (0..1500_u64).prop_map(Event::Wait),
    ]
}

struct Recorded {
    to: usize,
    /// The session to which it was sent. No other one may accept it.
    receiver: u64,
    bytes: Vec<u8>,
}

/// Two nodes in a network that repeats and delays any datagram.
struct World {
    now: u64,
    sessions: u64,
    sequence: u64,
    channels: [Channel; 2],
    recorded: Vec<Recorded>,
    accepted: BTreeSet<(u64, u64, u8, u64)>,
    latest: [u64; 2],
}

impl World {
    fn new(prepare: impl Fn(&mut Channel)) -> Self {
        let mut channels = [start(A, 1), start(B, 2)];
        channels.iter_mut().for_each(prepare);
        let recorded = Vec::new();
        let accepted = BTreeSet::new();
        Self { now: 0, sessions: 2, sequence: 0, channels, recorded, accepted, latest: [0; 2] }
    }

    fn run(&mut self, events: &[Event]) {
        for event in events {
            self.process(event);
        }
    }

    fn process(&mut self, event: &Event) {
        self.now += 1;
        match event {
            Event::Send { from, link } => {
                self.sequence += 1;
                let to = 1 - from;
                let sequence = self.sequence;
                let bytes = self.channels[*from].seal(node(to), LinkId(*link), sequence, &message(sequence));
                self.record(to, bytes);
            }
            Event::Arrive(index) if !self.recorded.is_empty() => {
                self.arrive(index.index(self.recorded.len()))
            }
            Event::Latest if !self.recorded.is_empty() => self.arrive(self.recorded.len() - 1),
            Event::Arrive(_) | Event::Latest => {}
            Event::Restart(who) => {
                self.sessions += 1;
                let disabled = self.channels[*who].disabled;
                self.channels[*who] = start(*who, self.sessions);
                self.channels[*who].disabled = disabled;
                self.latest[*who] = 0;
            }
            Event::Wait(time) => self.now += time,
        }
    }

    fn record(&mut self, to: usize, bytes: Vec<u8>) {
        self.recorded.push(Recorded { to, receiver: self.channels[to].session, bytes });
    }

    fn arrive(&mut self, index: usize) {
        let Recorded { to, receiver, bytes } = &self.recorded[index];
        let to = *to;
        let receiver = *receiver;
        match self.channels[to].open(at(self.now), bytes) {
            Ok(Received::Message(Origin { session, sequence, link, .. }, _)) => {
                let now = self.channels[to].session;
                assert_eq!(receiver, now, "sent to an earlier session");
                assert!(session >= self.latest[to], "session {session} is older than {}", self.latest[to]);
                assert!(
                    self.accepted.insert((now, session, link.0, sequence)),
                    "message {sequence} was accepted twice"
                );
                self.latest[to] = session;
            }
            Ok(Received::Hello { reply: Some(response), .. }) => self.record(1 - to, response),
            Ok(Received::Hello { .. }) | Err(Rejection::Stale | Rejection::Replayed) => {}
            other => panic!("{other:?}"),
        }
    }

    /// Whether both accept each other's messages after a few exchanges without faults.
    fn settles(&mut self) -> bool {
        let [a, b] = &mut self.channels;
        let mut known = false;
        for round in 1..=6 {
            let now = at(self.now + 2000 + 100 * round);
            let sequence = self.sequence + round;
            known = send(now, a, b, sequence) & send(now, b, a, sequence);
        }
        known
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn no_message_is_accepted_twice_or_by_a_later_session(events in prop::collection::vec(event(), 0..120)) {
        let mut world = World::new(|_| {});
        world.run(&events);
        prop_assert!(world.settles());
    }
}

/// Without the guard, some sequence of events breaks an assertion.
#[test]
fn each_replay_guard_is_needed() {
    use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

    use crate::Guard;

    for guard in [Guard::ReplayWindow, Guard::SessionToken] {
        let config = Config { failure_persistence: None, ..Config::with_cases(1000) };
        let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
        let mut runner = TestRunner::new_with_rng(config, rng);
        let outcome = runner.run(&prop::collection::vec(event(), 0..120), |events| {
            let mut world = World::new(|channel| channel.without(guard));
            world.run(&events);
            Ok(())
        });
        assert!(outcome.is_err(), "no test fails without {guard:?}");
    }
}
