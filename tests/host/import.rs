//! The output of `lvsd import` for files of other programs.
//!
//! The expected output for each case is in `tests/import`: `CASE.toml`, and `CASE.notes` with what is on standard error.
//! `UPDATE=1 cargo test --test host import::` writes them again after an intended change.

mod directives;
mod kinds;
mod samples;

use std::fs;
use std::path::Path;
use std::process::Output;

/// The start of a note that needs no work.
const INFO: &str = "info: ";

fn lvsd(directory: &Path, arguments: &[&str]) -> Output {
    crate::lvsd_command().args(arguments).current_dir(directory).output().expect("lvsd runs")
}

fn expected(name: &str, actual: &str) -> String {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/import").join(name);
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&golden, actual).expect("a writable file");
    }
    fs::read_to_string(&golden).unwrap_or_default()
}

#[test]
fn every_format_has_the_expected_result() {
    let nodes =
        ["--node", "litsha21=192.0.2.21", "--node", "litsha22=192.0.2.22", "--node", "litsha23=192.0.2.23"];
    let pair = ["--node", "lb1=192.0.2.21,198.51.100.21", "--node", "lb2=192.0.2.22,198.51.100.22"];
    let hosts =
        ["--host", "www.example.com=192.0.2.205", "--host", "web1=10.0.0.11", "--host", "gateway=192.0.2.1"];
    // (case, format, files, options)
    let table: [(_, _, &[&str], Vec<&str>); 9] = [
        (
            "keepalived-pair",
            "keepalived",
            &["lb1.conf", "lb2.conf"],
            vec!["--witness", "monitoring=192.0.2.23"],
        ),
        (
            "keepalived-shared",
            "keepalived",
            &["shared.conf"],
            [&pair[..], &["--ping", "192.0.2.254"]].concat(),
        ),
        ("ldirectord", "ldirectord", &["ldirectord.cf"], hosts.to_vec()),
        (
            "heartbeat",
            "heartbeat",
            &["ha.cf", "haresources", "authkeys", "ldirectord.cf"],
            [&nodes[..], &hosts].concat(),
        ),
        ("cib", "cib", &["cib.xml"], nodes.to_vec()),
        ("mon", "mon", &["mon.cf"], vec![]),
        ("mon-with-rules", "mon", &["mon.cf", "rules.sh"], vec![]),
        ("ipvsadm", "ipvsadm", &["rules.txt"], vec![]),
        ("ipvsadm-script", "ipvsadm", &["rules.sh"], vec![]),
    ];
    let files_directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/import/files");
    for (case, format, files, options) in table {
        let output = lvsd(&files_directory, &[&["import", format], files, &options].concat());
        let (stdout, stderr) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert_eq!(stdout, expected(&format!("{case}.toml"), &stdout), "{case}");
        assert_eq!(stderr, expected(&format!("{case}.notes"), &stderr), "{case}");
        let is_complete = stderr.lines().all(|line| line.starts_with(INFO));
        assert_eq!(output.status.code(), Some(if is_complete { 0 } else { 2 }), "{case}: {stderr}");

        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("lvsd.toml"), &output.stdout).unwrap();
        let checked = lvsd(directory.path(), &["check", "lvsd.toml"]);
        assert!(checked.status.success(), "{case}: {}", String::from_utf8_lossy(&checked.stderr));
    }
}

#[test]
fn unusable_files_have_a_clear_error() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, content: &[u8]| fs::write(directory.path().join(name), content).unwrap();
    write("binary", b"\x7fELF\0\x01");
    write("large", &b"virtual_server 192.0.2.1 80 {\n".repeat(1_200_000));
    write("empty", b"\n");
    write("truncated.conf", b"virtual_server 192.0.2.1 80 {\n  real_server 10.0.0.1 80 {\n");
    write("endless.conf", b"include endless.conf\n");
    write("recursive.conf", b"$A=${A} ${A}\nvrrp_instance $A\n");
    write("sequence.conf", b"~SEQ(A, 1, 9999) ~SEQ(B, 1, 9999) virtual_server 192.0.2.1 ${B} { }\n");
    write("empty-sequences.conf", b"~SEQ(A, 1, 1000000) ~SEQ(B, 1, 1000000)\n");
    write("overflow.conf", b"~SEQ(A, -9223372036854775808, 1) x\n");
    write("closed.conf", b"}\n");
    write("truncated.xml", b"<cib><configuration><resources>");
    write("vrrp.conf", b"vrrp_instance web {\n  virtual_ipaddress { 192.0.2.1/24 }\n}\n");
    let formats = ["ldirectord", "keepalived", "heartbeat", "cib", "mon", "ipvsadm"];
    let mut cases: Vec<(&str, &str, &str)> = Vec::new();
    for format in formats {
        cases.push((format, "binary", "binary: this is not a text file"));
        cases.push((format, "large", "large: the file is larger than 32 MiB"));
        cases.push((format, "missing", "missing: cannot read the file: No such file or directory"));
        cases.push((format, "empty", "empty"));
    }
    cases.extend([
        ("keepalived", "truncated.conf", "truncated.conf:2: the block `real_server 10.0.0.1 80` has no end"),
        ("keepalived", "endless.conf", "endless.conf:1: the files include each other without end"),
        ("keepalived", "recursive.conf", "recursive.conf:2: this definition contains itself"),
        ("keepalived", "sequence.conf", "sequence.conf:1: the file becomes longer than a million lines"),
        ("keepalived", "empty-sequences.conf", "the file becomes longer than a million lines"),
        ("keepalived", "overflow.conf", "the file becomes longer than a million lines"),
        ("keepalived", "closed.conf", "closed.conf:1: this `}` closes nothing"),
        ("keepalived", "vrrp.conf", "vrrp.conf:1: several directors share the addresses"),
        ("cib", "truncated.xml", "truncated.xml"),
    ]);
    for (format, file, message) in cases {
        let output = lvsd(directory.path(), &["import", format, file]);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{format} {file}: {stderr}");
        assert!(stderr.contains(message) && stderr.contains("help: "), "{format} {file}: {stderr}");
        assert!(output.stdout.is_empty(), "{format} {file}");
    }
}

#[test]
fn a_comparison_needs_the_passwords_of_monitors() {
    let directory = tempfile::tempdir().unwrap();
    let file = "[[service]]\nname = 's'\naddress = 'none'\nrealservers = [{ file = 'list' }]\n\
                monitor = { type = 'mysql', port = 3306, user = 'u', password_file = 'missing.password' }";
    fs::write(directory.path().join("f"), file).unwrap();
    let output = lvsd(directory.path(), &["import", "--compare=f"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("f:5:"), "{output:?}");
}
