//! The lookup table of `mh`, with a model of what the kernel keeps for it.

use proptest::collection::btree_map;
use proptest::prelude::*;

use super::*;
use crate::reconcile::state::HashWeights;

/// A kernel with one service. It remembers the age of its destinations and their last weights above 0.
#[derive(Default)]
struct Kernel {
    state: KernelState,
    /// Oldest first.
    last_weights: Vec<(Endpoint, u32)>,
}

impl Kernel {
    fn apply(&mut self, changes: &[KernelChange]) {
        self.state = apply_changes(&self.state, changes);
        let tables = changes.iter().filter_map(|change| match change {
            KernelChange::Table(ops) => Some(ops),
            _ => None,
        });
        for op in tables.flatten() {
            match op {
                Op::AddDestination { endpoint, destination, .. } => {
                    self.last_weights.push((*endpoint, destination.weight.get()));
                }
                Op::DeleteDestination { endpoint, .. } => self.last_weights.retain(|(it, _)| it != endpoint),
                Op::EditDestination { endpoint, destination, .. } => {
                    let last = self.last_weights.iter_mut().find(|(it, _)| it == endpoint).unwrap();
                    last.1 = if destination.weight == Weight::QUIESCED {
                        last.1
                    } else {
                        destination.weight.get()
                    };
                }
                _ => {}
            }
        }
        let by_age = self.last_weights.iter().map(|(endpoint, _)| *endpoint).collect();
        self.state.orders = [(id(WEB), by_age)].into();
    }

    /// What determines the lookup table.
    fn counted(&self) -> Vec<(Endpoint, u32)> {
        self.last_weights.iter().filter(|(_, weight)| *weight > 0).copied().collect()
    }
}

/// A realserver in the file: its weight, and whether it is quiesced.
type Member = (u32, bool);

fn wanted_by_mh(members: &BTreeMap<Endpoint, Member>) -> Desired {
    let texts: Vec<_> = members
        .iter()
        .map(|(endpoint, (weight, is_quiesced))| {
            (endpoint.to_string(), if *is_quiesced { 0 } else { *weight })
        })
        .collect();
    let list: Vec<_> = texts.iter().map(|(text, weight)| (text.as_str(), *weight)).collect();
    let mut desired = wanted(&[(WEB, &list)]);
    desired.table.get_mut(&id(WEB)).unwrap().service = Service::new(Scheduler::new("mh").unwrap());
    let quiesced = members.iter().filter(|(_, (weight, is_quiesced))| *is_quiesced && *weight > 0);
    let weights: BTreeMap<_, _> = quiesced.map(|(endpoint, (weight, _))| (*endpoint, *weight)).collect();
    desired.hash_weights = HashWeights::from_iter((!weights.is_empty()).then_some((id(WEB), weights)));
    desired
}

fn members() -> impl Strategy<Value = BTreeMap<Endpoint, Member>> {
    let realserver = (1..7_u8).prop_map(|number| endpoint(&format!("10.0.0.{number}:80")));
    btree_map(realserver, (0..4_u32, any::<bool>()), 1..6)
}

proptest! {
    /// Directors that have seen different changes have the same lookup table.
    #[test]
    fn the_lookup_table_depends_only_on_what_is_wanted(steps in prop::collection::vec((members(), any::<bool>()), 1..6)) {
        let now = BootTime::now();
        let mut state = State::default();
        let mut kernel = Kernel::default();
        for (members, has_connections) in steps {
            let desired = wanted_by_mh(&members);
            retarget(&mut state, &desired, &kernel.state, now, false);
            kernel.state.connections.clear();
            if has_connections {
                let present = kernel.last_weights.iter().map(|(endpoint, _)| ((id(WEB), *endpoint), 1));
                kernel.state.connections.extend(present);
            }
            let mut rounds = 0;
            loop {
                let steps = changes(&desired, &state, &kernel.state, now);
                if steps.is_empty() {
                    break;
                }
                kernel.apply(&steps);
                disown(&mut state, &desired, &kernel.state);
                let counted = members.iter().map(|(endpoint, (weight, _))| (*endpoint, *weight));
                let expected: Vec<_> = counted.filter(|(_, weight)| *weight > 0).collect();
                prop_assert_eq!(kernel.counted(), expected);
                rounds += 1;
                prop_assert!(rounds <= 2, "the plan does not become stable: {:?}", steps);
            }
        }
    }
}

#[test]
fn only_later_realservers_are_added_again() {
    let now = BootTime::now();
    let mut kernel = Kernel::default();
    let mut state = State::default();
    let mut plan = |numbers: &[u8]| {
        let members = numbers.iter().map(|number| (endpoint(&format!("10.0.0.{number}:80")), (1, false)));
        let desired = wanted_by_mh(&members.collect());
        retarget(&mut state, &desired, &kernel.state, now, false);
        let steps = changes(&desired, &state, &kernel.state, now);
        let found: Vec<_> = differences(&steps, &kernel.state).into_iter().map(|it| it.found).collect();
        kernel.apply(&steps);
        disown(&mut state, &desired, &kernel.state);
        (short(&steps), summary(&steps), found.join(", "))
    };
    let cases: [(&[u8], _, _, _); 3] = [
        (
            &[1, 3, 4],
            "add service, add 1, add 3, add 4",
            "3 realservers added, 1 service added",
            "the service was missing; the service lacked 10.0.0.1:80, 10.0.0.3:80, 10.0.0.4:80",
        ),
        (
            &[1, 2, 3, 4],
            "add 2, delete 3, add 3, delete 4, add 4",
            "1 realserver added, 2 realservers changed",
            "the service lacked 10.0.0.2:80",
        ),
        (&[1, 2, 3, 4], "", "nothing to change", ""),
    ];
    for (numbers, lines, summary, found) in cases {
        assert_eq!(plan(numbers), (lines.to_owned(), summary.to_owned(), found.to_owned()), "{numbers:?}");
    }
}

/// `add destination 10.0.0.1:80 to ...` becomes `add 1`.
fn short(steps: &[KernelChange]) -> String {
    let text = steps.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
    let short = |line: &str| {
        let words: Vec<_> = line.split(' ').collect();
        let number = words[2].strip_prefix("10.0.0.").and_then(|rest| rest.strip_suffix(":80"));
        format!("{} {}", words[0], number.unwrap_or(words[1]))
    };
    text.lines().map(short).collect::<Vec<_>>().join(", ")
}

#[test]
fn another_order_in_the_kernel_is_repaired() {
    let now = BootTime::now();
    let members = [(endpoint(ONE), (1, false)), (endpoint(TWO), (1, false))].into();
    let desired = wanted_by_mh(&members);
    let actual = KernelState {
        table: desired.table.clone(),
        orders: [(id(WEB), vec![endpoint(TWO), endpoint(ONE)])].into(),
        ..KernelState::default()
    };
    let steps = changes(&desired, &state_for(&desired, now), &actual, now);
    let found: Vec<_> = differences(&steps, &actual).into_iter().map(|it| it.found).collect();
    assert_eq!(found, ["the service had another lookup table for its scheduler"]);
    assert_eq!(short(&steps), "delete 2, add 2");
}

#[test]
fn a_quiesced_realserver_has_its_weight_in_the_lookup_table() {
    let now = BootTime::now();
    let desired = wanted_by_mh(&[(endpoint(ONE), (1, false)), (endpoint(TWO), (5, true))].into());
    let edit = |weight| format!("edit destination {TWO} of {WEB} (masquerade, weight {weight})");
    let raise = edit(5);
    let lower = edit(0);
    let add = format!("add destination {TWO} to {WEB} (masquerade, weight 5)");
    // (weight in the kernel, known weight in the lookup table, changes)
    let cases: [(Option<u32>, Option<u32>, Vec<&str>); 6] = [
        (None, None, vec![&add, &lower]),
        (Some(5), None, vec![&lower]),
        (Some(3), None, vec![&raise, &lower]),
        (Some(0), None, vec![&raise, &lower]),
        (Some(0), Some(3), vec![&raise, &lower]),
        (Some(0), Some(5), vec![]),
    ];
    for (present, known, expected) in cases {
        let destinations: Vec<_> =
            [(ONE, 1)].into_iter().chain(present.map(|weight| (TWO, weight))).collect();
        let mut actual = kernel_state(&[(WEB, &destinations)]);
        actual.table.get_mut(&id(WEB)).unwrap().service = desired.table[&id(WEB)].service.clone();
        let mut state = state_for(&desired, now);
        let known = known.map(|weight| (endpoint(TWO), weight));
        state.hash_weights.insert(id(WEB), known.into_iter().collect());
        let steps = changes(&desired, &state, &actual, now);
        let lines: Vec<String> = steps.iter().map(ToString::to_string).collect();
        assert_eq!(lines.join("\n"), expected.join("\n"), "{present:?}, {known:?}");

        let actual = apply_changes(&actual, &steps);
        disown(&mut state, &desired, &actual);
        assert_eq!(changes(&desired, &state, &actual, now), [], "{present:?}, {known:?}: second plan");
    }
}
