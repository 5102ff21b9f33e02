//! Decodes damaged claims: the checks of the fuzz target with fewer inputs.

use fixtures::repository;
use mutation::claims;
use proptest::prelude::*;
use proptest::sample::{Index, select};

fn seeds() -> Vec<Vec<u8>> {
    let entries = std::fs::read_dir(repository().join("tests/fuzz/seeds/claims")).unwrap();
    entries.map(|entry| std::fs::read(entry.unwrap().path()).unwrap()).collect()
}

#[test]
fn the_seeds_have_claims() {
    assert_eq!(seeds().len(), 2);
    assert!(seeds().iter().all(|seed| claims::check(seed)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5000))]

    #[test]
    fn the_decoder_survives_damaged_frames(
        mut frame in select(seeds()),
        damages in prop::collection::vec((any::<Index>(), any::<u8>()), 0..4),
        end in prop::option::of(any::<Index>()),
    ) {
        for (at, byte) in damages {
            let at = at.index(frame.len());
            frame[at] = byte;
        }
        if let Some(end) = end {
            frame.truncate(end.index(frame.len()));
        }
        claims::check(&frame);
    }
}
