//! The scripts of the README refuse what cannot work before they install or compile anything.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use fixtures::repository;

/// Runs a script on a machine with an ARM processor, and returns its error.
fn refusal(script: &str, arguments: &[&str]) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    for (program, body) in [("uname", "echo aarch64"), ("cargo", "exit 9"), ("apt-get", "exit 9")] {
        let path = directory.path().join(program);
        fs::write(&path, format!("#!/bin/sh\n{body}\n")).expect("a writable directory");
        fs::set_permissions(path, Permissions::from_mode(0o755)).expect("an own file");
    }
    let mut command = Command::new(repository().join("scripts").join(script));
    command.args(arguments).env("PATH", format!("{}:/usr/bin:/bin", directory.path().display()));
    let output = command.output().expect("bash runs");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!error.contains("== "), "a step has begun: {error}");
    error
}

#[test]
fn another_system_is_told_what_works_there() {
    for script in ["demo", "test"] {
        let error = refusal(script, &[]);
        for part in ["Debian 12 or 13 on x86-64", "on aarch64", "cargo test"] {
            assert!(error.contains(part), "{part}: {error}");
        }
    }
}

#[test]
fn an_unknown_part_is_refused_with_the_list_of_parts() {
    let error = refusal("test", &["--extended", "upgrade", "clutser"]);
    assert!(error.contains("no part clutser") && error.contains(" cluster "), "{error}");
}
