//! Random bodies of each kind of message.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn what_is_read_can_be_written_and_read_again(fields in vec(prop_oneof![0..3_u8, any::<u8>()], 0..300)) {
        for kind in 0..=KINDS {
            for length in [fields.len(), fields.len() % 24, fields.len() / FLOW_BYTES * FLOW_BYTES] {
                let body = [&[kind], &fields[..length]].concat();
                let Some(message) = Message::decode(body.clone()) else { continue };
                let written = message.encode();
                prop_assert!(written[0] == kind && written.len() <= body.len());
                prop_assert_eq!(Message::decode(written), Some(message));
            }
        }
    }
}
