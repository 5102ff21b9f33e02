//! Programs that other users can replace, and those that cannot start.
//!
//! The messages that only root gets are tested in `tests/lab/realservers/monitors/root_programs.rs`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use super::{check, root, toml_files};

/// A configuration with the program `mon.d/web`, which is a link to `programs/web`.
struct Files {
    _directory: TempDir,
    root: PathBuf,
}

impl Files {
    /// With more keys of the monitor.
    fn new(keys: &str) -> Self {
        let file = format!(
            r#"
[[service]]
name = "http"
address = "192.0.2.205"
port = 80
forward = "nat"
monitor = {{ type = "exec", command = "mon.d/web"{keys} }}
realservers = ["192.0.2.10"]
"#
        );
        // Programs may run as another user than this process, which must find them.
        let directory = tempfile::tempdir().expect("a directory");
        fs::set_permissions(directory.path(), Permissions::from_mode(0o755)).expect("an own directory");
        let root = directory.path().canonicalize().expect("its path");
        fs::write(root.join("file"), file).expect("a writable directory");
        for name in ["mon.d", "programs"] {
            fs::create_dir(root.join(name)).expect("a writable directory");
        }
        fs::write(root.join("programs/web"), "#!/bin/sh\n").expect("a writable directory");
        symlink("../programs/web", root.join("mon.d/web")).expect("a writable directory");
        let files = Self { _directory: directory, root };
        files.set_modes(0o755, 0o755, 0o755);
        files
    }

    fn set_modes(&self, links: u32, programs: u32, program: u32) {
        for (name, mode) in [("mon.d", links), ("programs", programs), ("programs/web", program)] {
            fs::set_permissions(self.root.join(name), Permissions::from_mode(mode))
                .expect("a writable directory");
        }
    }

    /// Returns whether the configuration is valid with these modes, and the messages.
    fn check(&self, links: u32, programs: u32, program: u32) -> (bool, String) {
        self.set_modes(links, programs, program);
        let output = check(&self.root, "file");
        (output.status.success(), String::from_utf8(output.stderr).expect("UTF-8"))
    }

    /// How to make something on the path of the program unchangeable.
    fn remedy(&self, name: &str) -> String {
        let path = self.root.join(name);
        if path.is_dir() {
            return "copy the program to a directory that only root can change, for example /usr/local/lib/lvsd"
                .to_owned();
        }
        format!("run `chmod go-w {}`", config::text::shell_word(&path.to_string_lossy()))
    }
}

/// (mode of `mon.d`, of `programs` and of the program, what other users can change)
const REPLACEABLE: [(u32, u32, u32, Option<&str>); 5] = [
    (0o755, 0o755, 0o755, None),
    (0o1777, 0o755, 0o755, None),
    (0o777, 0o755, 0o755, Some("mon.d")),
    (0o755, 0o757, 0o755, Some("programs")),
    (0o755, 0o755, 0o775, Some("programs/web")),
];

#[test]
fn a_named_user_never_runs_what_others_can_replace() {
    let files = Files::new(", user = \"root\"");
    for (links, programs, program, unsafe_part) in REPLACEABLE {
        let expected = unsafe_part.map_or_else(String::new, |name| {
            format!(
                r#"file:7:38: other users can replace "mon.d/web", because they can change {:?}
    monitor = {{ type = "exec", command = "mon.d/web", user = "root" }}
                                         ^^^^^^^^^^^
    help: {}

file: 1 problem
"#,
                files.root.join(name),
                files.remedy(name)
            )
        });
        assert_eq!(files.check(links, programs, program), (unsafe_part.is_none(), expected));
    }
}

#[test]
fn the_default_user_runs_and_loads_what_others_can_replace() {
    let files = Files::new(", environment = { LD_LIBRARY_PATH = \"/tmp\" }");
    for (links, programs, program, unsafe_part) in REPLACEABLE {
        let expected = unsafe_part.map_or_else(String::new, |name| {
            let (path, remedy) = (files.root.join(name), files.remedy(name));
            format!(
                "file: warning: line 7: other users can replace \"mon.d/web\", because they can change {path:?}; {remedy}\n"
            )
        });
        assert_eq!(files.check(links, programs, program), (true, expected));
    }
}

#[test]
fn configurations_of_releases_are_valid_in_a_checkout_with_umask_002() {
    for release in fs::read_dir(root().join("tests/compatibility")).unwrap() {
        let directory = release.unwrap().path().join("config");
        let copy = tempfile::tempdir().unwrap();
        let status = Command::new("cp").arg("-r").arg(directory.join(".")).arg(copy.path()).status();
        assert!(status.unwrap().success());
        let status = Command::new("chmod").args(["-R", "ug=rwX,o=rX"]).arg(copy.path()).status();
        assert!(status.unwrap().success());
        for path in toml_files(copy.path()) {
            let output = check(copy.path(), path.file_name().unwrap().to_str().unwrap());
            assert!(output.status.success(), "{directory:?}: {}", String::from_utf8_lossy(&output.stderr));
        }
    }
}

#[test]
fn exactly_the_programs_that_do_not_start_cause_a_warning() {
    let files = Files::new("");
    let program = files.root.join("programs/web");
    let native = fs::read("/bin/true").unwrap();
    let foreign = regex::bytes::Regex::new("/ld-").unwrap().replace(&native, b"/no-");
    let table: [(&[u8], &str); 15] = [
        (b"#! /bin/sh -e \n# caf\xe9\r\n", ""),
        (b"true\n", ""),
        (b"#!/usr/bin/env -S sh -e\n", ""),
        (b"#!/usr/bin/perl -w\r\n", ""),
        (&native, ""),
        (&foreign, "its loader"),
        (b"#!/bin/sh\r\n", "carriage return"),
        (b"#!/bin/sh -e\r\n", "carriage return"),
        (b"true\r\n", "carriage return"),
        (b"\xef\xbb\xbf#!/bin/true\nfalse", "byte-order mark"),
        (b"\n#!/bin/true\nfalse", "white space precedes"),
        (b"#!/no/python\n", "\"/no/python\" is missing"),
        (b"#!/usr/bin/env no-python\n", "\"no-python\" is not in /usr/local/sbin:"),
        (b"#!/usr/bin/env sh -e\n", "env -S"),
        (b"MZ\x90\0", "neither a script"),
    ];
    for (content, warning) in table {
        fs::write(&program, content).unwrap();
        let (is_valid, output) = files.check(0o755, 0o755, 0o755);
        assert!(is_valid && output.contains(warning), "{warning}: {output}");
        let run = Command::new("setpriv").arg(&program).output().unwrap();
        assert_eq!(run.status.success(), output.is_empty(), "{output} {run:?}");
    }
}

#[test]
fn the_search_path_and_the_user_of_a_script_count() {
    let files = Files::new(", environment = { PATH = '/opt/bin' }");
    let program = files.root.join("programs/web");
    fs::write(&program, "#!/usr/bin/env no-python\n").unwrap();
    assert_eq!(files.check(0o755, 0o755, 0o755), (true, String::new()));
    if healthcheck::child::can_change_user() {
        fs::write(&program, "#!/bin/sh\n").unwrap();
        let (_, output) = files.check(0o755, 0o755, 0o711);
        assert!(output.contains("cannot read this script"), "{output}");
    }
}
