//! What was released keeps working: the comparisons with `tests/compatibility` that need running daemons. `src/compatibility.rs` has the
//! others.

mod rules;
mod state;
mod statuses;

use std::fs;
use std::path::PathBuf;

use fixtures::repository;

/// The paths of the file or folder `name` in all releases that have it.
fn frozen(name: &str) -> Vec<PathBuf> {
    let releases = fs::read_dir(repository().join("tests/compatibility")).unwrap();
    let paths = releases.map(|release| release.unwrap().path().join(name));
    let existing: Vec<_> = paths.filter(|path| path.exists()).collect();
    assert!(!existing.is_empty(), "no release has {name}");
    existing
}
