//! Reads damaged documents.

#[path = "../../fuzz/src/cib.rs"]
#[expect(unreachable_pub, reason = "it is public in the fuzz crate")]
mod target;

use proptest::prelude::*;

use super::damage::damaged;

fn seeds() -> Vec<Vec<u8>> {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fuzz/seeds/cib");
    let entries = std::fs::read_dir(directory).unwrap();
    entries.map(|entry| std::fs::read(entry.unwrap().path()).unwrap()).collect()
}

#[test]
fn the_seeds_are_documents() {
    assert_eq!(seeds().len(), 3);
    assert!(seeds().iter().all(|seed| target::check(seed)));
}

/// Syntax of TOML and XML.
const SIGNS: &[u8] = b"<>/\"'=&;:-_!? \n[]{}#.,019az";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn damaged_documents_cause_no_panic(document in damaged(seeds(), SIGNS, 0..4)) {
        target::check(&document);
    }
}
