//! Damaged files of a node.

use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::*;

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_damaged_document_is_refused(at: Index, bits in 1..=u8::MAX) {
        let rest = format!("# cluster web\n# node a\n# term 7\n{}", Document::write(&Cib::default()).unwrap().text());
        let mut file = format!("# sha256 {}\n{rest}", sha256(&rest)).into_bytes();
        prop_assert!(parse_document(&file, &node("a")).is_ok());
        *at.get_mut(&mut file) ^= bits;
        prop_assert!(parse_document(&file, &node("a")).is_err());
    }

    #[test]
    fn a_damaged_slot_never_has_another_state(at: Index, byte: u8) {
        let json = r#"{"cluster":"web","node":"a","term":7,"vote":2,"lease":{"secs":1,"nanos":0}}"#.to_owned() + "\n";
        let mut slot = format!("{}\n{json}", sha256(&json)).into_bytes();
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, &slot).unwrap();
        prop_assert_eq!(read_hard_state(file.path(), "a"), Some(hard_state()));
        *at.get_mut(&mut slot) = byte;
        fs::write(&file, &slot).unwrap();
        prop_assert!(read_hard_state(file.path(), "a").is_none_or(|state| state == hard_state()));
    }
}
