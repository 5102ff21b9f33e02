//! Random lines of the kernel's list of UDP sockets.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::super::parse_length;
use super::DAEMON;

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_queue_is_found_among_other_lines(others in "([0-9A-F: \n]|.){0,60}", length: u32) {
        let address = u32::from_ne_bytes(DAEMON.ip().octets());
        let port = DAEMON.port();
        let sockets = format!("{others}\n42: {address:08X}:{port:04X} 0:0 07 0:{length:08X} {others}");
        prop_assert_eq!(parse_length(&sockets, DAEMON), Some(length.into()));
        prop_assert_eq!(parse_length(&others, DAEMON), None);
    }
}
