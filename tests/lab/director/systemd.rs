//! Runs the units in `configs` under systemd in the guest's initial network namespace.

mod executor;

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::Path,
    process::Command,
    time::Duration,
};

use fixtures::repository;
use harness::director::LVSD;
use harness::network::Lab;
use harness::wait::{throughout, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

const FILE: &str = r#"
[[vip]]
name = "web"
addresses = ["192.0.2.205/24"]
interface = "unit0"

[[service]]
name = "web"
vip = "web"
port = 80
forward = "nat"
monitor = "none"
# The doctor's unanswered probe stays in the table for a minute.
drain_timeout = "1s"
realservers = ["192.0.2.101"]
"#;

const FILE_PATH: &str = "/etc/lvsd/lvsd.toml";
const KEYS_PATH: &str = "/etc/lvsd/authkeys";

/// Runs a command and returns its output, or its error output if it fails.
fn run(command: &str) -> Result<String, String> {
    let mut words = command.split(' ');
    let output = Command::new(words.next().unwrap()).args(words).output().unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn main_pid() -> Option<Pid> {
    let pid = run("systemctl show --property=MainPID --value lvsd").unwrap().parse().unwrap();
    (pid != 0).then(|| Pid::from_raw(pid))
}

fn table() -> String {
    run("ipvsadm -S -n").unwrap()
}

/// The units use the same files, so they have one test.
#[test]
fn the_units_start_restart_reload_and_stop_lvsd() {
    let _lab = Lab::new();
    let of_another_test = tempfile::NamedTempFile::new().unwrap();
    run("ip link add unit0 type dummy").unwrap();
    run("ip link set unit0 up").unwrap();
    fs::copy(LVSD, "/usr/sbin/lvsd").unwrap();
    fs::create_dir_all("/etc/lvsd").unwrap();
    // The package creates this directory, without which the unit cannot keep its leases over a restart.
    fs::create_dir_all("/sys/fs/bpf/lvsd").unwrap();
    fs::write(FILE_PATH, FILE).unwrap();
    for unit in ["lvsd.service", "lvsd-witness.service", "lvsd-executor.service", "lvsd-executor.socket"] {
        fs::copy(repository().join("configs").join(unit), format!("/etc/systemd/system/{unit}")).unwrap();
    }
    run("systemctl daemon-reload").unwrap();

    run("systemctl start lvsd").unwrap_or_else(|error| panic!("{error}\n{:?}", run("journalctl -u lvsd")));
    let started = table();
    assert!(started.contains("-a -t 192.0.2.205:80 -r 192.0.2.101:80 -m -w 1"), "{started}");

    // The sandbox allows all that the doctor's trace needs. The realserver does not exist.
    let doctor = String::from_utf8(Command::new("lvsd").arg("doctor").output().unwrap().stdout).unwrap();
    assert!(doctor.contains("the probe left this director"), "{doctor}");

    let first = main_pid().unwrap();
    kill(first, Signal::SIGKILL).unwrap();
    until("systemd has restarted lvsd", || main_pid().is_some_and(|pid| pid != first));
    until("lvsd is ready", || run("systemctl is-active lvsd").is_ok());
    assert_eq!(table(), started);
    assert!(of_another_test.path().exists(), "a unit that lvsd requires has emptied /tmp");

    fs::write(FILE_PATH, FILE.replace("port = 80", "port = \"web\"")).unwrap();
    run("systemctl reload lvsd").unwrap_err();
    assert_eq!(table(), started, "a refused file changes nothing");
    fs::write(FILE_PATH, FILE.replace("port = 80", "port = 8080")).unwrap();
    run("systemctl reload lvsd").unwrap();
    until("the former service has drained", || !table().contains("192.0.2.205:80 "));
    let reloaded = table();
    assert!(reloaded.contains("-A -t 192.0.2.205:8080"), "{reloaded}");

    run("systemctl stop lvsd").unwrap();
    assert_eq!(main_pid(), None);
    assert_eq!(table(), reloaded, "the kernel must keep the services");
    a_refused_file_slows_the_restarts_down();
    monitors_see_other_units();
    executor::scripts_run_as_under_keepalived();
    units_of_releases_start_programs();
    become_witness();
}

fn a_refused_file_slows_the_restarts_down() {
    let good = fs::read(FILE_PATH).unwrap();
    fs::write(FILE_PATH, "[[servise]]").unwrap();
    run("systemctl start lvsd").unwrap_err();
    let restarts =
        || run("systemctl show --property=NRestarts --value lvsd").unwrap().parse::<u32>().unwrap();
    until("systemd tries again and again", || restarts() >= 5);
    throughout(Duration::from_secs(3), "the daemon waits before its next attempt", || restarts() <= 6);
    fs::write(FILE_PATH, good).unwrap();
    run("systemctl start lvsd").unwrap();
    assert!(!Path::new("/run/lvsd/failed-start.json").exists(), "the restart after a crash would wait");
    run("systemctl stop lvsd").unwrap();
}

/// The sandbox lets the monitors of VIPs see a unit, and the process of another user.
fn monitors_see_other_units() {
    let node = run("uname -n").unwrap();
    let cluster = format!(
        "[cluster]\nname = 'web'\nno_quorum_policy = 'ignore'\ndeadtime = '3s'\n\
         nodes = [{{ name = 'other', links = ['127.0.0.2'] }}, {{ name = '{node}', links = ['127.0.0.1'] }}]\n"
    );
    let vips = [(1, "type = 'process', name = 'lab-proxy'"), (2, "type = 'systemd', unit = 'lab-proxy'")]
        .map(|(number, keys)| {
            format!(
                "[[vip]]\nname = 'v{number}'\naddresses = ['198.51.100.{number}/32']\ninterface = 'unit0'\n\
             monitor = {{ {keys}, required = true, interval = '1s' }}\n"
            )
        });
    fs::write(FILE_PATH, cluster + FILE + &vips.concat()).unwrap();
    write_keys();
    fs::copy("/bin/sleep", "/usr/sbin/lab-proxy").unwrap();
    fs::write(
        "/etc/systemd/system/lab-proxy.service",
        "[Service]\nUser=daemon\nExecStart=/usr/sbin/lab-proxy 1h\n",
    )
    .unwrap();
    run("systemctl start lab-proxy lvsd").unwrap();
    let owned = || run("ip address show unit0").unwrap().matches("198.51.100.").count();
    until("both monitors pass", || owned() == 2);
    during_a_slow_reload_of_systemd(|| assert_eq!(owned(), 2, "the main process still runs"));
    run("systemctl restart lvsd").unwrap();
    assert_eq!(owned(), 2, "VIPs with required monitors stay during a restart");
    run("systemctl stop lab-proxy").unwrap();
    until("both monitors fail", || owned() == 0);
    run("systemctl stop lvsd").unwrap();
}

/// Repeats `observe` while systemd is silent for longer than the pass of a required monitor counts.
fn during_a_slow_reload_of_systemd(observe: impl Fn()) {
    let generator = Path::new("/run/systemd/system-generators/slow");
    fs::create_dir_all(generator.parent().unwrap()).unwrap();
    fs::write(generator, "#!/bin/sh\nexec /bin/sleep 10\n").unwrap();
    fs::set_permissions(generator, Permissions::from_mode(0o755)).unwrap();
    let reload = std::thread::spawn(|| run("systemctl daemon-reload"));
    let mut was_silent = false;
    while !reload.is_finished() {
        observe();
        was_silent |= run("lvsd explain vip v2").is_ok_and(|text| text.contains("systemd does not answer"));
        std::thread::sleep(Duration::from_secs(1));
    }
    reload.join().unwrap().unwrap();
    assert!(was_silent);
    fs::remove_file(generator).unwrap();
}

fn write_keys() {
    fs::write(KEYS_PATH, "auth 1\n1 sha256 the laboratory's own secret\n").unwrap();
    fs::set_permissions(KEYS_PATH, Permissions::from_mode(0o600)).unwrap();
}

/// Units in `/etc/systemd/system` stay there when lvsd is upgraded.
fn units_of_releases_start_programs() {
    const PROGRAMS: &str = "\
        [[alert]]\non = ['startup']\nrun = '/etc/lvsd/program'\n\
        [[service]]\nname = 'checked'\nvip = 'web'\nport = 81\nforward = 'nat'\nrealservers = ['192.0.2.101']\n\
        monitor = { type = 'exec', command = '/etc/lvsd/program', rise = 1, timeout = '60s' }\n";
    // With all units, programs can write to the state directory, if their user may.
    const RESULTS: &str = "/var/lib/lvsd/results";
    fs::create_dir_all(RESULTS).unwrap();
    fs::set_permissions(RESULTS, Permissions::from_mode(0o777)).unwrap();
    let program = Path::new("/etc/lvsd/program");
    fs::write(program, format!("#!/bin/sh\n[ -z \"$LVSD_OCCASION\" ] || : >{RESULTS}/alert\n")).unwrap();
    fs::set_permissions(program, Permissions::from_mode(0o755)).unwrap();
    fs::write(FILE_PATH, [FILE, PROGRAMS].concat()).unwrap();
    for release in fs::read_dir(repository().join("tests/compatibility")).unwrap() {
        let unit = release.unwrap().path().join("lvsd.service");
        fs::copy(&unit, "/etc/systemd/system/lvsd.service").unwrap();
        run("systemctl daemon-reload").unwrap();
        run("systemctl start lvsd").unwrap_or_else(|error| panic!("{}: {error}", unit.display()));
        until(&format!("a monitor has succeeded with {}", unit.display()), || {
            run("lvsd status").unwrap_or_else(|error| error).contains("EXEC_OK")
        });
        until(&format!("an alert program has run with {}", unit.display()), || {
            fs::remove_file(format!("{RESULTS}/alert")).is_ok()
        });
        run("systemctl stop lvsd").unwrap();
    }
}

/// Turns the stopped director into a witness.
fn become_witness() {
    let node = run("uname -n").unwrap();
    let cluster = format!(
        "[cluster]\nname = 'web'\nnodes = [\n  {{ name = 'other', links = ['127.0.0.2'] }},\n  \
         {{ name = '{node}', links = ['127.0.0.1'], role = 'witness' }},\n]\n"
    );
    fs::write(FILE_PATH, cluster + FILE).unwrap();
    write_keys();
    run("useradd --system _lvsd-witness").unwrap();
    run(&format!("chown _lvsd-witness {KEYS_PATH}")).unwrap();

    run("lvsd check").expect("root accepts the keys of a witness");
    run("lvsd release").unwrap();
    assert_eq!(table(), "");

    let log = || run("journalctl --output=cat --priority=err --unit=lvsd-witness").unwrap();
    run("systemctl start lvsd-witness").unwrap_or_else(|error| panic!("{error}\n{}", log()));
    run("systemctl reload lvsd-witness").unwrap();
    let links = run("ss --no-header --udp --numeric --all sport = 694").unwrap();
    assert!(links.contains("127.0.0.2:694"), "{links}");
    assert_eq!(log(), "");
    run("systemctl stop lvsd-witness").unwrap();
}
