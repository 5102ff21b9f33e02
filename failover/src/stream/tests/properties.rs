//! Damaged greetings and streams.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::*;

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_damaged_greeting_is_refused_or_read_exactly(at: Index, byte: u8) {
        let mut bytes = greeting("web", [0, 1], 1).encode();
        *at.get_mut(&mut bytes) = byte;
        if let Ok(read) = Greeting::parse(&bytes) {
            prop_assert_eq!(read.encode(), bytes);
        }
    }

    #[test]
    fn exactly_the_messages_before_a_damage_arrive(
        bodies in vec(any::<Vec<u8>>(), 1..5),
        (damaged, at) in any::<(Index, Index)>(),
        bits in 1..=u8::MAX,
        piece in 1..200_usize,
    ) {
        let [(mut sealer, _), (_, mut opener)] = stream([1, 2]);
        let mut sent: Vec<_> = bodies.iter().map(|body| sealer.seal(body)).collect();
        let damaged = damaged.index(sent.len());
        *at.get_mut(&mut sent[damaged]) ^= bits;
        let mut received = Vec::new();
        let mut messages = Vec::new();
        for piece in sent.concat().chunks(piece) {
            received.extend(piece);
            while let Ok(Some(body)) = opener.open(&mut received) {
                messages.push(body);
            }
        }
        prop_assert_eq!(&messages, &bodies[..damaged]);
    }
}
