//! Files that are wrong although their checksum is right.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::*;

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_history_that_is_read_can_be_continued(changes in vec((any::<Index>(), b'0'..=b'9'), 1..3)) {
        let mut history = History::default();
        record(&mut history, [(0, 1.0), (10, 2.0)]);
        let mut file = history.encode();
        file.truncate(file.len() - 32);
        for (at, digit) in changes {
            *at.get_mut(&mut file) = digit;
        }
        file.extend(Sha256::digest(&file));
        if let Some(mut read) = History::decode(&file) {
            let end = record(&mut read, [(20, 3.0)]);
            last::<1>(&read, Range::Week, end);
            prop_assert!(History::decode(&read.encode()).is_some());
        }
    }
}
