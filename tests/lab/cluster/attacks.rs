//! Attacks without a key: floods, replayed heartbeats, and a host that takes the VIP's address.

use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};
use std::thread;
use std::time::{Duration, Instant};

use failover::ClusterId;
use failover::packet::PacketSocket;
use harness::flood::{Flood, Path};
use harness::is_long_run;
use harness::three_directors::{BOTH_WAYS, ThreeDirectors, VIP};
use harness::wait::until;
use nix::sys::socket::{AddressFamily, LinkAddr, SockFlag, SockProtocol, SockType, recvfrom, socket};

/// The least datagrams per second of a flood. On a single processor, fewer are sent if the director reads them without pauses, since the
/// sender has a lower priority.
const MIN_RATE: u64 = 50_000;
/// The counters of rejected datagrams.
const KINDS: [&str; 8] =
    ["short", "magic", "bad_mac", "future_version", "cluster", "oversized", "replayed", "not_for_me"];

/// The first director on the service network and on the heartbeat network.
const SERVICE: &str = "192.168.71.21:694";
const HEARTBEATS: &str = "192.168.68.201:694";
const UNKNOWN_SENDER: [Path; 1] = [Path { from: "192.168.71.99:694", to: SERVICE }];
const PEERS: [Path; 4] = [
    Path { from: "192.168.71.22:694", to: SERVICE },
    Path { from: "192.168.71.23:694", to: SERVICE },
    Path { from: "192.168.68.202:694", to: HEARTBEATS },
    Path { from: "192.168.68.203:694", to: HEARTBEATS },
];

/// Several times the `deadtime` of one second, after which an owner without heartbeats loses its VIP.
fn flood_duration() -> Duration {
    Duration::from_secs(if is_long_run() { 8 } else { 4 })
}

/// Returns datagrams that a director must reject: forged, malformed and replayed ones.
fn attack_datagrams(cluster: &ThreeDirectors) -> Vec<Vec<u8>> {
    let datagram = |version, cluster: ClusterId| {
        // From litsha23 to litsha21 on the second link, with a body of 80 bytes and an invalid MAC.
        let start = [version, 1, 1, 2, 0, 1, 0, 80];
        [b"lvsd".as_slice(), &start, &cluster.bits().to_be_bytes(), &[7; 24 + 80 + 32]].concat()
    };
    let [forged, future, other] = [(1, "web"), (9, "web"), (1, "another")]
        .map(|(version, cluster)| datagram(version, ClusterId::of(cluster)));
    let made = [b"lvsd".to_vec(), vec![0; 60], forged, future, other, vec![0x55; 1450]];
    let recorded = capture_heartbeats(cluster, 8).into_iter().map(|frame| frame[HEADERS..].to_vec());
    made.into_iter().chain(recorded).collect()
}

/// The first director during a flood.
#[derive(Debug)]
struct FloodResult {
    /// Datagrams per second.
    rate: u64,
    /// The share of the time for which its cluster thread ran.
    cpu_share: f64,
    /// The datagrams that it rejected, by reason.
    rejected: Vec<(String, u64)>,
    unknown_senders: u64,
    /// Whether it kept the VIP all the time.
    kept: bool,
}

impl FloodResult {
    fn count(&self, kind: &str) -> u64 {
        self.rejected.iter().find(|(name, _)| name == kind).map_or_default(|(_, count)| *count)
    }
}

/// Floods the first of three directors, which owns the VIP. There must never be two owners, and the log must stay
/// short.
fn flood_owner(cluster: &mut ThreeDirectors, paths: &[Path]) -> FloodResult {
    cluster.start();
    cluster.until_settled();
    let datagrams = attack_datagrams(cluster);
    let (watcher, probe) = (cluster.watch_arp(), cluster.probe());
    probe.wait_for_answers(20);
    let cluster_status = || cluster.status(0).cluster.expect("a cluster");
    let lost = || {
        let events = cluster.directors[0].events().into_iter();
        events.filter(|event| ["lease_expired", "vip_released"].contains(&&*event.kind)).count()
    };
    let (before, lost_before) = (cluster_status(), lost());
    let (begin, ran) = (Instant::now(), time_of_cluster_thread(cluster));
    let flood = Flood::start(&cluster.station, paths, &datagrams);
    thread::sleep(flood_duration());
    let ran = time_of_cluster_thread(cluster).saturating_sub(ran);
    let cpu_share = ran.div_duration_f64(begin.elapsed());
    let sent = flood.stop();
    let took = begin.elapsed();
    // The director still reads queued datagrams.
    thread::sleep(Duration::from_secs(1));
    let after = cluster_status();
    let more = |(kind, count): (String, u64)| {
        let before = before.rejected.get(&kind).copied().unwrap_or_default();
        (kind, count - before)
    };
    let result = FloodResult {
        rate: sent / took.as_secs(),
        cpu_share,
        rejected: after.rejected.into_iter().map(more).filter(|(_, count)| *count > 0).collect(),
        unknown_senders: after.unknown_senders - before.unknown_senders,
        kept: cluster.has_vip(0) && lost() == lost_before,
    };
    println!("{paths:?}: {result:?}, longest time without an answer {:?}", probe.stop().longest_gap());
    let sightings = watcher.stop();
    assert!(sightings.two_owners().is_zero(), "{sightings:?}");
    let lines = cluster.directors[0].log().lines().count();
    assert!(lines < 500, "{lines} lines in the log");
    assert!(result.rate >= MIN_RATE, "{} datagrams per second are too few", result.rate);
    result
}

/// Returns the processor time of the first director's cluster thread.
fn time_of_cluster_thread(cluster: &ThreeDirectors) -> Duration {
    let threads = format!("/proc/{}/task", cluster.directors[0].id());
    let threads = fs::read_dir(threads).expect("lvsd runs").map(|thread| thread.expect("a thread").path());
    let is_it = |name: String| name.trim() == "cluster";
    let mut its = threads.filter(|thread| fs::read_to_string(thread.join("comm")).is_ok_and(is_it));
    let account = its.next().expect("a cluster thread").join("schedstat");
    let account = fs::read_to_string(account).expect("scheduler statistics");
    let ran = account.split(' ').next().and_then(|nanoseconds| nanoseconds.parse().ok());
    Duration::from_nanos(ran.expect("nanoseconds"))
}

#[test]
fn the_owner_survives_a_flood_from_an_unknown_address() {
    let mut cluster = ThreeDirectors::new();
    let result = flood_owner(&mut cluster, &UNKNOWN_SENDER);
    assert!(result.kept);
    assert!(result.unknown_senders > result.rate * flood_duration().as_secs() / 2);
    assert!(KINDS.iter().all(|kind| result.count(kind) == 0));
}

#[test]
fn the_owner_survives_a_flood_from_peer_addresses_on_one_link() {
    let mut cluster = ThreeDirectors::new();
    let result = flood_owner(&mut cluster, &PEERS[..2]);
    assert!(result.kept);
    assert!(KINDS.iter().chain(&["overrun"]).all(|kind| result.count(kind) > 0));
    assert!(result.cpu_share < 0.75);
}

#[test]
fn a_flood_on_all_links_never_causes_two_owners() {
    let mut cluster = ThreeDirectors::new();
    let result = flood_owner(&mut cluster, &PEERS);
    assert!(KINDS.iter().chain(&["overrun"]).all(|kind| result.count(kind) > 0));
    assert!(result.cpu_share < 0.75);
}

#[test]
fn heartbeat_sockets_have_a_large_receive_buffer() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    let sockets = cluster.nodes[0].run(["ss", "-uanmO", "sport = :694"]);
    let queues: Vec<&str> = sockets.lines().filter(|line| line.contains("192.168.68.202:694")).collect();
    // The kernel doubles the requested size.
    assert!(queues.len() == 1 && queues[0].contains("rb2097152"), "{sockets}");
}

/// The length of the Ethernet, IPv4 and UDP headers.
const HEADERS: usize = 42;

/// Opens a packet socket on the first director.
fn open_capture(cluster: &ThreeDirectors) -> OwnedFd {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let open = || socket(AddressFamily::Packet, SockType::Raw, flags, SockProtocol::EthAll);
    cluster.nodes[0].enter(open).expect("a packet socket")
}

/// Captures at least `count` heartbeats between the first two directors.
fn capture_heartbeats(cluster: &ThreeDirectors, count: usize) -> Vec<Vec<u8>> {
    let socket = open_capture(cluster);
    let mut frames = Vec::new();
    until("heartbeats are captured", || {
        frames.extend(read_heartbeats(&socket));
        frames.len() >= count
    });
    frames
}

/// Returns the captured heartbeats between the first two directors on the service network. Those to the second director
/// are reflected: their addresses are swapped.
fn read_heartbeats(socket: &OwnedFd) -> Vec<Vec<u8>> {
    const FIRST: [u8; 4] = [192, 168, 71, 21];
    const SECOND: [u8; 4] = [192, 168, 71, 22];
    let mut frame = vec![0; 2048];
    let mut frames = Vec::new();
    while let Ok((length, _)) = recvfrom::<LinkAddr>(socket.as_raw_fd(), &mut frame) {
        let heartbeat =
            length > HEADERS && frame[12..14] == [8, 0] && frame[23] == 17 && frame[36..38] == [2, 182];
        let (from, to) = (frame[26..30].to_vec(), frame[30..34].to_vec());
        let mut record = frame[..length].to_vec();
        // The checksum is not computed yet, and UDP allows zero.
        record[40..42].fill(0);
        if heartbeat && (&from[..], &to[..]) == (&SECOND, &FIRST) {
            frames.push(record);
        } else if heartbeat && (&from[..], &to[..]) == (&FIRST, &SECOND) {
            record[26..34].rotate_left(4);
            record[0..12].rotate_left(6);
            frames.push(record);
        }
    }
    frames
}

#[test]
fn replays_are_rejected_and_a_foreign_address_is_not_taken_over() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    let frames = capture_heartbeats(&cluster, 40);
    let rejected = |kind: &str| {
        let status = cluster.status(0).cluster.expect("a cluster");
        status.rejected.get(kind).copied().unwrap_or_default()
    };
    let before = ["replayed", "not_for_me"].map(rejected);
    let (socket, index) = cluster.station.enter(|| {
        let index = nix::net::if_::if_nametoindex("eth0").expect("an interface");
        (PacketSocket::open().expect("a packet socket"), index)
    });
    for mut frame in frames.iter().cloned().cycle().take(400) {
        // The switch must not learn a new port for the second director's MAC address.
        frame[6..12].copy_from_slice(&[2, 0, 0, 0, 0, 99]);
        socket.send(index, &frame).expect("it is sent");
    }
    until("both kinds of replays are rejected", || {
        let now = ["replayed", "not_for_me"].map(rejected);
        now.iter().zip(before).all(|(now, before)| *now >= before + 40)
    });
    assert!(cluster.has_vip(0));
    assert!(!cluster.has_event(0, "lease_expired", ""), "{:?}", cluster.directors[0].events());

    cluster.station.add_address("eth0", &format!("{VIP}/32"));
    cluster.drop_heartbeats(0, BOTH_WAYS);
    let reported = |index: usize| {
        let parts = ["has not acquired the VIP", "which is not a director"];
        parts.iter().all(|part| cluster.has_event(index, "vip_conflict", part))
    };
    until("both other directors report the conflict", || reported(1) && reported(2));
    assert!(!cluster.has_vip(1) && !cluster.has_vip(2));
    // A status can be older than the latest event.
    until("the status shows no owner", || cluster.status(1).vips[0].owner.is_none());
}
