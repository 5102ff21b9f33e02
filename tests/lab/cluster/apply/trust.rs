//! Only directors can read and change the file.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use harness::three_directors::{CLUSTER, NAMES, with_witness};
use harness::wait::until;
use nix::sys::signal::Signal;

use super::{ALL, file, start};

fn file_with_witness(scheduler: &str) -> String {
    file(scheduler).replace(CLUSTER, &with_witness())
}

#[test]
fn directors_get_each_byte_and_neither_the_witness_nor_the_links_a_secret() {
    let mut cluster = start(&file_with_witness("rr"));
    let mut tcpdump = Command::new("tcpdump");
    tcpdump.args(["-i", "any", "-nAl", "--immediate-mode", "tcp port 694"]);
    let _tcpdump = cluster.nodes[0].spawn("streams", tcpdump);
    let captured = || fs::read_to_string(cluster.nodes[0].log("streams")).unwrap();
    until("tcpdump listens", || captured().contains("listening on"));

    // The witness lacks this program.
    for node in &cluster.nodes[..2] {
        fs::copy("/bin/true", node.directory().join("hook")).unwrap();
    }
    let alert = "[[alert]]\non = ['state_error']\nwebhook = 'http://192.168.71.99:9001/?token=MARKER'\n";
    let new = format!("\u{feff}{}{alert}", file_with_witness("wrr"))
        .replace("[[vip]]\n", "[[vip]]\non_acquire = { run = './hook' }\n")
        .replace("/health", "/health?key=MARKER")
        .replace('\n', "\r\n");
    cluster.directors[0].apply(&new, "");
    until("no node reports different files", || ALL.iter().all(|it| cluster.status(*it).problems.is_empty()));
    let found = Command::new("grep")
        .args(["-rl", "-D", "skip", "MARKER"])
        .arg(cluster.nodes[2].directory())
        .output()
        .unwrap();
    assert!(found.stdout.is_empty(), "{found:?}");
    assert_eq!(cluster.directors[2].file(), file_with_witness("rr"));
    until("the capture has packets", || captured().contains(".694"));
    let packets = captured();
    assert_eq!(new.lines().find(|it| it.len() > 12 && packets.contains(it)), None);

    cluster.directors[2].fail_to_apply(&file_with_witness("lc"), &["witness"]);
    for (director, node) in cluster.directors[..2].iter().zip(&cluster.nodes) {
        assert_eq!(director.file(), new);
        let versions = node.directory().join("versions");
        assert_eq!(fs::metadata(&versions).unwrap().permissions().mode() & 0o777, 0o700);
        for entry in fs::read_dir(versions).unwrap().flatten() {
            assert_eq!(entry.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{entry:?}");
        }
    }

    // The received file outlasts reloads, also refused ones, and a restart, but not a change of the operator's file.
    let checksum = cluster.status(0).config.sha256;
    let other_deadtime = file_with_witness("rr").replace("deadtime = \"1s", "deadtime = \"2s");
    assert!(!cluster.directors[2].reload(&other_deadtime).status.success());
    assert!(cluster.directors[2].reload(&file_with_witness("rr")).status.success());
    assert_eq!(cluster.status(2).config.sha256, checksum);
    cluster.stop(2, Signal::SIGTERM);
    cluster.start_again(2);
    assert_eq!(cluster.status(2).config.sha256, checksum);
    assert!(cluster.directors[2].reload(&file_with_witness("lc")).status.success());
    until("the witness has the operator's file", || cluster.status(2).config.sha256 != checksum);
}

#[test]
fn the_keys_of_a_witness_change_no_file_under_the_name_of_a_director() {
    let former = file_with_witness("rr");
    let mut cluster = start(&former);
    let version = cluster.directors[0].history()["current"].clone();
    cluster.stop(1, Signal::SIGTERM);
    cluster.stop(2, Signal::SIGTERM);
    cluster.directors[1].set_env("STATE_DIRECTORY", cluster.nodes[2].directory());
    cluster.directors[1].start_with(&["--node", NAMES[1]]);
    cluster.until_dc(&[0, 1]);
    let impostor = &cluster.directors[1];
    println!("{:?}", impostor.lvsd(["allow-apply"]));
    let text =
        impostor.expect_exit(1, &impostor.apply_command(&file_with_witness("wrr"), "--force --overwrite"));
    assert_eq!(cluster.directors[0].file(), former, "{text}");
    assert_eq!(cluster.directors[0].history()["current"], version, "{text}");
}
