//! Advertisements, which any host of the network can send.

use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::*;

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn an_advertisement_is_read_whatever_follows(address: Ipv6Addr, mac: [u8; 6], router: bool, rest: Vec<u8>) {
        let message = [&advertisement(address, mac, router)[54..], &rest].concat();
        prop_assert_eq!(parse_advertisement(&message), Some((address, mac, false)));
    }

    #[test]
    fn a_damaged_message_is_refused_or_read_exactly(address: Ipv6Addr, at: Index, byte: u8, end in 0..64_usize) {
        let mut message = advertisement(address, MAC, false).split_off(54);
        *at.get_mut(&mut message) = byte;
        message.truncate(end);
        if let Some((address, mac, _)) = parse_advertisement(&message) {
            let written = advertisement(address, mac, false).split_off(54);
            // Checksum and flags are not read.
            prop_assert_eq!((&message[..2], &message[8..]), (&written[..2], &written[8..]));
        }
    }
}
