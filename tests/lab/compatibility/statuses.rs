//! The exit statuses of commands and the HTTP statuses of routes in ordinary situations. Scripts and monitoring systems rely on them.
//!
//! Today's table must have each row of each release's `statuses.txt`. Situations and calls can therefore be added, but not reworded.
//! The test prints its rows. After `./scripts/test compatibility` with the code of a new release, this records them:
//!
//! ```sh
//! LVSD_LAB_ROOT=memory LVSD_LAB_CLOCK=virtual ./scripts/lab scripts/guest/tests --no-capture compatibility::statuses |
//!     sed -n 's/.*row: //p' >tests/compatibility/COMMIT/statuses.txt
//! ```

mod cluster;
mod standalone;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use harness::members::Machine;
use harness::wait::until;
use lvsd::status::{Health, RealserverState};

use super::frozen;

/// The rows that a later release had to break. `BROKEN` in `tests/fixtures/src/releases.rs` has the reasons.
const BROKEN_ROWS: &[&str] = &[];

/// The daemon reuses a status for 500 ms, which could still show the situation before.
const STATUS_PAUSE: Duration = Duration::from_millis(600);

const CONFIG: &str = "\
[[vip]]
name = 'web'
addresses = ['192.168.71.205/24']
interface = 'eth0'

[[service]]
name = 'http'
vip = 'web'
port = 80
scheduler = 'rr'
forward = 'nat'
monitor = { type = 'tcp', interval = '1s', timeout = '1s' }
realservers = [{ name = 'rs1', address = '192.168.71.220' }, { name = 'rs2', address = '192.168.71.221' }]
";

/// The calls of monitoring systems.
const MONITORING: &[&str] = &[
    "lvsd status",
    "GET /v1/alerts",
    "GET /v1/status",
    "GET /healthz",
    "GET /readyz",
    "GET /metrics",
    "GET /",
];

#[test]
fn the_statuses_of_a_release_stay() {
    let mut table = Table::default();
    standalone::record(&mut table);
    cluster::record(&mut table);

    let mut changes = String::new();
    for path in frozen("statuses.txt") {
        let rows = fs::read_to_string(&path).unwrap();
        for row in rows.lines().filter(|row| !BROKEN_ROWS.contains(row)) {
            let (case, status) = row.rsplit_once(" => ").expect(row);
            let today = table.answers.get(case).unwrap_or_else(|| panic!("no longer tried: {row}"));
            if today.status != status.parse::<i32>().expect(row) {
                writeln!(
                    changes,
                    "{}: {row}, but today {}: {:.600}",
                    path.display(),
                    today.status,
                    today.text
                )
                .unwrap();
            }
        }
    }
    assert!(changes.is_empty(), "{changes}");
}

#[derive(Default)]
struct Table {
    /// The keys are `SITUATION: CALL`.
    answers: BTreeMap<String, Answer>,
}

struct Answer {
    status: i32,
    text: String,
}

impl Table {
    /// Makes the calls in their order. A call is `lvsd ARGUMENTS`, `METHOD PATH` or `METHOD PATH < FILE`. Files are in the machine's
    /// directory, and begin with `./`.
    fn record(&mut self, machine: &Machine, situation: &str, calls: &[&str]) {
        for call in calls {
            if *call == "lvsd status" {
                sleep(STATUS_PAUSE);
            }
            let answer = match call.split_once(' ').unwrap() {
                ("lvsd", arguments) => run(machine, arguments),
                (method, target) => request(machine, method, target),
            };
            let case = format!("{situation}: {call}");
            println!("row: {case} => {}", answer.status);
            // Whoever records a table must see that each call has failed for the intended reason.
            if ![0, 200].contains(&answer.status) {
                println!("    {:.200}", answer.text.replace('\n', " "));
            }
            let former = self.answers.insert(case, answer);
            assert!(former.is_none(), "{situation} has {call} twice");
        }
    }
}

fn run(machine: &Machine, arguments: &str) -> Answer {
    let arguments = arguments.replace("./", &format!("{}/", machine.node.directory().display()));
    let output = machine.lvsd.lvsd(arguments.split(' '));
    let status = output.status.code().expect("no signal ends the command");
    Answer { status, text: String::from_utf8([output.stderr, output.stdout].concat()).unwrap() }
}

fn request(machine: &Machine, method: &str, target: &str) -> Answer {
    let answer = match target.split_once(" < ") {
        Some((path, name)) => {
            let body = fs::read_to_string(file(machine, name)).unwrap();
            machine.lvsd.request_with_body(method, path, &body)
        }
        None => machine.lvsd.request(method, target),
    };
    let (status, text) = answer.expect(target);
    Answer { status: status.into(), text }
}

fn file(machine: &Machine, name: &str) -> PathBuf {
    machine.node.directory().join(name)
}

/// Writes `new.toml`, which is the machine's `lvsd.toml` with one replacement.
fn write_new_file(machine: &Machine, from: &str, to: &str) {
    let text = machine.lvsd.file();
    assert!(text.contains(from), "{from} in {text}");
    fs::write(file(machine, "new.toml"), text.replace(from, to)).unwrap();
}

#[track_caller]
fn until_realservers(machine: &Machine, state: RealserverState, count: usize) {
    until(&format!("{count} realservers are {state:?} on {}", machine.name), || {
        let status = machine.status();
        status.services[0].realservers.iter().filter(|realserver| realserver.state == state).count() == count
    });
}

#[track_caller]
fn until_healthy(director: &Machine) {
    until_realservers(director, RealserverState::Up, 2);
    until(&format!("{} is healthy", director.name), || director.status().health == Health::Ok);
}
