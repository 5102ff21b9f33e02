//! `lvsd check` warns of a program that root would run, and refuses it if other users can replace it.
//!
//! These tests need no network. They run in the guest because only root gets these messages.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use harness::director::LVSD;

use super::programs::{Programs, set_mode};

const FILE: &str = r#"
[[service]]
name = "http"
address = "192.0.2.205"
port = 80
forward = "nat"
monitor = { type = "exec", command = "mon.d/web" }
realservers = ["192.0.2.10"]
"#;
const REPLACEABLE: &str = "other users can replace \"mon.d/web\"";

/// [`FILE`] and its program.
struct Files {
    _programs: Programs,
    directory: PathBuf,
}

impl Files {
    fn new() -> Self {
        let programs = Programs::new();
        let file = programs.add("file", FILE);
        set_mode(&file, 0o644);
        let directory = file.parent().unwrap().to_owned();
        fs::create_dir(directory.join("mon.d")).unwrap();
        programs.add("mon.d/web", "#!/bin/sh\n");
        Self { _programs: programs, directory }
    }

    /// Runs `lvsd check` with these options of setpriv, and these modes of `mon.d` and of the program. Returns whether the file is valid,
    /// and the messages.
    fn check(&self, options: &[&str], directory: u32, program: u32) -> (bool, String) {
        set_mode(&self.directory.join("mon.d"), directory);
        set_mode(&self.directory.join("mon.d/web"), program);
        let mut command = Command::new("setpriv");
        command.args(options).args([LVSD, "check", "file"]).current_dir(&self.directory);
        let output = command.output().unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    }
}

#[test]
fn root_runs_what_is_closed_to_the_default_user() {
    let files = Files::new();
    for (directory, program, remedy) in [
        (0o755, 0o700, "run `chmod a+x "),
        (0o755, 0o750, "run `chmod a+x "),
        (0o700, 0o755, "copy the program to "),
    ] {
        let (is_valid, stderr) = files.check(&[], directory, program);
        assert!(is_valid && stderr.starts_with("file: warning: line 7: the user "), "{stderr}");
        assert!(stderr.contains(&format!("is closed to it, so root runs it; {remedy}")), "{stderr}");
        assert!(stderr.ends_with(", or write user = \"root\"\n"), "{stderr}");
        assert_eq!(stderr.lines().count(), 1, "{stderr}");
    }
    for (directory, program) in [(0o700, 0o775), (0o755, 0o770)] {
        let (is_valid, stderr) = files.check(&[], directory, program);
        assert!(!is_valid && stderr.contains(REPLACEABLE), "{stderr}");
    }
}

#[test]
fn root_runs_programs_if_lvsd_cannot_change_the_user() {
    let unable = ["--bounding-set=-setuid,-setgid", "--inh-caps=-all"];
    let files = Files::new();
    let (is_valid, stderr) = files.check(&unable, 0o755, 0o755);
    assert!(is_valid && stderr.starts_with("file: warning: line 7: root runs \"mon.d/web\", "), "{stderr}");
    let (is_valid, stderr) = files.check(&unable, 0o755, 0o775);
    assert!(!is_valid && stderr.contains(REPLACEABLE), "{stderr}");
}
