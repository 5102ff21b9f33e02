//! How many short connections per second one source address carries to a Linux server that closes first: `./scripts/bench ports`.
//!
//! Each client has its own address, so its sequence numbers and timestamps do not continue those of the port's former user.

use std::io::{self, Read as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use common::Outcome;
use harness::director::Director;
use harness::flood::TrafficGenerator;
use harness::limit::Limit;
use harness::realserver::Forward;
use harness::topology::{Topology, VIP, config, service};
use socket2::{Domain, Socket, Type};

const RATES: [u32; 2] = [800, 1000];
/// The duration of each rate. It exceeds the time for which a closed connection keeps its port.
const SECONDS: u32 = 75;
/// Only this last part of each rate counts, in which ports are reused.
const COUNTED_SECONDS: u32 = 10;
/// Shorter than the time after which a client repeats a rejected SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(4);

fn main() -> Outcome<()> {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let listener = realserver.node.enter(|| TcpListener::bind("0.0.0.0:81"))?;
    thread::spawn(move || listener.incoming().for_each(drop));
    let file = config(&service("vip = 'web'\nport = 81\nsource_nat = true", [realserver.toml()]));
    let mut director = Director::new(&topology.director, &file);
    director.install(Path::new(&common::program::lvsd()));
    director.start_again();
    let _limit = Limit::set("netfilter/nf_conntrack_max", 200_000);
    topology.router.run(["ip", "route", "add", "local", "10.64.0.0/10", "dev", "lo"]);
    // Otherwise the router would send ARP requests from the addresses of its clients.
    topology.router.set_sysctl("ipv4/conf/all/arp_announce", "2");
    let server = SocketAddr::from((VIP.parse::<Ipv4Addr>()?, 81));

    println!(
        "| connections per second | reached | first attempts that failed | share of used ports |\n|---|---|---|---|"
    );
    for rate in RATES {
        let begin = Instant::now();
        topology.router.enter(|| count_failures(server, rate, SECONDS - COUNTED_SECONDS));
        let failed = topology.router.enter(|| count_failures(server, rate, COUNTED_SECONDS));
        let reached = f64::from(rate * SECONDS) / begin.elapsed().as_secs_f64();
        let (_, metrics) = director.request("GET", "/metrics")?;
        let metric = metrics.lines().find(|line| line.starts_with("lvsd_realserver_source_ports_used_ratio"));
        let used = metric.and_then(|line| line.rsplit(' ').next()).unwrap_or("-");
        println!("| {rate} | {reached:.0} | {failed} of {} | {used:.4} |", rate * COUNTED_SECONDS);
    }
    Ok(())
}

fn count_failures(server: SocketAddr, rate: u32, seconds: u32) -> u32 {
    let begin = Instant::now();
    let mut failed = 0;
    for number in 0..rate * seconds {
        let due = Duration::from_secs(number.into()) / rate;
        thread::sleep(due.saturating_sub(begin.elapsed()));
        failed += u32::from(visit(server).is_err());
    }
    failed
}

fn visit(server: SocketAddr) -> io::Result<()> {
    let mut socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddr::from((*TrafficGenerator::next_client().ip(), 0)).into())?;
    socket.connect_timeout(&server.into(), CONNECT_TIMEOUT)?;
    socket.set_read_timeout(Some(Duration::from_secs(1)))?;
    socket.read_to_end(&mut Vec::new()).map(drop)
}
