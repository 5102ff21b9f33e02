//! A director whose disk, directory service, name server or mail server fails.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::net::UnixListener;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use harness::director::{Director, error_message};
use harness::disk::Disk;
use harness::mail_server::MailServer;
use harness::realserver::{Forward, Realserver};
use harness::three_directors::{accept_all, drop_packets};
use harness::topology::{Topology, config, service};
use harness::wait::{TIMEOUT, throughout, until};
use lvsd::status::Status;
use nix::sys::signal::Signal;

use crate::forwarding::schedulers::assert_cycle;

const SERVER: &str = "192.168.71.205:80";
const TCP: &str = "{ type = 'tcp', interval = '1s', timeout = '1s' }";

/// A director that has not started, and its two realservers.
fn prepare(topology: &Topology, monitor: &str, more: &str) -> (Director, [Realserver; 2]) {
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let web = service("vip = 'web'\nport = 80\nscheduler = 'rr'", realservers.iter().map(Realserver::toml));
    (Director::new(&topology.director, &config(&(web.replace("\"none\"", monitor) + more))), realservers)
}

fn table(topology: &Topology) -> String {
    topology.director.run(["ipvsadm", "-S", "-n"])
}

fn until_serving(topology: &Topology, count: usize) {
    until(&format!("{count} realservers serve"), || table(topology).matches(" -r ").count() == count);
}

fn has_problem(director: &Director, what: &str) -> bool {
    let status: Status = serde_json::from_str(&director.request("GET", "/v1/status").unwrap().1).unwrap();
    status.problems.iter().any(|problem| problem.what.contains(what))
}

fn has_event(director: &Director, kind: &str, what: &str) -> bool {
    director.events().iter().any(|event| event.kind == kind && event.what.contains(what))
}

/// Starts the director where these commands have mounted other files.
fn start_after(director: &mut Director, mounts: &str) {
    director.start_through(&["unshare", "--mount", "sh", "-ec", &format!("{mounts}; exec \"$@\""), "sh"]);
    director.start_again();
}

#[test]
fn a_full_or_read_only_disk_prevents_neither_a_start_nor_a_restart() {
    type Change = fn(&Disk);
    let cases: [(_, Change, Change); 2] = [
        ("No space left", Disk::fill, Disk::make_space),
        ("Read-only", |disk| disk.set_read_only(true), |disk| disk.set_read_only(false)),
    ];
    for (error, fail, repair) in cases {
        let topology = Topology::new();
        let (disk, runtime) = (Disk::new(&topology.director), Disk::runtime(&topology.director));
        let (mut director, realservers) = prepare(&topology, TCP, "");
        disk.give_to(&mut director);
        director.set_env("RUNTIME_DIRECTORY", &runtime.path);
        fail(&disk);
        director.start_again();
        until_serving(&topology, 2);
        assert_cycle(&topology.client.requests(SERVER, 4), &["rs1", "rs2"]);
        assert!(has_problem(&director, error));
        assert!(director.events().iter().any(|event| event.kind == "state_error"
            && event.object == "state"
            && event.what.contains(error)));
        assert!(director.startup_error(&[]).contains("another lvsd is running"));

        // The next daemon knows that this service is its own, although it differs from the file.
        let file = fs::read_to_string(director.config()).unwrap().replace("'rr'", "'wrr'");
        assert!(error_message(&director.reload(&file.replace("port = 80", "port = 443"))).contains(error));
        drop_packets(&realservers[0].node, "input", "tcp dport 80");
        until_serving(&topology, 1);
        director.stop(Signal::SIGKILL);
        director.write(&file);
        director.start_again();
        assert!(table(&topology).contains("wrr"));

        repair(&disk);
        until("the disk has the state", || {
            disk.path.join("state.json").exists() && !has_problem(&director, error)
        });
        assert!(director.lvsd(["release"]).status.success());
        assert_eq!(
            (table(&topology), topology.director.namespace().sysctl("ipv4/ip_forward").unwrap()),
            (String::new(), "0".into())
        );
    }
}

#[test]
fn a_director_starts_and_follows_a_list_while_its_disk_hangs() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let list = topology.director.directory().join("list");
    fs::write(&list, format!("{}\n{}\n", realservers[0].address, realservers[1].address)).unwrap();
    let keys = "vip = 'web'\nport = 80\nforward = 'nat'\ndrain_timeout = '0s'";
    let mut director =
        Director::new(&topology.director, &config(&service(keys, ["{ file = 'list' }".to_owned()])));
    let disk = Disk::ext4(&topology.director);
    disk.give_to(&mut director);
    director.start_again();
    assert!(director.lvsd(["release"]).status.success());
    director.wait();

    let _frozen = disk.freeze();
    director.start_again();
    until_serving(&topology, 2);
    fs::write(&list, format!("{}\n", realservers[1].address)).unwrap();
    until_serving(&topology, 1);
    assert_eq!(topology.client.requests(SERVER, 2), ["rs2", "rs2"]);
}

#[test]
fn a_directory_service_that_never_answers_fails_no_program() {
    let topology = Topology::new();
    // systemd asks no service about `nobody`.
    let monitor = "{ type = 'exec', user = 'daemon', command = ['/bin/sh', '-c', 'id -G | grep -qw 4711'], interval = '1s' }";
    let (mut director, _realservers) = prepare(&topology, monitor, "");
    let directory = topology.director.directory();
    fs::create_dir(directory.join("userdb")).unwrap();
    fs::write(directory.join("nsswitch.conf"), "passwd: files systemd\ngroup: files systemd\n").unwrap();
    let groups = fs::read_to_string("/etc/group").unwrap();
    fs::write(directory.join("group"), &groups).unwrap();
    let mounts = format!(
        "cd {}; mkdir -p /run/systemd/userdb; mount --bind userdb /run/systemd/userdb; mount --bind group /etc/group; \
         mount --bind nsswitch.conf /etc/nsswitch.conf",
        directory.display()
    );
    start_after(&mut director, &mounts);
    until("the user lacks the group", || has_event(&director, "realserver_down", ""));
    until_serving(&topology, 0);
    // A new group needs no reload.
    fs::write(directory.join("group"), groups + "checks:x:4711:daemon\n").unwrap();
    until_serving(&topology, 2);
    let recovered = jiff::Timestamp::now();

    // The kernel accepts connections for it.
    let _service = UnixListener::bind(directory.join("userdb/com.example.Slow")).unwrap();
    let works = |director: &Director| {
        throughout(Duration::from_secs(15), "the checks pass", || {
            !director.events().iter().any(|event| event.kind == "realserver_down" && event.at > recovered)
        });
        assert_cycle(&topology.client.requests(SERVER, 4), &["rs1", "rs2"]);
        assert!(has_event(director, "warned", "a directory service does not answer"));
    };
    // lvsd remembers a user for a second.
    thread::sleep(Duration::from_secs(2));
    director.request_reload();
    assert!(director.plan().status.success());
    works(&director);
    director.stop(Signal::SIGKILL);
    director.start_again();
    works(&director);
}

#[test]
fn a_stop_does_not_wait_for_the_resolver() {
    let topology = Topology::new();
    let alert = "[[alert]]\non = ['startup']\nwebhook = 'http://hooks.example.com/'";
    let (mut director, _realservers) = prepare(&topology, TCP, alert);
    let name_server = topology.director.enter(|| UdpSocket::bind("127.0.0.1:53")).unwrap();
    let resolver = topology.director.directory().join("resolv.conf");
    fs::write(&resolver, "nameserver 127.0.0.1\noptions timeout:30 attempts:5\n").unwrap();
    start_after(
        &mut director,
        &format!("touch /etc/resolv.conf; mount --bind {} /etc/resolv.conf", resolver.display()),
    );
    name_server.set_read_timeout(Some(TIMEOUT)).unwrap();
    name_server.recv(&mut [0; 512]).unwrap();
    // The resolver needs longer than a test waits.
    assert!(director.stop(Signal::SIGTERM).success());
}

#[test]
fn mail_reaches_each_recipient_as_soon_as_its_server_accepts_it() {
    let topology = Topology::new();
    let alert = "[[alert]]\nmail = ['gone@example.com', 'grey@example.com', 'ops@example.com']\nsmtp = 'smtp://[fd00:4::100]:25'";
    let (mut director, realservers) = prepare(&topology, TCP, alert);
    let start = Instant::now();
    let server = MailServer::refusing(&topology.client, 25, move |command| match command {
        _ if command.starts_with("MAIL") && !command.contains('.') => {
            Some("504 need a fully-qualified address")
        }
        _ if command.contains("gone@") => Some("550 5.1.1 user unknown"),
        _ if command.contains("grey@") && start.elapsed() < Duration::from_secs(45) => {
            Some("450 4.2.0 greylisted")
        }
        _ => None,
    });
    let subjects = |recipient: &str| -> Vec<String> {
        server.mails().into_iter().filter(|it| it.envelope.contains(recipient)).map(|it| it.subject).collect()
    };
    director.start_with(&["--node", "lb1"]);
    until_serving(&topology, 2);
    drop_packets(&realservers[0].node, "input", "tcp dport 80");
    until("the failure is reported", || subjects("ops@").len() == 1);
    accept_all(&realservers[0].node);
    until("its end is reported", || subjects("ops@").len() == 2);
    until("the greylisting is reported", || has_event(&director, "alert_failed", "greylisted; trying again"));
    until("the greylisting ends", || subjects("grey@").len() == 2);
    assert_eq!(subjects("grey@"), subjects("ops@"));
    assert!(has_event(&director, "alert_failed", "gone@example.com (web down)"));
}

#[test]
fn a_webhook_gets_the_pause_that_it_asks_for() {
    let topology = Topology::new();
    let (mut director, _realservers) =
        prepare(&topology, TCP, "[[alert]]\non = ['startup']\nwebhook = 'http://192.168.4.100/'");
    let listener = topology.client.enter(|| TcpListener::bind("0.0.0.0:80")).unwrap();
    let (sender, calls) = mpsc::channel();
    thread::spawn(move || {
        for answer in ["429 Too Many Requests\r\nRetry-After: 30", "204 No Content"] {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).skip_until(b'{').unwrap();
            sender.send(Instant::now()).unwrap();
            write!(stream, "HTTP/1.1 {answer}\r\nContent-Length: 0\r\n\r\n").unwrap();
            drop(std::io::copy(&mut stream, &mut std::io::sink()));
        }
    });
    director.start_again();
    let [first, second] = [(); 2].map(|()| calls.recv_timeout(TIMEOUT).unwrap());
    assert!(second - first >= Duration::from_secs(30), "{:?}", second - first);
    assert!(!has_event(&director, "alert_failed", ""));
}
