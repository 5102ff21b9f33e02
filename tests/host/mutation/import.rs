//! Converts damaged files.

#[path = "../../fuzz/src/import.rs"]
#[expect(unreachable_pub, reason = "it is public in the fuzz crate")]
mod target;

use std::path::Path;

use proptest::prelude::*;

use super::damage::damaged;

fn seeds() -> Vec<Vec<u8>> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/import/files");
    let files = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.is_file()).map(|path| std::fs::read(path).unwrap()).collect()
}

#[test]
fn the_seeds_can_be_converted() {
    assert!(seeds().iter().filter(|seed| target::check(seed)).count() >= 7);
}

const SIGNS: &[u8] = b"{}[]()<>/\\\"'=&;:-_!? \n\t#.,$~@019ax";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn damaged_files_cause_no_panic(file in damaged(seeds(), SIGNS, 0..6)) {
        target::check(&file);
    }
}
