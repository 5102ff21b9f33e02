//! What lvsd says when its configuration file is missing, or a command is guessed.

use std::path::Path;
use std::process::Output;

fn lvsd(directory: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = crate::lvsd_command();
    command.args(arguments).current_dir(directory).env("STATE_DIRECTORY", directory);
    let Output { status, stderr, .. } = command.output().expect("lvsd runs");
    (status.code(), String::from_utf8(stderr).expect("UTF-8 output"))
}

#[test]
fn run_prints_an_example_that_is_valid() {
    let directory = tempfile::tempdir().unwrap();
    let (status, message) = lvsd(directory.path(), &["run", "-c", "absent.toml"]);
    assert_eq!(status, Some(78), "{message}");
    for part in
        ["no configuration file absent.toml", "lvsd plan absent.toml", "/usr/share/doc/lvsd/examples/"]
    {
        assert!(message.contains(part), "{part}: {message}");
    }
    let (_, example) = message.split_once("for example:\n").unwrap();
    let (example, _) = example.split_once("Then run:\n").unwrap();
    std::fs::write(directory.path().join("example.toml"), example).unwrap();
    assert_eq!(lvsd(directory.path(), &["check", "example.toml"]), (Some(0), String::new()));
}

#[test]
fn other_errors_and_commands_have_exit_status_1() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("invalid.toml"), "vip").unwrap();
    // (arguments, part of the message)
    let table: [(&[&str], &str); 3] = [
        (&["run", "-c", "invalid.toml"], "invalid.toml has problems"),
        (&["check", "absent.toml"], "create it, or name another one; examples are in /usr/share/doc/lvsd/"),
        (&["plan", "absent.toml"], "create it, or name another one; examples are in /usr/share/doc/lvsd/"),
    ];
    for (arguments, part) in table {
        let (status, message) = lvsd(directory.path(), arguments);
        assert_eq!(status, Some(1), "{arguments:?}: {message}");
        assert!(message.contains(part), "{arguments:?}: {message}");
    }
}

#[test]
fn guessed_commands_work_or_name_the_right_one() {
    let output = |argument| crate::lvsd_command().arg(argument).output().unwrap();
    assert_eq!(output("version"), output("--version"));

    let directory = tempfile::tempdir().unwrap();
    let (status, message) = lvsd(directory.path(), &["drain", "web1"]);
    assert_eq!(status, Some(2));
    assert!(message.contains("tip: try `lvsd realserver drain`\n"), "{message}");
}
