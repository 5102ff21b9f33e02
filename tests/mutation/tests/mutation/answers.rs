//! Sends damaged answers to the checks of realservers: the checks of the fuzz target with fewer inputs.

use std::collections::BTreeMap;
use std::fs;

use fixtures::repository;
use mutation::answers::{self, NAMES};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::damage::damaged;

/// The inputs by the names of their files, which end with the code of their result, as in `http-chunked.L7OK`.
fn seeds() -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(repository().join("tests/fuzz/seeds/answers")).unwrap().map(Result::unwrap);
    entries.map(|entry| (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap())).collect()
}

#[test]
fn each_seed_has_its_result() {
    let mut wrong = Vec::new();
    for (name, seed) in seeds() {
        let outcome = answers::check(&seed).unwrap();
        if !name.ends_with(outcome.code.name()) {
            wrong.push(format!("{name}: {} {}", outcome.code, outcome.detail));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn each_check_has_a_seed() {
    let seeds = seeds();
    for name in NAMES {
        let first_line = format!("{name}\n");
        assert!(seeds.values().any(|seed| seed.starts_with(first_line.as_bytes())), "{name}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn checks_survive_damaged_answers(input in damaged(seeds().into_values().collect(), b"\0\x01\xff\r\n-:", 1..4)) {
        answers::check(&input);
    }
}
