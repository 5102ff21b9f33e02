//! The log of `lvsd run`. Its socket for systemd's journal may be missing on this machine.

use std::fs::File;
use std::os::unix::fs::MetadataExt;

/// Starts a daemon without a configuration file, and returns what it writes to standard error.
fn log(is_journal: bool, level: &str) -> String {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("stderr");
    let file = File::create(&path).expect("a writable directory");
    let metadata = file.metadata().expect("metadata");
    let (device, inode) = (metadata.dev(), metadata.ino());
    let stream = if is_journal { format!("{device}:{inode}") } else { format!("{device}:{}", inode + 1) };
    let mut command = crate::lvsd_command();
    command.args(["run", "-c", "/nonexistent/lvsd.toml"]).stderr(file);
    command.env("STATE_DIRECTORY", directory.path()).env("JOURNAL_STREAM", stream).env("LVSD_LOG", level);
    assert_eq!(command.status().expect("lvsd runs").code(), Some(78));
    std::fs::read_to_string(path).expect("UTF-8")
}

#[test]
fn the_journal_gets_the_priority_of_the_last_error() {
    let journal = log(true, "info");
    assert!(journal.starts_with("<3>there is no configuration file /nonexistent/lvsd.toml\n"), "{journal}");
    assert!(journal.lines().all(|line| line.starts_with("<3>")), "{journal}");
    let text = log(false, "info");
    assert!(text.starts_with("lvsd: there is no configuration file /nonexistent/lvsd.toml\n"), "{text}");
}

#[test]
fn an_invalid_filter_is_reported() {
    let text = log(false, "inof");
    assert!(text.contains("LVSD_LOG is ignored: \"inof\" is not a log level"), "{text}");
}
