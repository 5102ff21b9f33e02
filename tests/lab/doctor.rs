//! `lvsd doctor` reports each prepared fault with its code and nothing else, and its command removes the finding.

mod cluster;
mod firewalls;
mod floating;
mod host;
mod managers;
mod realservers;
mod transit;

use std::fs::{self, Permissions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{self, Command};

use harness::director::{Director, LVSD};
use harness::firewall::BUS;
use harness::network::Node;
use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, config, service};
use harness::wait::until;
use lvsd::status::{Diagnosis, Finding};

/// The shell of root on a director. Its `ssh` enters the namespace of another node.
struct Shell {
    node: Node,
    programs: PathBuf,
}

impl Shell {
    fn new(node: &Node) -> Self {
        let shell = Self { node: node.clone(), programs: node.directory().join("bin") };
        fs::create_dir(&shell.programs).unwrap();
        shell.install("lvsd", &format!("exec {LVSD} --socket $HOME/lvsd.sock \"$@\""));
        // Each node has its files in a directory of its own.
        shell.install(
            "ssh",
            "read -r namespace home < $HOME/bin/$1; shift
            command=$(echo \"$*\" | sed \"s,$HOME,$home,g\")
            HOME=$home exec nsenter --net=$namespace sh -c \"$command\"",
        );
        shell
    }

    fn install(&self, name: &str, script: &str) {
        fs::write(self.programs.join(name), format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(self.programs.join(name), Permissions::from_mode(0o755)).unwrap();
    }

    fn add_host(&self, address: &str, node: &Node) {
        let namespace = format!("/proc/{}/fd/{}", process::id(), node.namespace().as_raw_fd());
        let line = format!("{namespace} {}\n", node.directory().display());
        fs::write(self.programs.join(format!("root@{address}")), line).unwrap();
    }

    /// The editor of the shell writes this file from now on.
    fn set_editor(&self, text: &str) {
        self.install("editor", &format!("cat > $1 <<'END'\n{text}\nEND"));
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new("sh");
        command
            .args(["-c", line])
            .env("HOME", self.node.directory())
            .env("EDITOR", "editor")
            .env(BUS.0, BUS.1);
        command.env("PATH", format!("{}:/usr/sbin:/usr/bin", self.programs.display()));
        command
    }

    /// Returns the exit status and the output.
    fn run(&self, line: &str) -> (Option<i32>, String) {
        let output = self.node.enter(|| self.command(line).output()).unwrap();
        (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }

    fn diagnosis(&self) -> Diagnosis {
        let (status, text) = self.run("lvsd doctor --json");
        let diagnosis: Diagnosis = serde_json::from_str(&text).expect(&text);
        assert_eq!(status, Some(if diagnosis.findings.is_empty() { 0 } else { 2 }));
        diagnosis
    }

    /// Waits until there are exactly these findings, since the daemon may need time to notice a change.
    #[track_caller]
    fn finds(&self, codes: &[&str]) -> Vec<Finding> {
        let mut findings = Vec::new();
        until(&format!("the findings are {codes:?}"), || {
            findings = self.diagnosis().findings;
            println!("{findings:?}");
            findings.iter().map(|finding| &finding.code).eq(codes)
        });
        findings
    }

    /// Runs the commands of exactly these findings.
    #[track_caller]
    fn corrects(&self, codes: &[&str]) {
        for finding in self.finds(codes) {
            let (status, output) = self.run(&finding.command);
            assert_eq!(status, Some(0), "{}: {output}", finding.command);
        }
    }

    /// There is only this finding, and none after its command.
    #[track_caller]
    fn cures(&self, code: &str) {
        self.corrects(&[code]);
        self.finds(&[]);
    }
}

/// A director without findings, and two realservers.
struct Healthy {
    shell: Shell,
    director: Director,
    realservers: [Realserver; 2],
    topology: Topology,
}

impl Healthy {
    fn new(forward: Forward) -> Self {
        let topology = Topology::new();
        let realservers = topology.realservers(forward);
        let director = Director::start(&topology.director, &Self::file_for(&realservers, ""));
        let shell = Shell::new(&topology.director);
        for it in &realservers {
            shell.add_host(&it.address, it.node());
        }
        shell.set_editor(&Self::file_for(&realservers, ""));
        let Diagnosis { findings, skipped, .. } = shell.diagnosis();
        assert_eq!((findings, skipped), (vec![], vec![]));
        Self { shell, director, realservers, topology }
    }

    fn file_for(realservers: &[Realserver], keys: &str) -> String {
        config(&service(&format!("vip = 'web'\nport = 80\n{keys}"), realservers.iter().map(Realserver::toml)))
    }

    /// Its file with more keys for the service.
    fn file(&self, keys: &str) -> String {
        Self::file_for(&self.realservers, keys)
    }

    #[track_caller]
    fn reload(&self, file: &str) {
        let output = self.director.reload(file);
        assert!(output.status.success(), "{output:?}");
    }
}

#[test]
fn an_examination_is_printed_and_leaves_the_kernel_as_it_was() {
    let Healthy { shell, director, realservers, topology: _topology } = Healthy::new(Forward::Nat);
    let kernel = || {
        shell.run("ipvsadm -Sn; ip -4 route show table all; nft list ruleset; grep . /proc/sys/net/ipv4/conf/*/accept_local")
    };
    let (before, events) = (kernel(), director.events().len());
    let (status, text) = shell.run("lvsd doctor");
    assert!(status == Some(0) && text.starts_with("no findings\n"), "{text}");

    realservers[1].node().run(["ip", "route", "delete", "default"]);
    let (status, text) = shell.run("lvsd doctor web");
    let expected =
        ["1 finding", "nat_bypass", "realserver web/rs2", "effect: ", "# lvsd realserver setup web rs2"];
    assert!(status == Some(2) && expected.iter().all(|part| text.contains(part)), "{text}");
    let (status, text) = shell.run("lvsd doctor mail");
    assert!(status == Some(1) && text.contains("the services are web"), "{text}");
    assert_eq!((kernel(), director.events().len()), (before, events));
}
