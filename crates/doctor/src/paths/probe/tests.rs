//! The options of TCP, which realservers choose.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::announced_size;

/// A header with the flags SYN and ACK.
fn header(words: u8, options: &[u8]) -> Vec<u8> {
    [&[0; 12][..], &[words << 4, 0x12], &[0; 6], options].concat()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_segment_size_is_found_after_other_options(
        others in vec(prop_oneof![Just(vec![1]), Just(vec![4, 2]), Just(vec![8, 6, 2, 4, 0, 0])], 0..6),
        size: u16,
    ) {
        let options = [&others.concat()[..], &[2, 4], &size.to_be_bytes(), &[0; 40]].concat();
        prop_assert_eq!(announced_size(&header(15, &options)), Some(size));
    }

    #[test]
    fn a_size_is_never_from_outside_the_options(words in 0..16_u8, options in vec(0..6_u8, 0..60)) {
        let header = header(words, &options);
        if let Some([high, low]) = announced_size(&header).map(u16::to_be_bytes) {
            prop_assert!(header[20..usize::from(words) * 4].windows(4).any(|it| it == [2, 4, high, low]));
        }
    }
}
