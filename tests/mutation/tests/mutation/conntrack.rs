//! Reads damaged conntrack entries.

use fixtures::repository;
use mutation::conntrack;
use proptest::prelude::*;
use proptest::sample::{Index, select};

fn seeds() -> Vec<Vec<u8>> {
    let directory = repository().join("tests/fuzz/seeds/conntrack");
    let entries = std::fs::read_dir(directory).expect("a readable directory");
    entries.map(|entry| std::fs::read(entry.expect("an entry").path()).expect("a seed")).collect()
}

#[test]
fn the_seeds_are_flows() {
    assert_eq!(seeds().len(), 4);
    assert!(seeds().iter().all(|seed| conntrack::check(seed)));
}

/// Lengths and types of attributes more often than other bytes.
fn byte() -> impl Strategy<Value = u8> {
    prop_oneof![0..24_u8, select(vec![0x7f, 0x80, 0xff]), any::<u8>()]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5000))]

    #[test]
    fn the_reader_survives_damaged_entries(
        mut entry in select(seeds()),
        damages in prop::collection::vec((any::<Index>(), byte()), 0..4),
        repeated in prop::option::of((any::<Index>(), any::<Index>())),
        end in prop::option::of(any::<Index>()),
    ) {
        for (at, byte) in damages {
            let at = at.index(entry.len());
            entry[at] = byte;
        }
        if let Some((from, to)) = repeated {
            let from = from.index(entry.len());
            let copy = entry.split_off(from);
            let at = to.index(copy.len());
            entry.extend(copy.iter().take(at).chain(&copy));
        }
        if let Some(end) = end {
            entry.truncate(end.index(entry.len()));
        }
        conntrack::check(&entry);
    }
}
