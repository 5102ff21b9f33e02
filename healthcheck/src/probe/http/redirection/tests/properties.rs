//! Locations, which realservers choose.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_location_cannot_add_words_or_lines_to_the_request(
        start in "(https?://|ftp://|//|/)?(a.example|\\[::1\\]|u:p@a)?(:80|:99999)?/?",
        signs in "[a/\\\\.:@?#% \r\n\t\u{e9}]{0,12}",
        noise in vec(any::<u8>(), 0..3),
    ) {
        let location = [start.as_bytes(), signs.as_bytes(), &noise].concat();
        match follow(&http(), ([192, 0, 2, 1], 8080).into(), &location) {
            Ok((next, _)) => {
                prop_assert!(next.path.starts_with('/'));
                prop_assert!((next.host.unwrap() + &next.path).bytes().all(|byte| byte.is_ascii_graphic()));
            }
            Err(why) => prop_assert!(!why.contains(char::is_control)),
        }
    }
}
