//! The scripts of the README refuse what cannot work before they install or compile anything, and they copy no secrets.

mod long_run;

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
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
    for mode in ["--extended", "--long"] {
        let error = refusal("test", &[mode, "upgrade", "clutser"]);
        assert!(error.contains("no part clutser") && error.contains(" cluster "), "{error}");
        assert_eq!(error.contains(" fuzzing"), mode == "--long", "{error}");
    }
}

#[test]
fn the_guest_gets_only_the_files_that_everyone_may_read() {
    // Unlike `TMPDIR`, this folder is open to all users.
    let directory = tempfile::tempdir_in("/tmp").unwrap();
    let path = |name: &str| directory.path().join(name);
    fs::create_dir(path("private")).unwrap();
    for name in ["passwd", "shadow", "private/key"] {
        fs::write(path(name), "content").unwrap();
    }
    let modes =
        [("", 0o755), ("passwd", 0o644), ("shadow", 0o640), ("private", 0o750), ("private/key", 0o644)];
    for (name, mode) in modes {
        fs::set_permissions(path(name), Permissions::from_mode(mode)).unwrap();
    }
    for (link, target) in [("to-passwd", "passwd"), ("to-shadow", "shadow"), ("to-key", "private/key")] {
        symlink(target, path(link)).unwrap();
    }
    let list =
        |names: &[&str]| names.iter().map(|name| path(name).display().to_string() + "\n").collect::<String>();
    let all = ["passwd", "shadow", "private", "private/key", "to-passwd", "to-shadow", "to-key"];
    fs::write(path("list"), list(&all)).unwrap();

    let output =
        Command::new(repository().join("scripts/guest/public-files")).arg(path("list")).output().unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        list(&["passwd", "private", "to-passwd"]),
        "{output:?}"
    );
}
