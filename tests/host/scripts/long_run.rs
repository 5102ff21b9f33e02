//! `scripts/test --long` resumes: it skips the parts that have passed with the same files.

use std::fs;
use std::process::Command;

use fixtures::repository;
use tempfile::TempDir;

/// Leaves three parts, installs nothing, and replaces the command of each stage. Three stages run the variables `BUILD`,
/// `SIMULATION` and `TUTORIAL` instead, and the others pass.
const STUBS: &str = r#"
LONG_PARTS=(simulation tutorial ansible)
need_supported_system() { :; }
need_cargo() { :; }
need_packages() { :; }
need_nextest() { :; }
run_line() (
    [ -z "${stage_output:-}" ] || touch "$stage_output"
    case $1 in
    build*) eval "${BUILD:-}" ;;
    *simulate) eval "${SIMULATION:-}" ;;
    tests/tutorial) eval "${TUTORIAL:-}" ;;
    esac
)
"#;

const ALL: [&str; 3] = ["simulation", "tutorial", "ansible"];
const NONE: [&str; 0] = [];

/// A copy of the scripts with [`STUBS`], and a file `code`.
struct Project(TempDir);

impl Project {
    fn new() -> Self {
        let project = Self(tempfile::tempdir().unwrap());
        let mut copy = Command::new("cp");
        copy.args(["-r", "--parents", "scripts", "tests/lab/core.txt"]).arg(project.0.path());
        assert!(copy.current_dir(repository()).status().unwrap().success());
        let parts = fs::read_to_string(repository().join("scripts/parts.sh")).unwrap();
        project.write("scripts/parts.sh", &(parts + STUBS));
        project.write("code", "first");
        project
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    /// Runs `scripts/test` with these arguments and variables. Returns whether it has passed, and its summary.
    fn test(&self, arguments: &[&str], variables: &[(&str, &str)]) -> (bool, String) {
        let mut command = Command::new("bash");
        command.arg("scripts/test").args(arguments).envs(variables.iter().copied());
        let output = command.current_dir(&self.0).output().unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    }

    /// Runs `--long` without names, which must pass. Returns the parts that it has skipped.
    fn resume(&self) -> Vec<&'static str> {
        let (has_passed, summary) = self.test(&["--long"], &[]);
        assert!(has_passed, "{summary}");
        let is_skipped = |part: &&str| summary.contains(&format!("part {part}: it has passed"));
        let skipped: Vec<_> = ALL.into_iter().filter(is_skipped).collect();
        assert_eq!(summary.contains(" s  tutorial"), !skipped.contains(&"tutorial"), "{summary}");
        skipped
    }
}

#[test]
fn parts_that_have_passed_are_skipped_until_a_file_changes() {
    let project = Project::new();
    assert!(project.test(&["--long", "tutorial"], &[]).0);
    assert_eq!(project.resume(), ["tutorial"]);
    project.write("code", "first");
    assert_eq!(project.resume(), ALL);
    project.write("code", "other");
    assert_eq!(project.resume(), NONE);
    project.write("new", "");
    assert_eq!(project.resume(), NONE);
}

#[test]
fn a_named_part_always_runs_and_a_failure_removes_its_record() {
    let project = Project::new();
    assert_eq!(project.resume(), NONE);
    assert!(!project.test(&["--long", "tutorial"], &[("TUTORIAL", "false")]).0);
    assert_eq!(project.resume(), ["simulation", "ansible"]);
}

#[test]
fn a_failed_or_interrupted_part_is_not_recorded() {
    let table: [(_, &[&str]); 4] = [
        (("BUILD", "false"), &[]),
        (("SIMULATION", "false"), &["tutorial", "ansible"]),
        (("TUTORIAL", "false"), &["simulation", "ansible"]),
        (("TUTORIAL", "kill $$"), &["simulation"]),
    ];
    for (variable, recorded) in table {
        let project = Project::new();
        assert!(!project.test(&["--long"], &[variable]).0, "{variable:?}");
        assert_eq!(project.resume(), recorded, "{variable:?}");
    }
}

#[test]
fn no_part_is_recorded_after_a_change_even_if_it_is_undone() {
    // The time is explicit, since some file systems store only seconds.
    const UNDONE: &str = "echo other >code; printf first >code; touch --date @1 code";
    let table: [(_, &[&str]); 2] = [("BUILD", &[]), ("TUTORIAL", &["simulation"])];
    for (stage, recorded) in table {
        let project = Project::new();
        let (has_passed, summary) = project.test(&["--long"], &[(stage, UNDONE)]);
        assert!(has_passed && summary.contains("part tutorial: code has changed"), "{summary}");
        assert_eq!(project.resume(), recorded, "{stage}");
    }
}
