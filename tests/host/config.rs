//! The output of `lvsd check` for valid and invalid files.
//!
//! The expected errors of `tests/config/bad/NAME.toml` are in `NAME.stderr`, as are the warnings for files in
//! `tests/config/good`. `UPDATE=1 cargo test --test host config::` writes them again after an intended change.

mod print;
mod programs;
mod saved;
mod secrets;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Output;

use fixtures::toml_files;

use crate::root;

fn check(directory: &Path, file: &str) -> Output {
    crate::lvsd_command().arg("check").arg(file).current_dir(directory).output().expect("lvsd runs")
}

/// Reads the expected output for a file; empty if there is none. With `UPDATE`, writes `stderr` first.
fn expected_stderr(path: &Path, stderr: &str) -> String {
    let golden = path.with_extension("stderr");
    if std::env::var_os("UPDATE").is_some() && !stderr.is_empty() {
        std::fs::write(&golden, stderr).expect("a writable file");
    }
    std::fs::read_to_string(&golden).unwrap_or_default()
}

#[test]
fn every_bad_file_has_the_expected_errors() {
    for path in toml_files(&root().join("tests/config/bad")) {
        let name = path.file_name().unwrap().to_str().unwrap();
        let output = check(path.parent().unwrap(), name);
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{name}: {stderr}");
        assert_eq!(output.stdout, b"", "{name}");
        let expected = expected_stderr(&path, &stderr);
        assert!(stderr == expected, "{name}:\n{stderr}\nexpected:\n{expected}");
    }
}

#[test]
fn every_good_file_and_every_example_is_valid() {
    let is_about_keys = |line: &str| line.contains("warning: keys ");
    for directory in ["tests/config/good", "configs"] {
        for path in toml_files(&root().join(directory)) {
            let name = path.file_name().unwrap().to_str().unwrap();
            let output = check(path.parent().unwrap(), name);
            let stderr = String::from_utf8(output.stderr).unwrap();
            assert!(directory != "configs" || stderr.lines().all(is_about_keys), "{name}: {stderr}");
            // The key files of these files do not exist, and their permissions depend on the umask.
            let stderr: String = stderr
                .split_inclusive('\n')
                .filter(|line| !is_about_keys(line) && !line.contains("chmod o="))
                .collect();
            // Files without warnings have no expected output.
            let expected = expected_stderr(&path, &stderr);
            assert_eq!((output.status.code(), stderr), (Some(0), expected), "{name}");
            let summary = String::from_utf8(output.stdout).unwrap();
            let (file, counts) = summary.trim_end().split_once(": ").unwrap();
            assert_eq!(file, name);
            assert!(counts.contains("service") && counts.contains("realserver"), "{summary}");
        }
    }
}

#[test]
fn invalid_keys_are_errors_and_unsuitable_files_are_warnings() {
    const CLUSTER: &str = r#"
[cluster]
name = "web"
nodes = [
  { name = "first.invalid", links = ["10.0.0.1", "10.1.0.1"] },
  { name = "second.invalid", links = ["10.0.0.2", "10.1.0.2"] },
  { name = "third.invalid", links = ["10.0.0.3", "10.1.0.3"] },
]
keys = "authkeys"

[[vip]]
name = "web"
addresses = ["192.0.2.205/24"]
interface = "eth0"
"#;
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
    write("file", CLUSTER);
    write("default", &CLUSTER.replace("keys = \"authkeys\"\n", ""));
    let check = |file: &str| {
        let output = check(directory.path(), file);
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    let missing = "file: warning: keys \"authkeys\": No such file or directory (os error 2); the keys were not \
                   checked, but `lvsd run` needs them\n";
    assert_eq!(check("file"), (true, missing.to_owned()));

    // (keys, mode of their file, stderr)
    let table = [
        ("auth 1\n1 sha256 it is long enough\n", 0o600, ""),
        (
            "auth 1\n1 sha256 short\n",
            0o600,
            "file: warning: keys \"authkeys\": line 2: the secret of key 1 is shorter than 16 bytes; use the output of \
             `head -c 32 /dev/urandom | base64`\n",
        ),
        (
            "auth 1\n1 crc\n",
            0o600,
            r#"file:9:8: "authkeys": line 2: the method `crc` has no secret, so anybody can sign with it
    keys = "authkeys"
           ^^^^^^^^^^
    help: write `1 sha256 SECRET`

file: 1 problem
"#,
        ),
        (
            "auth 1\n1 sha256 it is long enough\n",
            0o644,
            "file: warning: keys \"authkeys\": its mode is 0644, so users other than its owner can access it; run `chmod \
             600` on it, otherwise `lvsd run` fails\n",
        ),
    ];
    for (keys, mode, expected) in table {
        write("authkeys", keys);
        let mode = Permissions::from_mode(mode);
        std::fs::set_permissions(directory.path().join("authkeys"), mode).unwrap();
        assert_eq!(check("file"), (!expected.contains("problem"), expected.to_owned()));
    }
    let (is_valid, stderr) = check("default");
    assert!(
        is_valid && stderr.starts_with("default: warning: keys \"authkeys\": its mode is 0644"),
        "{stderr}"
    );

    // On a node, `lvsd run` would fail.
    let host = lvsd::daemon::node_name(None).unwrap().to_lowercase();
    write("node", &CLUSTER.replace("first.invalid", &host));
    let (is_valid, stderr) = check("node");
    assert!(!is_valid && stderr.contains("its mode is 0644"), "{stderr}");
}

#[test]
fn unusable_files_are_refused_with_their_name() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, bytes: &[u8]| std::fs::write(directory.path().join(name), bytes).unwrap();
    std::fs::create_dir(directory.path().join("directory")).unwrap();
    write("empty", b"");
    write("latin1", b"[[vip]]\nname = \"caf\xe9\"\n");
    write("huge", &vec![b'#'; 16 * 1024 * 1024 + 1]);
    write("binary", &[0x7f, b'E', b'L', b'F', 0, 1, 2, 3]);
    // (file, how the report begins)
    let table = [
        ("absent", "absent: lvsd cannot read the file: No such file or directory"),
        ("directory", "directory: lvsd cannot read the file: Is a directory"),
        ("empty", "empty: nothing is configured"),
        ("latin1", "latin1:2:12: the file is not valid UTF-8"),
        ("huge", "huge: the file is larger than 16 MiB"),
        ("binary", "binary:1:1: "),
    ];
    for (name, beginning) in table {
        let output = check(directory.path(), name);
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{name}");
        assert!(stderr.starts_with(beginning), "{name}: {stderr}");
        assert!(stderr.contains("help: "), "{name}: {stderr}");
    }
}

#[test]
fn the_reference_has_every_key() {
    let reference = std::fs::read_to_string(root().join("docs/reference/configuration.md")).unwrap();
    let stderr = "tests/config/bad/unknown-key-in-every-table.stderr";
    let stderr = std::fs::read_to_string(root().join(stderr)).unwrap();
    let lists: Vec<&str> = stderr
        .lines()
        .filter_map(|line| line.split_once("the valid keys are "))
        .map(|(_, keys)| keys)
        .collect();
    assert_eq!(lists.len(), 21, "a table is missing: {stderr}");
    // Every second part of "`a`, `b` and `c`" is a key.
    for key in lists.iter().flat_map(|keys| keys.split('`').skip(1).step_by(2)) {
        assert!(
            reference.contains(&format!("| `{key}` |")) || reference.contains(&format!("[{key}]")),
            "{key}"
        );
    }
}
