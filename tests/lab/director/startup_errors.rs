//! lvsd checks everything before it changes the kernel. Its error messages name a remedy.

use std::{
    fmt::Write as _,
    fs,
    os::unix::fs::PermissionsExt,
    time::{Duration, Instant},
};

use harness::director::{Director, error_message};
use harness::standalone_director::StandaloneDirector;
use harness::topology::{config, service};
use harness::wait::until;
use nix::sys::signal::Signal;

const WEB: &str = "vip = 'web'\nport = 80\nscheduler = 'rr'\nforward = 'nat'";
const RS1: &str = "{ name = 'rs1', address = '192.168.71.101' }";

fn web() -> String {
    service(WEB, [RS1.to_owned()])
}

/// Asserts that lvsd does not start, that its message contains `words`, and that nothing has changed.
#[track_caller]
fn assert_refused(host: &StandaloneDirector, director: &Director, prefix: &[&str], words: &[&str]) {
    let before = host.snapshot();
    let message = director.startup_error(prefix);
    for word in words {
        assert!(message.contains(word), "{word:?} in {message}");
    }
    assert_eq!(host.snapshot(), before);
}

#[test]
fn unreadable_or_invalid_file() {
    let host = StandaloneDirector::new();
    let director = host.idle_director("");
    let file = director.config();
    let whole = config(&web());

    fs::remove_file(&file).unwrap();
    let before = host.snapshot();
    let output = director.failed_start(&[]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(78), "{message}");
    assert!(message.contains("there is no configuration file"), "{message}");
    assert_eq!(host.snapshot(), before);

    fs::create_dir(&file).unwrap();
    assert_refused(&host, &director, &[], &["lvsd.toml", "Is a directory", "name a file, not a directory"]);
    fs::remove_dir(&file).unwrap();

    director.write(whole.trim_end().trim_end_matches(']'));
    assert_refused(&host, &director, &[], &["lvsd.toml:", "unclosed array", "help: "]);

    fs::write(&file, [b"name = '", &[0xff, 0xfe][..], b"'\n"].concat()).unwrap();
    assert_refused(
        &host,
        &director,
        &[],
        &["lvsd.toml:1:9: the file is not valid UTF-8", "save the file as UTF-8"],
    );

    director.write("");
    assert_refused(&host, &director, &[], &["nothing is configured", "add a [[vip]] and a [[service]]"]);

    director.write(&whole);
    fs::set_permissions(&file, fs::Permissions::from_mode(0o000)).unwrap();
    let unprivileged = ["setpriv", "--bounding-set=-dac_override,-dac_read_search", "--inh-caps=-all"];
    assert_refused(
        &host,
        &director,
        &unprivileged,
        &["lvsd.toml", "Permission denied", "let this user read it"],
    );
}

#[test]
fn a_refused_start_keeps_what_a_killed_daemon_left() {
    let host = StandaloneDirector::new();
    let mut director = host.start_director(&web());
    director.stop(Signal::SIGKILL);
    assert!(host.addresses().contains(&"192.168.71.205/24".to_owned()));
    director.write("[[vip]\n");
    assert_refused(&host, &director, &[], &["lvsd.toml:1:"]);
}

#[test]
fn ten_thousand_errors_are_reported_within_seconds() {
    let host = StandaloneDirector::new();
    let mut file = config(&web());
    for number in 0..10_000 {
        writeln!(file, "[[service]]\nname = 's{number}'\nscheduler = 'x{number}'").unwrap();
    }
    let director = host.idle_director("");
    director.write(&file);

    let start = Instant::now();
    assert_refused(&host, &director, &[], &["problems", "is not a scheduler"]);
    // An optimised daemon needs milliseconds. This one is a debug build on a busy guest.
    assert!(start.elapsed() < Duration::from_secs(30), "{:?}", start.elapsed());
    assert!(director.startup_error(&[]).len() < 100_000);
}

#[test]
fn unknown_scheduler_and_one_without_a_kernel_module() {
    let host = StandaloneDirector::new();
    let director = host.idle_director(&web().replace("'rr'", "'roundrobin'"));
    assert_refused(&host, &director, &[], &["lvsd.toml:", "is not a scheduler", "`lvsd check "]);

    director.write(&config(&web().replace("'rr'", "'twos'")));
    let words = ["tcp 192.168.71.205:80", "the kernel has no scheduler twos (module ip_vs_twos)"];
    let before = host.snapshot();
    let message = director.startup_error(&[]);
    for word in words {
        assert!(message.contains(word), "{message}");
    }
    assert_eq!(host.snapshot().kernel(), before);
}

#[test]
fn a_foreign_service_is_a_conflict_until_it_is_adopted() {
    let host = StandaloneDirector::new();
    host.node.run(["ipvsadm", "-A", "-t", "192.168.71.205:80", "-s", "wlc"]);
    host.node.add_address("eth0", "192.168.71.205/24");
    let mut director = host.idle_director(&web());
    let words = ["tcp 192.168.71.205:80 (service web)", "ipvsadm -D", "--adopt"];
    assert_refused(&host, &director, &[], &words);
    let plan = error_message(&director.plan());
    assert!(plan.contains("tcp 192.168.71.205:80 (service web)"), "{plan}");

    director.start_with(&["--adopt"]);
    let rules = host.rules();
    assert!(rules.starts_with("-A -t 192.168.71.205:80 -s rr\n-a "), "{rules}");

    // From now on, lvsd owns the service and its address.
    director.stop(Signal::SIGTERM);
    director.start_again();
    let output = director.lvsd(["release"]);
    assert!(output.status.success(), "{output:?}");
    director.wait();
    assert!(!host.node.has_address("eth0", "192.168.71.205"));
}

#[test]
fn an_identical_foreign_service_is_no_conflict() {
    let host = StandaloneDirector::new();
    host.node.run(["ipvsadm", "-A", "-t", "192.168.71.205:80", "-s", "rr"]);
    host.node.run(["ipvsadm", "-a", "-t", "192.168.71.205:80", "-r", "192.168.71.101", "-m"]);
    let _director = host.start_director(&web());
}

#[test]
fn missing_capability() {
    let host = StandaloneDirector::new();
    let director = host.idle_director(&web());
    let unprivileged = ["setpriv", "--bounding-set=-net_admin", "--inh-caps=-all"];
    assert_refused(&host, &director, &unprivileged, &["CAP_NET_ADMIN"]);
}

#[test]
fn second_daemon() {
    let host = StandaloneDirector::new();
    let director = host.start_director(&web());
    assert_refused(&host, &director, &[], &["another lvsd is running: it holds ", "/lock"]);

    // This also applies if the daemons have different state directories.
    let elsewhere = host.node.directory().join("elsewhere");
    let elsewhere = format!("STATE_DIRECTORY={}", elsewhere.display());
    assert_refused(&host, &director, &["env", &elsewhere], &["lvsd.sock", "another lvsd uses this socket"]);
    assert_eq!(director.events().iter().filter(|event| event.kind == "kernel_error").count(), 0);
}

#[test]
fn a_damaged_state_file_is_renamed_and_the_kernel_state_adopted() {
    let host = StandaloneDirector::new();
    let mut director = host.start_director(&web());
    director.stop(Signal::SIGKILL);
    let before = host.snapshot();

    fs::write(director.state(), "{\"boot\": \"").unwrap();
    let plan = error_message(&director.plan());
    assert!(plan.contains("the state file is damaged"), "{plan}");

    director.start_again();
    let events: Vec<_> = director.events().into_iter().filter(|event| event.kind == "state_error").collect();
    assert_eq!(events.len(), 1, "{events:?}");
    assert!(events[0].what.contains("state.json.damaged"), "{events:?}");
    assert_eq!(fs::read_to_string(director.state().with_extension("json.damaged")).unwrap(), "{\"boot\": \"");
    assert_eq!(host.rules(), before.rules);
}

#[test]
fn unwritable_state_directory() {
    let host = StandaloneDirector::new();
    let director = host.idle_director(&web());
    let blocked = host.node.directory().join("lvsd.toml");
    let state = format!("STATE_DIRECTORY={}", blocked.join("state").display());
    assert_refused(&host, &director, &["env", &state], &["create ", "lvsd.toml/state", "Not a directory"]);
}

#[test]
fn unusable_socket_path() {
    let host = StandaloneDirector::new();
    let director = host.idle_director(&web());
    fs::create_dir(director.socket()).unwrap();
    assert_refused(&host, &director, &[], &["listen at ", "lvsd.sock"]);
    fs::remove_dir(director.socket()).unwrap();

    fs::write(director.socket(), "precious").unwrap();
    assert_refused(&host, &director, &[], &["listen at ", "lvsd.sock"]);
    assert_eq!(fs::read_to_string(director.socket()).unwrap(), "precious");
}

#[test]
fn commands_without_a_daemon() {
    let host = StandaloneDirector::new();
    let director = host.idle_director(&web());
    for command in ["reload", "events"] {
        let message = error_message(&director.lvsd([command]));
        assert!(message.contains("no daemon answers at "), "{message}");
        assert!(message.contains("is `lvsd run` running?"), "{message}");
    }
}

#[test]
fn a_running_daemon_ignores_an_invalid_file() {
    let host = StandaloneDirector::new();
    let director = host.start_director(&web());
    let before = host.snapshot();
    for garbage in [&b""[..], b"\0\0\0\0", b"[[service]]\nname = 'web'\n", &[0xff; 4096]] {
        fs::write(director.config(), garbage).unwrap();
        error_message(&director.lvsd(["reload"]));
    }
    assert_eq!(host.snapshot(), before);
    host.node.run(["ipvsadm", "-C"]);
    until("the old configuration is restored", || host.rules() == before.rules);
}
