//! Programs with `sandbox = false`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use harness::wait::until;
use nix::sys::signal::{Signal, kill};

use super::{FILE_PATH, main_pid, run};

/// Scripts that fail in the sandbox. They are in a directory that the daemon cannot see.
const MONITORS: [(&str, &str); 3] = [
    ("port-owner", "ss -lntp | grep -q busybox"),
    ("home-file", "cat /root/.client"),
    ("starts-server", "curl -sf http://127.0.0.1:8082/ || { busybox httpd -p 8082 -h /root/pages; exit 1; }"),
];

const HOOKS: [(&str, &str); 4] = [
    ("on_acquire", "pgrep -x lab-worker || { nohup lab-worker 1h & setsid -f lab-detached 1h; }"),
    ("on_release", "[ ! -e /root/hang ] || exec lab-hanging 1h"),
    ("on_fault", "echo $LVSD_OCCASION >>/root/calls"),
    ("on_stop", "echo $LVSD_OCCASION >>/root/calls"),
];

fn script((name, text): (&str, &str)) -> String {
    let path = format!("/root/{name}");
    if Path::new(&path).exists() {
        return path;
    }
    fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
    path
}

fn file() -> String {
    let node = run("uname -n").unwrap();
    let outside = "user = 'root', sandbox = false, timeout = '30s'";
    let monitors = MONITORS.map(|monitor| {
        format!("{{ type = 'exec', command = '{}', {outside}, required = true, stateless = true, interval = '2s' }}", script(monitor))
    });
    let hooks = HOOKS.map(|hook| format!("{} = {{ run = '{}', {outside} }}\n", hook.0, script(hook)));
    format!(
        "[cluster]\nname = 'web'\nno_quorum_policy = 'ignore'\ndeadtime = '3s'\n\
         nodes = [{{ name = 'other', links = ['127.0.0.2'] }}, {{ name = '{node}', links = ['127.0.0.1'] }}]\n\
         [[vip]]\nname = 'scripts'\naddresses = ['198.51.100.9/32']\ninterface = 'unit0'\nmonitor = [{}]\n{}",
        monitors.join(", "),
        hooks.concat()
    )
}

fn process(name: &str) -> Option<String> {
    run(&format!("pgrep -x {name}")).ok()
}

fn has_vip() -> bool {
    run("ip address show unit0").unwrap().contains("198.51.100.9")
}

fn calls() -> String {
    fs::read_to_string("/root/calls").unwrap_or_default()
}

pub(super) fn scripts_run_as_under_keepalived() {
    let former = fs::read(FILE_PATH).unwrap();
    fs::create_dir_all("/root/pages").unwrap();
    fs::write("/root/pages/index.html", "").unwrap();
    fs::write("/root/.client", "").unwrap();
    for name in ["worker", "detached", "hanging"] {
        fs::copy("/bin/sleep", format!("/usr/sbin/lab-{name}")).unwrap();
    }
    assert!(run("systemctl is-active lvsd-executor.service").is_err(), "no file has needed it");
    fs::write(FILE_PATH, file()).unwrap();
    run("systemctl start lvsd").unwrap();
    until("all monitors pass", has_vip);
    let servers = || ["lab-worker", "lab-detached", "busybox"].map(process);
    until("the scripts have started their servers", || servers().iter().all(Option::is_some));
    let started = servers();
    only_root_reaches_the_executor();
    fs::write(FILE_PATH, file().replace("/root/on_stop", "/root/missing")).unwrap();
    assert!(run("lvsd reload").unwrap_err().contains("/root/missing"));
    fs::write(FILE_PATH, file()).unwrap();

    let _ = fs::remove_file("/root/calls");
    run("systemctl restart lvsd").unwrap();
    until("the VIP is back", has_vip);
    assert_eq!(servers(), started);
    assert_eq!(calls(), "", "a restart is no stop");

    run("systemctl stop lvsd-executor.socket").unwrap();
    until("systemd has started the socket again", || run("systemctl is-active lvsd-executor.socket").is_ok());
    until("the monitors run again", || run("systemctl is-active lvsd-executor.service").is_ok() && has_vip());
    assert_eq!(servers(), started);
    let _ = fs::remove_file("/root/calls");

    // The daemon cannot see the script, so only the executor can refuse it.
    fs::set_permissions("/root/home-file", Permissions::from_mode(0o757)).unwrap();
    until("the fault has its program", || !has_vip() && calls() == "vip_fault\n");
    fs::write("/root/hang", "").unwrap();
    fs::set_permissions("/root/home-file", Permissions::from_mode(0o755)).unwrap();
    until("the end of the fault runs on_release", || process("lab-hanging").is_some());
    fs::remove_file("/root/hang").unwrap();
    let killed = main_pid().unwrap();
    kill(killed, Signal::SIGKILL).unwrap();
    until("the program has ended with the daemon", || process("lab-hanging").is_none());

    until("systemd has restarted lvsd", || main_pid().is_some_and(|pid| pid != killed));
    until("the next daemon has the VIP", || run("systemctl is-active lvsd").is_ok() && has_vip());
    run("systemctl stop lvsd").unwrap();
    assert!(calls().ends_with("stop\n"), "{}", calls());
    assert_eq!(servers(), started);
    for name in ["lab-worker", "lab-detached", "busybox"] {
        run(&format!("pkill -x {name}")).unwrap();
    }
    fs::write(FILE_PATH, former).unwrap();
}

fn only_root_reaches_the_executor() {
    let socket = Path::new("/run/lvsd-executor.sock");
    let request = r#"{"path":"/usr/bin/touch","arguments":["/root/intruder"],"environment":[],"user":null,"timeout":{"secs":9,"nanos":0}}"#;
    let client = "import socket, sys\ns = socket.socket(socket.AF_UNIX)\ns.connect(sys.argv[1])\ns.sendall(sys.argv[2].encode() + b'\\n')\ns.recv(1)";
    assert_eq!(socket.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    for (user, mode, is_run) in [("daemon", 0o666, false), ("root", 0o600, true)] {
        fs::set_permissions(socket, Permissions::from_mode(mode)).unwrap();
        let mut command = Command::new("setpriv");
        command
            .args(["--reuid", user, "python3", "-S", "-c", client])
            .arg(socket)
            .arg(request)
            .output()
            .unwrap();
        assert_eq!(Path::new("/root/intruder").exists(), is_run, "{user}, {mode:o}");
    }
}
