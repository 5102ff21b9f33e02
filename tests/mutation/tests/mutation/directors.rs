//! Decodes damaged datagrams: the checks of the fuzz target with fewer inputs.

use fixtures::repository;
use mutation::directors;
use proptest::prelude::*;
use proptest::sample::{Index, select};

const HEADER: usize = 44;

/// Valid datagrams, except for their MACs.
fn seeds() -> Vec<Vec<u8>> {
    let directory = repository().join("tests/fuzz/seeds/directors");
    let entries = std::fs::read_dir(directory).unwrap();
    entries.map(|entry| std::fs::read(entry.unwrap().path()).unwrap()).collect()
}

#[test]
fn the_seeds_are_read_completely() {
    assert_eq!(seeds().len(), 10);
    assert!(seeds().iter().all(|seed| directors::check(seed)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5000))]

    #[test]
    fn the_decoder_survives_damaged_datagrams(
        mut datagram in select(seeds()),
        damages in prop::collection::vec((any::<Index>(), any::<u8>()), 0..4),
        end in prop::option::of(any::<Index>()),
    ) {
        for (at, byte) in damages {
            let at = at.index(datagram.len());
            datagram[at] = byte;
        }
        if let Some(end) = end {
            datagram.truncate(HEADER + end.index(datagram.len() - HEADER + 1));
            let length = u16::try_from(datagram.len() - HEADER).unwrap();
            datagram[10..12].copy_from_slice(&length.to_be_bytes());
        }
        directors::check(&datagram);
    }
}
