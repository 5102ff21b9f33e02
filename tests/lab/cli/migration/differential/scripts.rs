//! keepalived and lvsd track the usual scripts while the program dies and returns. Each script has a VIP of its own.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use harness::director::LVSD;
use harness::is_long_run;
use harness::network::Process;
use harness::three_directors::ThreeDirectors;
use harness::wait::{throughout, until};

use crate::cli::migration::{keepalived_command, kill_keepalived};

/// All nodes share their files and processes, so the program has another name on each.
const PRELUDE: &str = "#!/bin/bash\n[ -e /proc/sys/net/ipv4/conf/first ] && name=busybox0 || name=busybox1\n";

/// The text of a script, and further lines of its definition and of its instance.
type Case = (&'static str, &'static str, &'static str);

const TESTS: [Case; 9] = [
    ("pidof $name", "weight -60", ""),
    ("killall -0 $name", "weight 60", ""),
    ("pgrep -x $name >/dev/null", "fall 2\nrise 2", ""),
    ("count=$(ps -C $name --no-header | wc -l)\nif [ $count -eq 0 ]; then\n  exit 1\nfi", "", "nopreempt"),
    ("curl -sf -m 2 http://127.0.0.1:8080/ >>/var/log/$name.log", "weight -60\nuser root", ""),
    ("</dev/tcp/127.0.0.1/8080", "user nobody", ""),
    ("ss -lntp | grep -q $name", "", ""),
    ("kill -0 $(cat FILES/$name.pid)", "weight -60", ""),
    ("pidof $name && exit\nnohup /bin/false >/dev/null 2>&1 &\nsleep 1\npidof $name", "", ""),
];

/// Each of these ends all instances of its keepalived, which does not return.
const STOPS: [Case; 2] = [
    ("if ! curl -sf -m 2 http://127.0.0.1:8080/; then\n  killall keepalived\nfi", "weight 2", "nopreempt"),
    ("if ! curl -sf -m 2 http://127.0.0.1:8080/; then\n  pkill keepalived\n  exit 1\nfi", "", "nopreempt"),
];

/// Longer than two checks and an election of VRRP.
const QUIET: Duration = Duration::from_secs(12);

struct Site {
    cluster: ThreeDirectors,
    programs: [Option<Process>; 2],
    count: usize,
}

impl Site {
    fn new(cases: &[Case]) -> Self {
        let site =
            Self { cluster: ThreeDirectors::with_realservers(0), programs: [None, None], count: cases.len() };
        site.cluster.nodes[0].run(["ip", "link", "add", "first", "type", "bridge"]);
        fs::write(site.file("index.html"), "").unwrap();
        // A script of the user `nobody` must be within its reach.
        fs::create_dir_all("/etc/scripts").unwrap();
        for (node, priority) in site.cluster.nodes.iter().zip([150, 100]) {
            let mut blocks = Vec::new();
            for (number, (script, definition, instance)) in (1..).zip(cases) {
                let path = format!("/etc/scripts/check{number}");
                let script = script.replace("FILES", site.file("").to_str().unwrap());
                fs::write(&path, format!("{PRELUDE}{script}\n")).unwrap();
                fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
                blocks.push(format!(
                    "vrrp_script s{number} {{\nscript {path}\ninterval 4\n{definition}\n}}\n\
                     vrrp_instance v{number} {{\ninterface eth0\nvirtual_router_id {number}\npriority {priority}\n{instance}\n\
                     track_script {{\ns{number}\n}}\nvirtual_ipaddress {{\n{}/24\n}}\n}}\n",
                    address(number)
                ));
            }
            fs::write(node.directory().join("keepalived.conf"), blocks.concat()).unwrap();
        }
        site
    }

    fn file(&self, name: &str) -> PathBuf {
        self.cluster.station.directory().join(name)
    }

    /// Runs the program on these directors only.
    fn run_programs(&mut self, runs: [bool; 2]) {
        for (index, runs) in runs.into_iter().enumerate() {
            if !runs {
                self.programs[index] = None;
            } else if self.programs[index].is_none() {
                let path = self.file(&format!("busybox{index}"));
                fs::copy("/bin/busybox", &path).unwrap();
                let mut command = Command::new(&path);
                command.args(["httpd", "-f", "-p", "8080", "-h"]).arg(self.file(""));
                let process = self.cluster.nodes[index].spawn("proxy", command);
                fs::write(path.with_extension("pid"), process.id().to_string()).unwrap();
                self.programs[index] = Some(process);
            }
        }
    }

    /// The directors that have each VIP.
    fn owners(&self) -> Vec<Vec<usize>> {
        let owners = |number| {
            (0..2).filter(|index| self.cluster.nodes[*index].has_address("eth0", &address(number))).collect()
        };
        (1..=self.count).map(owners).collect()
    }

    /// Returns the owners once they have stopped changing.
    fn settled_owners(&self) -> Vec<Vec<usize>> {
        let mut owners = Vec::new();
        until("nothing changes any more", || {
            owners = self.owners();
            std::thread::sleep(QUIET);
            owners == self.owners()
        });
        owners
    }

    fn import(&self) -> String {
        let files = [0, 1].map(|index| self.cluster.nodes[index].directory().join("keepalived.conf"));
        let mut command = Command::new(LVSD);
        command.args(["import", "keepalived"]).args(files).args(["--gateway", "192.168.71.1"]);
        let output = command
            .args(["--node", "litsha21=192.168.71.21", "--node", "litsha22=192.168.71.22"])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

fn address(number: usize) -> String {
    format!("192.168.71.{}", 180 + number)
}

/// Each step says on which directors the program runs. With `is_isolated`, a keepalived sees only its own processes.
fn compare(cases: &[Case], steps: &[[bool; 2]], is_isolated: bool) {
    let mut site = Site::new(cases);
    site.run_programs(steps[0]);
    let launcher: &[&str] = if is_isolated {
        &["unshare", "--pid", "--fork", "--mount-proc", "sh", "-c", "\"$@\"; sleep 1h", "sh"]
    } else {
        &[]
    };
    let nodes = [0, 1].map(|index| site.cluster.nodes[index].clone());
    let keepalived = nodes
        .each_ref()
        .map(|node| node.spawn("keepalived", keepalived_command(node, "keepalived.conf", launcher)));
    let mut expected = Vec::new();
    for step in steps {
        site.run_programs(*step);
        expected.push(site.settled_owners());
    }
    println!("{expected:?}");
    assert!(
        expected[0].iter().all(|owners| *owners == [0]) && expected[1].iter().all(|owners| *owners == [1])
    );
    for (node, keepalived) in nodes.iter().zip(keepalived) {
        kill_keepalived(node, keepalived);
    }
    drop(site);

    let mut site = Site::new(cases);
    site.run_programs(steps[0]);
    let text = site.import();
    site.cluster.start_first(2, &text);
    for (step, expected) in steps.iter().zip(expected) {
        site.run_programs(*step);
        until(&format!("with {step:?}, the owners are {expected:?}"), || site.owners() == expected);
        throughout(QUIET, "the owners stay", || site.owners() == expected);
    }
}

#[test]
fn scripts_that_test_the_program() {
    let steps = [[true, true], [false, true], [true, true], [false, false], [false, true], [true, true]];
    compare(&TESTS, &steps, false);
}

#[test]
fn scripts_that_stop_keepalived() {
    for case in STOPS.into_iter().take(if is_long_run() { STOPS.len() } else { 1 }) {
        compare(&[case], &[[true, true], [false, true], [true, true]], true);
    }
}
