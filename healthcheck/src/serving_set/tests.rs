use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use proptest::prelude::*;

use super::{
    Decision, Member, MinServing, OnFailure, Override, Policy, Reason, ServingSet, Status, Substitute,
    TableEntry,
};
use crate::{Expiry, FailureKind, Health};

const SECOND: Duration = Duration::from_secs(1);

const POLICY: Policy = Policy {
    on_failure: OnFailure::Remove,
    expiry: Expiry { removed: Some(Duration::from_secs(30)), quiesced: Some(Duration::from_secs(300)) },
    min_serving: MinServing::Count(0),
    slow_start: None,
    first_check_grace: Duration::from_secs(3),
    release_delay: Duration::from_secs(5),
    has_fallback: false,
};

/// A serving set, its members, and a clock.
struct World {
    now: Instant,
    policy: Policy,
    serving_set: ServingSet<char>,
    members: BTreeMap<char, Member>,
}

impl World {
    fn new(policy: Policy, members: &str) -> Self {
        let mut world = Self {
            now: Instant::now(),
            policy,
            serving_set: ServingSet::default(),
            members: BTreeMap::new(),
        };
        world.step(0, members);
        world
    }

    /// Lets time pass and then changes members: `a+` up, `a-` down, `a?` unknown, `a=` with weight 10 and `a0`
    /// without, `a.` draining, `ax` disabled, `ae` enabled, `au` unreachable, `af` faulty,
    /// `ab` a backup, `a6` for IPv6.
    fn step(&mut self, seconds: u32, changes: &str) -> Decision<char> {
        self.now += SECOND * seconds;
        for change in changes.split_whitespace() {
            let mut chars = change.chars();
            let key = chars.next().unwrap();
            let fresh = Member {
                weight: 1,
                priority: 0,
                is_ipv6: false,
                overridden: None,
                health: Health::Unknown,
                since: Some(self.now),
                failure: None,
            };
            let member = self.members.entry(key).or_insert(fresh);
            for what in chars {
                let mut turn = |health| (member.health, member.since) = (health, Some(self.now));
                match what {
                    '+' => turn(Health::Up),
                    '-' => turn(Health::Down),
                    '?' => turn(Health::Unknown),
                    '=' => member.weight = 10,
                    '0' => member.weight = 0,
                    '.' => member.overridden = Some(Override::Drain),
                    'x' => member.overridden = Some(Override::Disable),
                    'e' => member.overridden = None,
                    'u' => member.failure = Some((FailureKind::Unreachable, self.now)),
                    'f' => member.failure = Some((FailureKind::BadResponse, self.now)),
                    'b' => member.priority += 1,
                    '6' => member.is_ipv6 = true,
                    _ => panic!("{change}"),
                }
            }
        }
        self.decide()
    }

    fn decide(&mut self) -> Decision<char> {
        self.serving_set.decide(self.now, &self.policy, self.members.clone())
    }
}

/// Seconds that pass, what changes then, and the expected table.
type Steps<'a> = &'a [(u32, &'a str, &'a str)];

/// The members that serve, with their weight if it is not 1, and after a bar those that are quiesced.
fn table(decision: &Decision<char>) -> String {
    let mut serving = String::new();
    let mut quiesced = String::new();
    for (key, state) in &decision.members {
        match state.entry {
            TableEntry::Serving { weight: 1 } => serving.push(*key),
            TableEntry::Serving { weight } => serving.extend([key.to_string(), weight.to_string()]),
            TableEntry::Quiesced => quiesced.push(*key),
            TableEntry::Absent => {}
        }
    }
    if quiesced.is_empty() { serving } else { format!("{serving}|{quiesced}") }
}

#[test]
fn the_first_decision_depends_on_policy_and_health() {
    let at_least = |min_serving| Policy { min_serving, ..POLICY };
    let quiesce = Policy { on_failure: OnFailure::Quiesce, ..POLICY };
    // (name, policy, members, table)
    let cases = [
        ("no members", POLICY, "", ""),
        ("all are unknown", POLICY, "a b", "ab"),
        ("one is up, the unknown wait", POLICY, "a+ b c-", "a"),
        ("none is up, the unknown serve", POLICY, "a- b c", "bc"),
        ("all are down", POLICY, "a- b-", ""),
        ("all are down and quiesced", quiesce, "a- b-", "|ab"),
        ("overrides", POLICY, "a+ b+. c+x d. ex", "a|bd"),
        ("a member that is up but may not serve does not count", POLICY, "a+x b+. c+0 d", "d|bc"),
        ("no weight", POLICY, "a+ b+0 c0 d-0", "a|bc"),
        ("a weight", POLICY, "a+= b+", "a10b"),
        ("at least one", at_least(MinServing::Count(1)), "a- b-", "a"),
        ("at least three, but there are two", at_least(MinServing::Count(3)), "a- b-", "ab"),
        ("at least half, rounded up", at_least(MinServing::Percent(50)), "a- b- c- d-x e-0", "ab"),
        ("at least half, and they do", at_least(MinServing::Percent(50)), "a+ b+ c- d-", "ab"),
        ("more than all", at_least(MinServing::Percent(200)), "a- b-", "ab"),
        ("the unknown before the failing", at_least(MinServing::Count(2)), "a+ b- c", "ac"),
        ("held with its weight", at_least(MinServing::Count(1)), "a-=", "a10"),
        ("the operator may disable all", at_least(MinServing::Count(1)), "ax+ bx+", ""),
    ];
    for (name, policy, members, expected) in cases {
        let decision = World::new(policy, members).decide();
        assert_eq!(table(&decision), expected, "{name}");
        let serves = expected.chars().next().is_some_and(|first| first != '|');
        assert_eq!(decision.substitute, (!serves).then_some(Substitute::Fallback), "{name}");
    }
}

#[test]
fn later_decisions_depend_on_earlier_ones() {
    let keep = |count| Policy { min_serving: MinServing::Count(count), ..POLICY };
    // (name, policy, members, then steps)
    let cases: [(_, _, _, Steps<'_>); 11] = [
        (
            "a new member waits for its first checks",
            POLICY,
            "a+",
            &[(0, "b?", "a"), (1, "", "a"), (0, "b+", "ab")],
        ),
        (
            "it waits for a limited time",
            POLICY,
            "a+",
            &[(0, "b?", "a"), (2, "", "a"), (1, "", "ab"), (9, "b-", "a")],
        ),
        (
            "it waits only while another is up",
            POLICY,
            "a+",
            &[(0, "b?", "a"), (1, "a-", "b"), (1, "a+", "ab")],
        ),
        (
            "one that serves at the start stays until it is down",
            POLICY,
            "a b c",
            &[(1, "a+", "abc"), (1, "b-", "ac"), (1, "c+", "ac")],
        ),
        ("one that gets another monitor stays", POLICY, "a+ b+", &[(1, "b?", "ab"), (1, "b-", "a")]),
        ("one that is disabled does not stay", POLICY, "a+ b?", &[(1, "bx", "a"), (0, "be b?", "a")]),
        (
            "the last one to fail is held",
            keep(1),
            "a+ b+ c+",
            &[(1, "b-", "ac"), (1, "c-", "a"), (1, "a-", "a"), (1, "b?", "ab"), (1, "b-", "a")],
        ),
        (
            "a held one is released after the release delay",
            keep(1),
            "a+ b+",
            &[(1, "b-", "a"), (1, "a-", "a"), (1, "b+", "ab"), (4, "", "ab"), (1, "", "b")],
        ),
        (
            "a flapping one releases none",
            keep(1),
            "a- b+",
            &[(1, "b-", "b"), (1, "a+", "ab"), (4, "a-", "b"), (1, "a+", "ab"), (5, "", "a")],
        ),
        (
            "released one by one, the first to fail first",
            keep(2),
            "a+ b+ c+ d+",
            &[
                (1, "a- b-", "cd"),
                (1, "c-", "cd"),
                (1, "d-", "cd"),
                (1, "a+", "acd"),
                (1, "b+", "abcd"),
                (4, "", "abd"),
                (1, "", "ab"),
            ],
        ),
        (
            "a new one does not replace one that is held",
            keep(2),
            "a+ b+",
            &[(1, "b-", "ab"), (1, "c?", "ab")],
        ),
    ];
    for (name, policy, members, steps) in cases {
        let mut world = World::new(policy, members);
        for (number, &(seconds, changes, expected)) in steps.iter().enumerate() {
            assert_eq!(table(&world.step(seconds, changes)), expected, "{name}: step {number}");
        }
    }
}

#[test]
fn new_members_wait_while_the_table_has_servers() {
    use Substitute::{Fallback, Retiring};
    // (name, policy, the members in the table, who else serves, steps with the substitute after each)
    type Case<'a> = (&'a str, Policy, &'a str, Option<Substitute>, Steps<'a>);
    let at_least = |count| Policy { min_serving: MinServing::Count(count), ..POLICY };
    let fallback = Policy { has_fallback: true, ..POLICY };
    let cases: [Case<'_>; 13] = [
        ("a member that is missing waits", POLICY, "a b", None, &[(0, "a b c", "ab"), (1, "c+", "abc")]),
        ("it waits for a limited time", POLICY, "a", None, &[(0, "a b", "a"), (3, "", "ab")]),
        ("an empty table", POLICY, "", None, &[(0, "a b", "ab")]),
        (
            "a quiesced member keeps its connections",
            POLICY,
            "a b0",
            None,
            &[(0, "a b", "a|b"), (1, "b-", "a")],
        ),
        (
            "others serve until the first one passes",
            POLICY,
            "",
            Some(Retiring),
            &[(0, "a b", "<"), (1, "a-", "<"), (1, "b+", "b"), (1, "b-", "!")],
        ),
        (
            "however long the checks take",
            POLICY,
            "",
            Some(Retiring),
            &[(0, "a b", "<"), (3, "", "<"), (9, "a-", "<"), (1, "b+", "b")],
        ),
        (
            "others serve if all fail",
            POLICY,
            "",
            Some(Retiring),
            &[(0, "a", "<"), (1, "a-", "<"), (9, "", "<")],
        ),
        ("unless there is a fallback", fallback, "", Some(Retiring), &[(0, "a", "<"), (1, "a-", "!")]),
        (
            "no failing one is held instead",
            at_least(1),
            "",
            Some(Retiring),
            &[(0, "a-", "<"), (1, "a+", "a")],
        ),
        (
            "others serve until enough pass",
            at_least(2),
            "",
            Some(Retiring),
            &[(0, "a b c", "<"), (1, "a+", "a<"), (1, "b+", "ab")],
        ),
        ("they are not needed beside old members", POLICY, "a", Some(Retiring), &[(0, "a b", "a")]),
        ("nor if the operator allows none", POLICY, "", Some(Retiring), &[(0, "ax b.", "|b!")]),
        ("a fallback serves, too", fallback, "", Some(Fallback), &[(0, "a b", "!"), (1, "a+", "a")]),
    ];
    for (name, policy, entries, others, steps) in cases {
        let mut world = World::new(policy, "");
        world.serving_set = ServingSet::default();
        let entry = |text: &str| (text.chars().next().unwrap(), u32::from(!text.ends_with('0')));
        let entries = entries.split_whitespace().map(entry).collect();
        world.serving_set.observe(&entries, others);
        for (number, &(seconds, changes, expected)) in steps.iter().enumerate() {
            let decision = world.step(seconds, changes);
            let substitute = match decision.substitute {
                Some(Retiring) => "<",
                Some(Fallback) => "!",
                None => "",
            };
            assert_eq!(table(&decision) + substitute, expected, "{name}: step {number}");
            assert_eq!(world.decide(), decision, "{name}: step {number}, repeated");
        }
    }
}

#[test]
fn a_slow_start_follows_a_failure_or_an_override() {
    let policy = Policy { slow_start: Some(10 * SECOND), min_serving: MinServing::Count(1), ..POLICY };
    // (name, members, then steps)
    let cases: [(_, _, Steps<'_>); 6] = [
        ("not at the start", "a+= b=", &[(1, "b+", "a10b")]),
        ("not if it serves unchecked before", "a= b=", &[(1, "a+ b+", "a10b10")]),
        (
            "after a failure",
            "a+= b+=",
            &[(1, "b-", "a10"), (1, "b+", "a10b"), (2, "", "a10b2"), (7, "", "a10b9"), (1, "", "a10b10")],
        ),
        (
            "a repeated slow start begins with weight 1",
            "a+= b-=",
            &[(1, "b+", "a10b"), (5, "b-", "a10"), (1, "b+", "a10b")],
        ),
        ("after an override", "a+= bx+=", &[(1, "be", "a10b")]),
        ("not for one that was held", "a+=", &[(1, "a-", "a10"), (1, "a+", "a10")]),
    ];
    for (name, members, steps) in cases {
        let mut world = World::new(policy, members);
        for (number, &(seconds, changes, expected)) in steps.iter().enumerate() {
            assert_eq!(table(&world.step(seconds, changes)), expected, "{name}: step {number}");
        }
    }
}

#[test]
fn every_member_has_a_status_and_a_reason() {
    let policy = Policy { slow_start: Some(10 * SECOND), min_serving: MinServing::Count(3), ..POLICY };
    let mut world = World::new(policy, "a+ b+ c+ d- e+. f+x g+0");
    world.step(1, "c- h?= i+=");
    let decision = world.step(0, "c?");
    let members: Vec<_> =
        decision.members.iter().map(|(key, state)| (*key, state.status, state.reason)).collect();
    assert_eq!(
        members,
        [
            ('a', Status::Up, Reason::Passing),
            ('b', Status::Up, Reason::Passing),
            ('c', Status::Probing, Reason::AwaitingFirstChecks),
            ('d', Status::Down, Reason::Failing),
            ('e', Status::Draining, Reason::Overridden),
            ('f', Status::Disabled, Reason::Overridden),
            ('g', Status::Up, Reason::NoWeight),
            ('h', Status::Probing, Reason::AwaitingFirstChecks),
            ('i', Status::Up, Reason::SlowStart),
        ]
    );
    let decision = world.step(1, "a- i- c- h+");
    let members =
        ['a', 'c'].map(|key| (decision.members[&key].status, decision.members[&key].reason.to_string()));
    let held = "its checks fail; it serves because too few others do";
    assert_eq!(members, [(Status::Held, held.to_owned()), (Status::Down, "its checks fail".to_owned())]);
}

fn policies() -> impl Strategy<Value = Policy> {
    let min_serving =
        prop_oneof![(0_u32..5).prop_map(MinServing::Count), (0_u8..=100).prop_map(MinServing::Percent)];
    let seconds = |most: u64| (0..most).prop_map(Duration::from_secs);
    let on_failure = prop_oneof![Just(OnFailure::Remove), Just(OnFailure::Quiesce)];
    (on_failure, min_serving, prop::option::of(seconds(20)), seconds(5), seconds(10)).prop_map(
        |(on_failure, min_serving, slow_start, first_check_grace, release_delay)| Policy {
            expiry: POLICY.expiry,
            on_failure,
            min_serving,
            slow_start,
            first_check_grace,
            release_delay,
            has_fallback: false,
        },
    )
}

/// Steps of [`World`]: up to a few seconds, and a change.
fn steps() -> impl Strategy<Value = Vec<(u32, String)>> {
    prop::collection::vec((0_u32..8, "([a-f][+\\-+\\-?=0.xe] ){1,3}"), 1..60)
}

proptest! {
    #[test]
    fn enough_members_serve_but_none_against_an_override(
        policy in policies(),
        steps in steps(),
    ) {
        let mut world = World::new(policy, "a= b= c d");
        for (seconds, changes) in steps {
            let decision = world.step(seconds, &changes);
            prop_assert_eq!(&world.decide(), &decision, "a repeated call returns the same decision");

            let eligible = world.members.values().filter(|it| it.overridden.is_none() && it.weight > 0).count();
            let serves = |key| matches!(decision.members[key].entry, TableEntry::Serving { .. });
            let serving = world.members.keys().filter(|key| serves(key)).count();
            let proven = world.members.iter().filter(|(key, member)| {
                serves(key) && member.health == Health::Up && member.since.unwrap() + policy.release_delay <= world.now
            });
            let proven = proven.count();
            let wanted = match policy.min_serving {
                MinServing::Count(count) => eligible.min(count as usize),
                MinServing::Percent(percent) => (eligible * usize::from(percent)).div_ceil(100),
            };
            prop_assert!(serving >= wanted);
            prop_assert_eq!(decision.min_serving, wanted);
            prop_assert_eq!(decision.substitute, (serving == 0).then_some(Substitute::Fallback));
            prop_assert_eq!(decision.members.len(), world.members.len());
            for (key, member) in &world.members {
                let state = decision.members[key];
                if member.overridden.is_some() || member.weight == 0 {
                    prop_assert!(!serves(key), "{key}: {state:?}");
                } else if member.health == Health::Up {
                    prop_assert!(serves(key), "{key}: {state:?}");
                }
                if let TableEntry::Serving { weight } = state.entry {
                    prop_assert!((1..=member.weight).contains(&weight), "{key}: {state:?}");
                }
                if state.status == Status::Held {
                    prop_assert!(proven < wanted, "{key}: {state:?}");
                }
            }
        }
    }

    #[test]
    fn a_decision_does_not_change_before_the_timeout(policy in policies(), steps in steps()) {
        let mut world = World::new(policy, "a= b= c d");
        for (seconds, changes) in steps {
            world.step(seconds, &changes);
        }
        let mut decision = world.decide();
        let mut decisions = 0;
        while let Some(timeout) = world.serving_set.poll_timeout() {
            prop_assert!(timeout > world.now, "the timeout is in the future");
            world.now = timeout.checked_sub(Duration::from_nanos(1)).unwrap();
            prop_assert_eq!(&world.decide(), &decision);
            world.now = timeout;
            decision = world.decide();
            decisions += 1;
            prop_assert!(decisions < 100, "the decisions settle");
        }
        world.now += 1000 * SECOND;
        prop_assert_eq!(world.decide(), decision);
    }
}

#[test]
fn connections_expire_by_the_kind_of_death_and_the_entry() {
    let quiesce = Policy { on_failure: OnFailure::Quiesce, ..POLICY };
    let never = Policy { expiry: Expiry::default(), ..POLICY };
    // (name, policy, what happens to a member, seconds until its connections end)
    let table = [
        ("unreachable", POLICY, "a-u", Some(0)),
        ("faulty", POLICY, "a-f", Some(30)),
        ("not known to be dead", POLICY, "a-", None),
        ("quiesced", quiesce, "a-u", Some(300)),
        ("quiesced, and still answers", quiesce, "a-f", None),
        ("drained", POLICY, "a.-u", Some(300)),
        ("held", Policy { min_serving: MinServing::Count(2), ..POLICY }, "a-u", None),
        ("switched off", never, "a-u", None),
    ];
    for (name, policy, change, seconds) in table {
        let mut world = World::new(policy, "a+ b+");
        let is_expired = world.step(10, change).members[&'a'].is_expired;
        assert_eq!(is_expired, seconds == Some(0), "{name}");
        let timeout = seconds.filter(|_| !is_expired).map(|seconds| world.now + seconds * SECOND);
        assert_eq!(world.serving_set.poll_timeout(), timeout, "{name}");
        let later = world.step(seconds.unwrap_or(86_400), "");
        assert_eq!(later.members[&'a'].is_expired, seconds.is_some(), "{name}");
    }
}

#[test]
fn backups_serve_while_too_few_others_do() {
    use TableEntry::{Absent, Quiesced};
    const SERVING: TableEntry = TableEntry::Serving { weight: 1 };
    let mut world = World::new(POLICY, "a? b? c?b d?bb");
    let steps = [
        ("", [SERVING, SERVING, Absent, Absent]),
        ("a+ b- c+ d+", [SERVING, Absent, Absent, Absent]),
        ("a-", [Absent, Absent, SERVING, Absent]),
        ("c.", [Absent, Absent, Quiesced, SERVING]),
        ("ce b+", [Absent, SERVING, Quiesced, Quiesced]),
    ];
    for (changes, expected) in steps {
        let entries: Vec<_> = world.step(1, changes).members.values().map(|it| it.entry).collect();
        assert_eq!(entries, expected, "{changes}");
    }
    // (min_serving, members, whether the backup `c` serves)
    let table = [
        (MinServing::Count(2), "a+ b+ c+b", false),
        (MinServing::Count(2), "a+ b- c+b", true),
        (MinServing::Count(2), "a+ b+. c+b", true),
        (MinServing::Percent(100), "a+ b+ c+b", false),
        (MinServing::Count(0), "a+ b-6 c+b6", true),
    ];
    for (min_serving, members, serves) in table {
        let decision = World::new(Policy { min_serving, ..POLICY }, members).decide();
        assert_eq!(decision.members[&'c'].entry == SERVING, serves, "{members}");
    }
}
