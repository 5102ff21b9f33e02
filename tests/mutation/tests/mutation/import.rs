//! Converts damaged files.

use fixtures::repository;
use mutation::import;
use proptest::prelude::*;

use super::damage::damaged;

fn seeds() -> Vec<Vec<u8>> {
    let directory = repository().join("tests/import/files");
    let files = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.is_file()).map(|path| std::fs::read(path).unwrap()).collect()
}

#[test]
fn the_seeds_can_be_converted() {
    assert!(seeds().iter().filter(|seed| import::check(seed)).count() >= 7);
}

const SIGNS: &[u8] = b"{}[]()<>/\\\"'=&;:-_!? \n\t#.,$~@019ax";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn damaged_files_cause_no_panic(file in damaged(seeds(), SIGNS, 0..6)) {
        import::check(&file);
    }
}
