//! FTP by NAT, with vsftpd.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use harness::director::LVSD;
use harness::network::{Node, Process};
use harness::realserver::{Forward, endpoint};
use harness::repetitions;
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIP, VIPS};
use harness::topology::{Topology, VIP6, service};
use harness::wait::until;
use lvsd::kernel::nat::conntrack::transfer::{self, Existing};

use super::ports::flush_ruleset;

/// More than the client's buffer holds, so that a transfer waits until the test reads it.
const SIZE: u64 = 100_000;
const TIMEOUT: Option<Duration> = Some(Duration::from_secs(20));

pub(crate) fn vsftpd(node: &Node) -> Process {
    let [root, config] = ["ftp", "vsftpd.conf"].map(|name| node.directory().join(name));
    fs::create_dir(&root).unwrap();
    fs::File::create(root.join("file")).unwrap().set_len(SIZE).unwrap();
    let settings = "listen=NO\nlisten_ipv6=YES\nanonymous_enable=YES\nno_anon_password=YES\nrun_as_launching_user=YES\nseccomp_sandbox=NO\n\
                    isolate=NO\nisolate_network=NO";
    fs::write(&config, format!("{settings}\nanon_root={}\n", root.display())).unwrap();
    let mut command = Command::new("vsftpd");
    command.arg(config);
    let process = node.spawn("vsftpd", command);
    until("vsftpd listens", || node.enter(|| TcpStream::connect("127.0.0.1:21")).is_ok());
    process
}

/// The side that waits for the connection of a transfer.
pub(crate) enum Announced {
    Server(SocketAddr),
    Client(TcpListener),
}

/// A client that can pause within a transfer.
pub(crate) struct Session<'a> {
    client: &'a Node,
    control: BufReader<TcpStream>,
    is_passive: bool,
}

impl<'a> Session<'a> {
    /// Opens a passive and an active session to each service of [`start_cluster`].
    pub(crate) fn open_each_kind(client: &'a Node) -> [Self; 4] {
        let kinds = [(21, true), (21, false), (2121, true), (2121, false)];
        kinds.map(|(port, is_passive)| Self::open(client, port, is_passive))
    }

    pub(crate) fn open(client: &'a Node, port: u16, is_passive: bool) -> Self {
        let control = client.enter(|| TcpStream::connect((VIP, port))).unwrap();
        control.set_read_timeout(TIMEOUT).unwrap();
        let mut session = Self { client, control: BufReader::new(control), is_passive };
        session.reply("220");
        session.command("USER anonymous", "230");
        session
    }

    fn reply(&mut self, code: &str) -> String {
        let mut line = String::new();
        let result = self.control.read_line(&mut line);
        assert!(
            line.starts_with(code),
            "{line:?} instead of {code}: {result:?} at {:?}",
            self.control.get_ref()
        );
        line
    }

    fn command(&mut self, command: &str, code: &str) -> String {
        self.control.get_mut().write_all(format!("{command}\r\n").as_bytes()).unwrap();
        self.reply(code)
    }

    pub(crate) fn begin_download(&mut self) -> TcpStream {
        let announced = self.announce();
        self.connect(announced)
    }

    pub(crate) fn announce(&mut self) -> Announced {
        if self.is_passive {
            let reply = self.command("PASV", "227");
            let bytes: Vec<u8> = reply.split(['(', ',', ')']).filter_map(|it| it.parse().ok()).collect();
            let port = u16::from_be_bytes([bytes[4], bytes[5]]);
            Announced::Server(SocketAddr::from((*bytes.first_chunk::<4>().unwrap(), port)))
        } else {
            let listener = self.client.enter(|| TcpListener::bind("0.0.0.0:0")).unwrap();
            let [high, low] = listener.local_addr().unwrap().port().to_be_bytes();
            self.command(&format!("PORT 192,168,4,100,{high},{low}"), "200");
            Announced::Client(listener)
        }
    }

    pub(crate) fn connect(&mut self, announced: Announced) -> TcpStream {
        let data = match announced {
            Announced::Server(server) => {
                let data = self.client.enter(|| TcpStream::connect(server)).unwrap();
                self.command("RETR file", "150");
                data
            }
            Announced::Client(listener) => {
                self.command("RETR file", "150");
                listener.accept().unwrap().0
            }
        };
        assert_eq!(data.peer_addr().unwrap().ip().to_string(), VIP);
        data
    }

    pub(crate) fn end_download(&mut self, mut data: TcpStream) {
        data.set_read_timeout(TIMEOUT).unwrap();
        let size = io::copy(&mut data, &mut io::sink());
        assert!(matches!(size, Ok(SIZE)), "{size:?} from {data:?} of {:?}", self.control.get_ref());
        drop(data);
        self.reply("226");
    }
}

/// Downloads the file with curl: by EPSV, PASV, EPRT and PORT. IPv6 has only the extended commands.
fn download_in_all_modes(client: &Node, server: &str) {
    for mode in ["--epsv", "--disable-epsv --no-ftp-skip-pasv-ip", "-P -", "-P - --disable-eprt"] {
        let command =
            format!("curl -sSg -m 20 -o /dev/null -w %{{size_download}} {mode} ftp://{server}/file");
        assert_eq!(client.run(command.split(' ')), SIZE.to_string(), "{command}");
    }
}

/// Starts the nodes of this `[cluster]`, and vsftpd. Port 21 has plain NAT, and port 2121 source NAT.
pub(crate) fn start_cluster(nodes: &str) -> (ThreeDirectors, Process) {
    let mut cluster = ThreeDirectors::with_realservers(0);
    // This address is shorter than the VIP, and so is the client's: their replacement shifts sequence numbers.
    let server = cluster.add_host("ftp", 7).gateway(VIP);
    let process = vsftpd(&server);
    server.run(["modprobe", "nf_nat_ftp"]);
    cluster.client.set_sysctl("ipv4/tcp_rmem", "4096 16384 16384");
    let services = [(21, false), (2121, true)].map(|(port, source_nat)| {
        format!(
            "[[service]]\nname = 'ftp{port}'\nvip = 'web'\nport = {port}\nftp = true\nforward = 'nat'\nsource_nat = {source_nat}\n\
             realservers = ['192.168.71.7:21']\nmonitor = 'ping'\n"
        )
    });
    cluster.start_with(&format!("{nodes}{VIPS}{}", services.concat()));
    cluster.until_settled();
    (cluster, process)
}

#[test]
fn active_and_passive_transfers_survive_moves() {
    let (cluster, _vsftpd) = start_cluster(CLUSTER);
    let mut sessions = Session::open_each_kind(&cluster.client);
    for owners in [&[1][..], &[2, 1], &[]] {
        let downloads = sessions.each_mut().map(Session::begin_download);
        for &owner in owners {
            cluster.run(0, ["vip", "move", "web", NAMES[owner]]);
            cluster.until_owner(owner);
        }
        sessions.iter_mut().zip(downloads).for_each(|(session, data)| session.end_download(data));
    }
    flush_ruleset(&cluster.nodes[1]);
    for port in [21, 2121] {
        download_in_all_modes(&cluster.client, &endpoint(VIP, port));
    }
    cluster.run(1, ["doctor"]);
}

#[test]
fn announced_transfers_survive_moves() {
    let (cluster, _vsftpd) = start_cluster(CLUSTER);
    let mut sessions = Session::open_each_kind(&cluster.client);
    for owners in [&[1][..], &[2, 1]] {
        let announcements = sessions.each_mut().map(Session::announce);
        for &owner in owners {
            cluster.run(0, ["vip", "move", "web", NAMES[owner]]);
            cluster.until_owner(owner);
        }
        for (session, announced) in sessions.iter_mut().zip(announcements) {
            let data = session.connect(announced);
            session.end_download(data);
        }
    }
    for director in &cluster.directors {
        assert!(!director.log().contains("log of FTP transfers"), "{}", director.log());
    }
}

/// The sessions never pause, so the moves meet each step of a transfer.
#[test]
fn series_of_transfers_survive_moves() {
    let (cluster, _vsftpd) = start_cluster(CLUSTER);
    cluster.client.run("tc qdisc add dev eth0 root netem delay 40ms".split(' '));
    thread::scope(|scope| {
        let is_moving = Arc::new(());
        for mut session in Session::open_each_kind(&cluster.client) {
            let is_moving = Arc::downgrade(&is_moving);
            scope.spawn(move || {
                while is_moving.strong_count() > 0 {
                    let data = session.begin_download();
                    session.end_download(data);
                }
            });
        }
        for owner in [1, 0, 2, 1, 2, 0].repeat(repetitions(2, 20)) {
            cluster.run(0, ["vip", "move", "web", NAMES[owner]]);
            cluster.until_owner(owner);
        }
    });
}

/// After a handover that timed out, the last entry of a session arrives while the next owner forwards with an earlier copy.
#[test]
fn a_late_entry_advances_the_sequence_offsets_and_never_reverts_them() {
    let (cluster, _vsftpd) = start_cluster(CLUSTER);
    let owner = &cluster.nodes[0];
    let mut session = Session::open(&cluster.client, 2121, true);
    let control_entry = || {
        let flows = owner.enter(|| transfer::list_ftp(&[VIP.parse().unwrap()].into())).unwrap();
        flows.into_iter().find(|flow| flow.service.port() == 2121).unwrap()
    };
    session.command("PASV", "227");
    let earlier = control_entry();
    session.command("PASV", "227");
    let later = control_entry();
    assert_ne!(earlier.ftp, later.ftp);

    owner.enter(|| transfer::add(&[earlier])).unwrap();
    for flow in [later, earlier] {
        assert_eq!(owner.enter(|| transfer::install(&[flow], Existing::Keep, 0)).unwrap(), [true]);
        assert_eq!(control_entry().ftp, later.ftp);
    }
    let data = session.begin_download();
    session.end_download(data);
}

#[test]
fn a_missing_module_is_reported_and_ipv6_works_with_it() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let _vsftpd = vsftpd(&realserver.node);
    topology.director.run(["sh", "-c", "[ ! -e /sys/module/nf_nat_ftp ] || rmmod nf_nat_ftp"]);
    let director =
        topology.start_director(&service("vip = 'web6'\nport = 21\nftp = true", [realserver.toml6()]));
    let status = director.lvsd(["status"]);
    assert!(
        !status.status.success() && String::from_utf8_lossy(&status.stdout).contains("modprobe nf_nat_ftp"),
        "{status:?}"
    );
    let check = Command::new(LVSD).arg("check").arg(director.config()).output().unwrap();
    assert!(String::from_utf8_lossy(&check.stderr).contains("modprobe nf_nat_ftp"), "{check:?}");

    topology.director.run(["modprobe", "nf_nat_ftp"]);
    until("the status is OK", || director.lvsd(["status"]).status.success());
    download_in_all_modes(&topology.client, &endpoint(VIP6, 21));
}
