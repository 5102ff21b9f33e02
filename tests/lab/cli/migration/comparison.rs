//! `lvsd import --compare` finds no differences while the other program runs.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use harness::director::LVSD;
use harness::network::{Lab, Node};
use harness::wait::until;
use nix::sys::signal::Signal;

use super::servers::{self, BAD, GOOD};
use super::{keepalived_samples, start_keepalived, table};

/// Compares a file with the kernel until the other program has finished its checks.
fn until_same(node: &Node, config: &str) {
    let path = node.directory().join("imported.toml");
    fs::write(&path, config).unwrap();
    let compare = || {
        node.enter(|| Command::new(LVSD).arg("import").arg(format!("--compare={}", path.display())).output())
            .unwrap()
    };
    // keepalived checks only once a minute by default, which is longer than `until` waits.
    for _ in 0..10 {
        if compare().status.success() {
            return;
        }
        sleep(Duration::from_secs(15));
    }
    panic!("{:?}\n{config}", compare());
}

/// Writes the file `source`, and imports it without a note.
fn import(node: &Node, format: &str, text: &[u8]) -> String {
    let path = node.directory().join("source");
    fs::write(&path, text).unwrap();
    node.run([LVSD, "import", format, path.to_str().unwrap()])
}

/// Waits until the other program has found that only the first machine works, and lvsd agrees.
fn until_only_one_serves(node: &Node, config: &str, services: usize) {
    until(&format!("only {GOOD} serves:\n{config}"), || {
        let table = table(node);
        let serving =
            |address| table.iter().filter(|it| it.contains(address) && !it.contains("-w 0")).count();
        [GOOD, BAD].map(serving) == [services, 0]
    });
    until_same(node, config);
}

/// Latin-1.
fn bytes(text: &str) -> Vec<u8> {
    text.chars().map(|character| u8::try_from(character).unwrap()).collect()
}

#[test]
fn imported_checks_agree_with_those_of_ldirectord() {
    // (global lines, virtual service, the ends of both `real`, other lines)
    let files = [
        ("", "192.0.2.1:80", ":80 masq", ""),
        (
            "quiescent=yes",
            "192.0.2.1:80",
            ":80 gate 3",
            "request=\"alive\"\n\treceive=\"^OK$\"\n\tpersistent=600s",
        ),
        (
            "fallback=127.0.0.1:80",
            "192.0.2.1:81",
            ":80 masq -w 2",
            "service=http\n\trequest=\"/latin1\"\n\treceive=\"Pr\u{ea}t\";",
        ),
        (
            "failurecount=2",
            "192.0.2.1:80",
            r#":80 ipip 1 "json", "{"up": [1-9]}""#,
            "scheduler=sh\n\tschedflags=sh-port",
        ),
        ("", "1", ":8080 masq", "protocol=fwm\n\tchecktype=connect"),
        ("", "192.0.2.1:110", ":110 gate", "login=\"monitor\"\n\tpasswd=\"secret\""),
        (
            "",
            "192.0.2.1:143",
            ":143 gate",
            "login=\"monitor\"\n\tpasswd=\"secret\"\n\tpersistent=60\n\tnetmask=255.255.255.0",
        ),
        ("", "192.0.2.1:53", ":53 gate", "request=\"192.0.2.9\"\n\treceive=\"^router.example$\"\n\tops=yes"),
        (
            "checktimeout=2",
            "192.0.2.1:7",
            ":7 masq",
            "protocol=udp\n\tservice=simpletcp\n\trequest=\"PING\\n\"\n\treceive=\"^PONG$\"",
        ),
        ("", "192.0.2.1:22", ":22 gate 2 l:5 u:10", "checktype=connect\n\tcheckport=8080/tcp"),
    ];
    let lab = Lab::new();
    let switch = lab.switch();
    let node = lab.node("director").link(&switch, "10.0.0.1/24");
    let _servers = servers::start(&lab, &switch);
    // An emulated guest needs several seconds to start ldirectord. Services with the same global lines therefore share a file.
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (globals, service, end, lines) in files {
        let text = format!("virtual={service}\n\treal={GOOD}{end}\n\treal={BAD}{end}\n\t{lines}");
        groups.entry(globals).or_default().push(text.trim_end().to_owned());
    }
    for (globals, services) in groups {
        let text = format!("supervised=yes\ncheckinterval=2\n{globals}\n{}\n", services.join("\n"));
        let config = import(&node, "ldirectord", &bytes(&text));
        let mut command = Command::new("ldirectord");
        command.arg(node.directory().join("source")).arg("start");
        let mut ldirectord = node.spawn("ldirectord", command);
        until_only_one_serves(&node, &config, services.len());
        ldirectord.signal(Signal::SIGKILL);
        ldirectord.wait();
        node.run(["ipvsadm", "-C"]);
    }
}

#[test]
fn imported_checks_agree_with_those_of_keepalived() {
    // (the port of the realservers, their checker)
    let checkers = [
        (80, "HTTP_GET {\nurl {\npath /alive\nregex \"ok\\n\"\nregex_options caseless\n}\nnb_get_retry 2\n}"),
        (80, "HTTP_GET {\nurl {\npath /latin1\nregex \"Pr\\xeat\"\n}\n}"),
        (8080, "TCP_CHECK {\n}"),
        (80, "MISC_CHECK {\nmisc_path \"/bin/sh -c 'test ADDRESS = 10.0.0.11'\"\n}"),
    ];
    let lab = Lab::new();
    let switch = lab.switch();
    let node = lab.node("director").link(&switch, "10.0.0.1/24");
    let _servers = servers::start(&lab, &switch);
    let service = |(number, (port, checker)): (usize, (u16, &str))| {
        let realservers = [GOOD, BAD].map(|address| {
            format!("real_server {address} {port} {{\n{}\n}}\n", checker.replace("ADDRESS", address))
        });
        format!(
            "virtual_server 192.0.2.{number} 80 {{\nprotocol TCP\nlb_kind DR\ndelay_loop 4\n{}}}\n",
            realservers.concat()
        )
    };
    let text: String = (1..).zip(checkers).map(service).collect();
    let config = import(&node, "keepalived", text.as_bytes());
    let _keepalived = start_keepalived(&node, "source", &["--check"]);
    until_only_one_serves(&node, &config, checkers.len());
    assert_eq!(table(&node).iter().filter(|line| line.contains(GOOD)).count(), checkers.len());
}

#[test]
fn the_samples_of_keepalived_differ_only_where_a_note_says_so() {
    let lab = Lab::new();
    let mut directors = Vec::new();
    for (number, (sample, text)) in keepalived_samples().into_iter().enumerate() {
        let output = Command::new(LVSD)
            .args(["import", "keepalived", "--node", "director=192.0.2.1"])
            .arg(sample)
            .output()
            .unwrap();
        let notes = String::from_utf8(output.stderr).unwrap();
        if ["the monitor is", "does not answer ARP"].iter().any(|change| notes.contains(change)) {
            continue;
        }
        // It reaches no realserver.
        let node = lab.node(&format!("director{number}"));
        fs::write(node.directory().join("sample.conf"), text).unwrap();
        let keepalived = start_keepalived(&node, "sample.conf", &["--check"]);
        directors.push((keepalived, node, String::from_utf8(output.stdout).unwrap()));
    }
    assert!(directors.len() >= 10, "{} samples", directors.len());
    for (_, node, config) in &directors {
        until_same(node, config);
    }
}

#[test]
fn imported_scripts_have_the_table_that_a_shell_builds() {
    let scripts = [
        "ipvsadm -A -t \"$V:80\" -s rr # web\nipvsadm -a -t ${V}:http -r '10.0.0.1:8080' -m",
        "ipvsadm -A -u $V:53 -o\nipvsadm -a -u $V:53 \\\n    -r 10.0.0.1 -g -w 3",
        "case \"$1\" in\nstart)\n  ipvsadm -A -f 7 -p 60 -M 255.255.255.0\n\
          ipvsadm -a -f 7 -r 10.0.0.1 -i\n  ;;\nstop) ipvsadm -C ;;\nesac",
        "add() {\n  ipvsadm -a -t $V:80 -r $1 -w $2\n}\nipvsadm -A -t $V:80 -s wrr\nadd 10.0.0.1 2; add 10.0.0.2 0",
        "IPVSADM=ipvsadm\nO='-m -w 5'\n$IPVSADM -A -t $V:25 && $IPVSADM -a -t $V:25 -r 10.0.0.1:2525 $O",
        "ipvsadm -A -t $V:80\nipvsadm -E -t $V:80 -s sh -b sh-port\nipvsadm -a -t $V:80 -r 10.0.0.1 >/dev/null 2>&1 || exit 1",
        "ipvsadm -A -t $V:80\nipvsadm -a -t $V:80 -r 10.0.0.1\nipvsadm -a -t $V:80 -r 10.0.0.2\nipvsadm -d -t $V:80 -r 10.0.0.1",
        "ipvsadm -A -t $V:0 -p\nipvsadm -a -t $V:0 -r 10.0.0.1 -x 100 -y 50\nipvsadm -e -t $V:0 -r 10.0.0.1 -w 2 -x 10",
        "ipvsadm -A -t [2001:db8::1]:443 -p 30 -M 64\nipvsadm -a -t \"[2001:db8::1]:443\" -r [2001:db8::2]:443 -m",
        "start() { ipvsadm -A --sctp-service $V:9 -s lc; ipvsadm -a --sctp-service $V:9 -r 10.0.0.1 -i --tun-type gre; }\n\
         stop() { ipvsadm -C; }\ncase $1 in stop) stop ;; start|restart) stop; start ;; esac",
    ];
    let lab = Lab::new();
    let node = lab.node("director");
    for script in scripts {
        let config = import(&node, "ipvsadm", format!("V=192.0.2.1\n{script}\n").as_bytes());
        node.run(["sh", node.directory().join("source").to_str().unwrap(), "start"]);
        until_same(&node, &config);
        node.run(["ipvsadm", "-C"]);
    }
}
