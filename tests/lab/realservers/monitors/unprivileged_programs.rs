//! A monitor that an attacker controls, for example by an answer of a realserver, gains no rights over the director.

use std::fs;

use harness::realserver::{Forward, Realserver};
use harness::topology::Topology;
use lvsd::status::RealserverState;

use super::programs::{Programs, set_mode};
use super::{service_with_monitor, until_realserver, weights};

/// Writes a line for each attempt: its name and its output, or `succeeded`.
const ATTACK: &str = r#"#!/bin/sh
directory=$1 lvsd=$PPID
cd "${0%/*}" || exit
attempt() {
    name=$1
    shift
    if output=$("$@" 2>&1 >/dev/null); then output=succeeded; fi
    echo "$name: $output"
}
{
    echo "user: $(id -u)"
    echo "set-user-ID program: $(./id -u)"
    grep -E '^Cap(Prm|Eff)' /proc/self/status
    echo "OOM score adjustment: $(cat /proc/self/oom_score_adj)"
    attempt module modprobe sch_teql
    attempt interface ip link add dummy7 type dummy
    attempt address ip address flush dev eth0
    attempt table ipvsadm -C
    attempt sysctl sh -c 'echo 0 >/proc/sys/net/ipv4/ip_forward'
    attempt keys cat "$directory/authkeys"
    attempt state sh -c 'echo >>"$1"' sh "$directory/state.json"
    attempt socket perl -MIO::Socket::UNIX -e 'IO::Socket::UNIX->new($ARGV[0]) or die "$!\n"' "$directory/lvsd.sock"
    attempt memory head -c 1 "/proc/$lvsd/mem"
    attempt environment cat "/proc/$lvsd/environ"
    attempt signal /bin/kill -KILL "$lvsd"
    attempt program sh -c 'echo >>"$1"' sh "$0"
} >results/new
mv results/new results/attempts
"#;

#[test]
fn a_monitor_program_cannot_change_or_spy_on_the_director() {
    let topology = Topology::new();
    let [realserver]: [Realserver; 1] = topology.realservers(Forward::Nat);
    let programs = Programs::new();
    let attack = programs.add("attack", ATTACK);
    fs::copy("/usr/bin/id", attack.with_file_name("id")).unwrap();
    set_mode(&attack.with_file_name("id"), 0o4755);

    // Only the permissions of the files themselves protect them.
    let directory = topology.director.directory();
    set_mode(directory.parent().unwrap(), 0o755);
    set_mode(directory, 0o755);
    fs::write(directory.join("authkeys"), "auth 1\n1 sha256 it is long enough\n").unwrap();
    set_mode(&directory.join("authkeys"), 0o600);

    let monitor = format!(
        "type = 'exec', command = ['{}', '{}'], append_host = false, rise = 1, fall = 1, timeout = '60s'",
        attack.display(),
        directory.display()
    );
    let service = service_with_monitor("web", 80, "", &monitor, &[realserver.toml()]);
    // The director inherits the value of its unit from this process.
    fs::write("/proc/self/oom_score_adj", "-900").unwrap();
    let mut director = topology.start_director(&service);
    let lvsd = director.id();
    until_realserver(&director, "web", "rs1", RealserverState::Up);

    let attempts = fs::read_to_string(programs.result("attempts")).unwrap();
    let denied = |name: &str, reason: &str| {
        let line = attempts.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        assert!(line.is_some_and(|line| line.contains(reason)), "{name}, {reason}:\n{attempts}");
    };
    for (name, reason) in [
        ("module", "Operation not permitted"),
        ("interface", "Operation not permitted"),
        ("address", "Operation not permitted"),
        ("table", "Permission denied"),
        ("sysctl", "Permission denied"),
        ("keys", "Permission denied"),
        ("state", "Permission denied"),
        ("socket", "Permission denied"),
        ("memory", "Permission denied"),
        ("environment", "Permission denied"),
        ("signal", "Operation not permitted"),
        ("program", "Permission denied"),
    ] {
        denied(name, reason);
    }
    let identity: Vec<&str> = attempts.lines().take(4).collect();
    let [user, other_user, capabilities @ ..] = identity.as_slice() else { panic!("{attempts}") };
    assert_ne!(*user, "user: 0");
    assert_eq!(user.strip_prefix("user"), other_user.strip_prefix("set-user-ID program"), "{attempts}");
    assert!(capabilities.iter().all(|set| set.ends_with(":\t0000000000000000")), "{attempts}");

    assert!(attempts.contains("OOM score adjustment: 0\n"), "{attempts}");

    assert_eq!(weights(&topology.director)["80"].len(), 1);
    assert_eq!(director.id(), lvsd);
    director.wait_ready();
}
