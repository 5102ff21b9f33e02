//! Restarts and reloads without changes fail no request and write nothing to the kernel.

use std::{
    fs::{self, OpenOptions},
    io::Write,
    path::PathBuf,
};

use harness::client::Load;
use harness::realserver::{Forward, Realserver};
use harness::repetitions;
use harness::topology::{Topology, VIP, service};
use harness::wait::until;
use nix::sys::signal::Signal;

/// The kernel functions that change the IPVS table (by netlink and by socket option), addresses and sysctls.
const WRITERS: [&str; 7] = [
    "ip_vs_genl_set_cmd",
    "do_ip_vs_set_ctl",
    "inet_rtm_newaddr",
    "inet_rtm_deladdr",
    "inet6_rtm_newaddr",
    "inet6_rtm_deladdr",
    "proc_sys_write",
];

/// Counts the calls of [`WRITERS`] in all namespaces.
struct KernelWrites {
    tracing: PathBuf,
}

impl KernelWrites {
    fn count() -> Self {
        let writes = Self { tracing: "/sys/kernel/tracing".into() };
        for function in WRITERS {
            writes.write("kprobe_events", &format!("p:lab/{function} {function}"));
        }
        writes.write("events/lab/enable", "1");
        writes
    }

    /// Returns the number of calls of each function until now.
    fn so_far(&self) -> Vec<(String, u64)> {
        let profile = fs::read_to_string(self.tracing.join("kprobe_profile")).unwrap();
        let count = |line: &str| {
            let mut columns = line.split_whitespace();
            Some((columns.next()?.to_owned(), columns.next()?.parse().ok()?))
        };
        profile.lines().filter_map(count).filter(|(name, _)| WRITERS.contains(&name.as_str())).collect()
    }

    fn write(&self, file: &str, line: &str) {
        let path = self.tracing.join(file);
        let file = OpenOptions::new().append(true).open(&path);
        let written = file.and_then(|mut file| file.write_all(line.as_bytes()));
        written.unwrap_or_else(|error| panic!("{}: {line}: {error}", path.display()));
    }
}

impl Drop for KernelWrites {
    fn drop(&mut self) {
        self.write("events/lab/enable", "0");
        for function in WRITERS {
            self.write("kprobe_events", &format!("-:lab/{function}"));
        }
    }
}

#[test]
fn restarts_fail_no_request_and_write_nothing_to_the_kernel() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let web = service("vip = 'web'\nport = 80\nscheduler = 'rr'", realservers.iter().map(Realserver::toml));
    let writes = KernelWrites::count();
    let mut director = topology.start_director(&web);
    let first_start = writes.so_far();
    for function in ["ip_vs_genl_set_cmd", "inet_rtm_newaddr", "inet6_rtm_newaddr", "proc_sys_write"] {
        assert!(first_start.iter().any(|(name, count)| name == function && *count > 0), "{first_start:?}");
    }

    let load = Load::start(&topology.client, &format!("{VIP}:80"), 3);
    // Each has a restart after SIGTERM, a restart after SIGKILL, and a reload.
    let rounds = repetitions(15, 67);
    for _ in 0..rounds {
        assert!(director.stop(Signal::SIGTERM).success());
        director.start_again();
        director.stop(Signal::SIGKILL);
        director.start_again();
        director.request_reload();
    }
    let outcome = load.stop();

    assert_eq!(writes.so_far(), first_start);
    outcome.assert_no_failures();
    assert!(outcome.answered() > rounds * 3, "{outcome}");
    assert!(outcome.session_answers > rounds * 9, "{outcome}");

    // Events survive a kill, but a script sees them only if it asks for them.
    director.expect_exit(0, &format!("realserver drain {}", realservers[0].address));
    let file = director.state().with_file_name("events.jsonl");
    until("the event is stored", || fs::read_to_string(&file).unwrap().contains("operator_command"));
    director.stop(Signal::SIGKILL);
    director.start_again();
    until("the event is restored", || {
        director.expect_exit(0, "events --important --since 1h").contains("operator_command")
    });
    assert!(!director.expect_exit(0, "events").contains("operator_command"));
    assert_eq!(director.events_from_cli()[0]["id"], 1);
}
