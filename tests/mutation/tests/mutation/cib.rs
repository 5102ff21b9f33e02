//! Reads damaged documents.

use fixtures::repository;
use mutation::cib;
use proptest::prelude::*;

use super::damage::damaged;

fn seeds() -> Vec<Vec<u8>> {
    let directory = repository().join("tests/fuzz/seeds/cib");
    let entries = std::fs::read_dir(directory).unwrap();
    entries.map(|entry| std::fs::read(entry.unwrap().path()).unwrap()).collect()
}

#[test]
fn the_seeds_are_documents() {
    assert_eq!(seeds().len(), 3);
    assert!(seeds().iter().all(|seed| cib::check(seed)));
}

/// Syntax of TOML and XML.
const SIGNS: &[u8] = b"<>/\"'=&;:-_!? \n[]{}#.,019az";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn damaged_documents_cause_no_panic(document in damaged(seeds(), SIGNS, 0..4)) {
        cib::check(&document);
    }
}
