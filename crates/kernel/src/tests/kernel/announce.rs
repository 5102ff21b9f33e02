use std::cell::Cell;
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use failover::announcement_frames::Announcement;
use failover::packet::PacketSocket;

use super::eventually;
use crate::address::Addresses;
use crate::test_network::neighbour::{Neighbour, OUR_MAC};
use crate::test_network::{enter_new_network, interface};

const OLD_MAC: &str = "02:00:00:00:00:99";

/// Starts tcpdump, which prints so many frames and ends.
fn capture(neighbour: &Neighbour, frames: usize) -> (Child, BufReader<std::process::ChildStderr>) {
    let filter = "arp or icmp6[icmp6type] == icmp6-neighboradvert";
    let command =
        format!("netns exec {} timeout 20 tcpdump -c {frames} -i wire -n -e -vv -t", neighbour.namespace);
    let mut tcpdump = Command::new("ip")
        .args(command.split_whitespace())
        .arg(filter)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stderr = BufReader::new(tcpdump.stderr.take().unwrap());
    let mut line = String::new();
    while !line.contains("listening on wire") {
        line.clear();
        assert_ne!(stderr.read_line(&mut line).unwrap(), 0, "tcpdump does not start");
    }
    (tcpdump, stderr)
}

#[test]
#[ignore = "needs the lab's kernel"]
fn announcements_update_the_neighbour_table() {
    enter_new_network();
    let neighbour = Neighbour::new();
    // For an hour after a change, the kernel ignores all ARP frames except gratuitous ones (RFC 5944).
    neighbour.ip("ntable change name arp_cache dev wire locktime 3600000");
    let mut addresses = Addresses::open().unwrap();
    let link = addresses.links().unwrap()[&interface("eth0")];
    let socket = PacketSocket::open().unwrap();
    let (mut tcpdump, stderr) = capture(&neighbour, 3);

    for net in ["192.168.71.205/24", "2001:db8::205/64"] {
        let net: ipnet::IpNet = net.parse().unwrap();
        let address = net.addr();
        neighbour.ip(&format!("neigh replace {address} lladdr {OLD_MAC} dev wire nud stale"));
        addresses.add(&interface("eth0"), net).unwrap();
        let announcement = Announcement { address, mac: link.mac.unwrap(), router: false };
        for frame in announcement.frames() {
            let known = neighbour.ip(&format!("neigh show {address}"));
            // The neighbour can lose a frame while its interface is new.
            let sent_at = Cell::new(None::<Instant>);
            eventually(&format!("{known} becomes {OUR_MAC}"), || {
                if sent_at.get().is_none_or(|at| at.elapsed() > Duration::from_secs(2)) {
                    socket.send(link.index, &frame).unwrap();
                    sent_at.set(Some(Instant::now()));
                }
                neighbour.ip(&format!("neigh show {address}")).contains(OUR_MAC)
            });
            // Each frame alone must be sufficient.
            neighbour.ip(&format!("neigh replace {address} lladdr {OLD_MAC} dev wire nud stale"));
        }
    }

    let mut seen = String::new();
    tcpdump.stdout.take().unwrap().read_to_string(&mut seen).unwrap();
    tcpdump.wait().unwrap();
    drop(stderr);
    for expected in [
        "02:00:00:00:02:15 > ff:ff:ff:ff:ff:ff, ethertype ARP (0x0806), length 42",
        "Request who-has 192.168.71.205 tell 192.168.71.205",
        "Reply 192.168.71.205 is-at 02:00:00:00:02:15",
        "02:00:00:00:02:15 > 33:33:00:00:00:01, ethertype IPv6 (0x86dd), length 86",
        "hlim 255",
        "[icmp6 sum ok] ICMP6, neighbor advertisement, length 32, tgt is 2001:db8::205, Flags [override]",
        "destination link-address option (2), length 8 (1): 02:00:00:00:02:15",
    ] {
        assert!(seen.contains(expected), "{expected:?} is not in\n{seen}");
    }
}

#[test]
#[ignore = "needs the lab's kernel"]
fn invalid_interfaces_and_short_frames_are_errors() {
    enter_new_network();
    let socket = PacketSocket::open().unwrap();
    for (interface, length) in [(4711, 42), (u32::MAX, 42), (1, 13), (1, 0)] {
        socket.send(interface, &vec![0; length]).unwrap_err();
    }
}
