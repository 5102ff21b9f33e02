//! The list of the core packet tests.

const ARCHITECTURE: &str = include_str!("../../ARCHITECTURE.md");
const CORE: &str = include_str!("../lab/core.txt");

/// The packet test of this invariant needs the history of the repository.
const UPGRADE: &str = "What was released keeps working";

#[test]
fn each_invariant_has_a_core_test() {
    let (_, table) = ARCHITECTURE.split_once("| invariant | enforced in |\n|---|---|\n").unwrap();
    let invariants: Vec<&str> = table.lines().map_while(|row| row.split('|').nth(1)).map(str::trim).collect();
    assert!(invariants.contains(&UPGRADE), "{invariants:?}");
    for invariant in invariants.into_iter().filter(|invariant| *invariant != UPGRADE) {
        let rest = CORE.split_once(&format!("# {invariant}\n")).map(|(_, rest)| rest);
        let has_test = rest.is_some_and(|rest| rest.starts_with(char::is_lowercase));
        assert!(has_test, "tests/lab/core.txt needs the line `# {invariant}`, and a test below it");
    }
}
