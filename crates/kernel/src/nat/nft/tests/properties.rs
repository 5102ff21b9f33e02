//! Random listings of `nft`, and damaged notifications of the kernel.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::*;
use crate::nat::nft::parse_listing;

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn each_rule_is_read_with_its_last_comment(rules in vec(("ip( comment \"|.){0,9}t", "[a-z0-9]{0,4}"), 0..5)) {
        let lines = rules.iter().map(|(text, tag)| {
            if tag.is_empty() { text.clone() } else { format!("{text} comment \"{tag}\"") }
        });
        let lines = lines.collect::<Vec<_>>().join("\n\t\t");
        let listing = format!("table inet lvsd {{\n\tchain a {{\n\t\ttype nat hook input;\n\t\t{lines}\n\t}}\n}}\n");
        let read: Vec<_> = parse_listing(&listing).into_iter().map(|rule| (rule.body.to_string(), rule.tag)).collect();
        prop_assert_eq!(read, rules);
    }

    #[test]
    fn a_damaged_notification_causes_no_panic(changes in vec(any::<(Index, u8)>(), 0..4), end in 0..99_usize) {
        let mut datagram = [0xa00, 0xa02].map(|kind| message(kind, 1, b"lvsd\0")).concat();
        for (at, byte) in changes {
            *at.get_mut(&mut datagram) = byte;
        }
        datagram.truncate(end);
        let _ = last_change(&datagram);
    }
}
