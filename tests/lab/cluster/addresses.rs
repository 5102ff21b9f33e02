//! The addresses of a VIP move together, and the owner repairs them.

use std::fs;
use std::net::UdpSocket;
use std::process::Command;
use std::time::Duration;

use harness::network::{Node, Process};
use harness::three_directors::{self, CLUSTER, NAMES, ThreeDirectors, VIP, config};
use harness::wait::until;
use jiff::civil::DateTime;

/// A removed address is restored within this time.
const RESTORED_WITHIN: Duration = Duration::from_millis(100);

/// Two IPv4 addresses, of which one has a /32 prefix, and one IPv6 address.
const VIPS: &str = r#"
[[vip]]
name = "web"
addresses = ["192.168.71.205/24", "192.168.79.9/32", "fd00:71::205/64"]
interface = "eth0"
prefer = { litsha21 = 200 }
"#;

const ADDRESSES: [&str; 3] = [VIP, "192.168.79.9", "fd00:71::205"];

fn file() -> String {
    config(CLUSTER, VIPS).replace("vip = \"web\"\nport", "address = \"192.168.71.205\"\nport")
}

fn has_all(cluster: &ThreeDirectors, index: usize) -> bool {
    ADDRESSES.iter().all(|address| cluster.has_address(index, address))
}

fn has_none(cluster: &ThreeDirectors, index: usize) -> bool {
    !ADDRESSES.iter().any(|address| cluster.has_address(index, address))
}

/// Returns the MAC address that the station has for the IPv6 address.
fn known_mac(cluster: &ThreeDirectors) -> Option<String> {
    word_after(
        "lladdr",
        &cluster.station.run(["ip", "-6", "neighbour", "show", "fd00:71::205", "dev", "eth0"]),
    )
}

fn mac(cluster: &ThreeDirectors, index: usize) -> Option<String> {
    word_after("link/ether", &cluster.nodes[index].run(["ip", "-o", "link", "show", "dev", "eth0"]))
}

fn word_after(name: &str, text: &str) -> Option<String> {
    text.split_whitespace().skip_while(|word| *word != name).nth(1).map(str::to_owned)
}

/// Records changes of the VIP's address with `ip monitor`.
struct Monitor {
    node: Node,
    _ip: Process,
}

impl Monitor {
    fn start(node: &Node) -> Self {
        let mut command = Command::new("ip");
        command.args(["-ts", "-o", "monitor", "address"]);
        let monitor = Self { node: node.clone(), _ip: node.spawn("monitor", command) };
        // The first recorded change shows that `ip` listens.
        until("ip listens", || {
            node.run(["ip", "address", "replace", "127.0.0.2/8", "dev", "lo"]);
            !monitor.text().is_empty()
        });
        monitor
    }

    fn text(&self) -> String {
        fs::read_to_string(self.node.log("monitor")).unwrap_or_default()
    }

    /// Returns how long the address was missing, each time.
    fn absences(&self) -> Vec<Duration> {
        let text = self.text();
        let whole = text.rfind('\n').map_or("", |end| &text[..end]);
        let mut gone: Option<DateTime> = None;
        let mut absences = Vec::new();
        for line in whole.lines().filter(|line| line.contains(&format!(" {VIP}/"))) {
            let at = line.trim_start_matches('[').split(']').next().and_then(|at| at.parse().ok());
            let at: DateTime = at.unwrap_or_else(|| panic!("{line}"));
            if line.contains("Deleted") {
                gone = Some(at);
            } else if let Some(gone) = gone.take() {
                absences.push(at.duration_since(gone).unsigned_abs());
            }
        }
        absences
    }
}

#[test]
fn all_addresses_of_a_vip_move_together() {
    let mut cluster = ThreeDirectors::new();
    // The service is only for IPv4, unlike the VIP.
    cluster.start_with(&file());
    until("the first director has all addresses", || {
        has_all(&cluster, 0) && has_none(&cluster, 1) && has_none(&cluster, 2)
    });
    // The station resolves the address once and then sends nothing more.
    cluster.station.add_address("eth0", "fd00:71::99/64");
    until("the station has the first director's MAC address", || {
        cluster.station.enter(|| UdpSocket::bind("[::]:0")?.send_to(b"?", "[fd00:71::205]:9")).is_ok()
            && known_mac(&cluster) == mac(&cluster, 0)
    });
    cluster.run(0, ["node", "standby"]);
    until("another director has all addresses", || {
        has_none(&cluster, 0) && (has_all(&cluster, 1) || has_all(&cluster, 2))
    });
    let owner = if has_all(&cluster, 1) { 1 } else { 2 };
    until("the station has the new owner's MAC address", || known_mac(&cluster) == mac(&cluster, owner));
    assert!(cluster.has_address(0, "192.168.71.21"), "the host's own address must stay");
    cluster.run(0, ["node", "online"]);
    until("the first director has all addresses again", || {
        has_all(&cluster, 0) && has_none(&cluster, 1) && has_none(&cluster, 2)
    });
}

#[test]
fn removed_addresses_are_restored_and_added_ones_removed() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    let net = format!("{VIP}/24");
    let absences: Vec<Duration> = {
        let monitor = Monitor::start(&cluster.nodes[0]);
        let times = 1..=5;
        let taken = times.map(|times| {
            cluster.nodes[0].run(["ip", "address", "del", &net, "dev", "eth0"]);
            until("the address is restored", || monitor.absences().len() == times);
        });
        taken.for_each(drop);
        monitor.absences()
    };
    println!("a removed address was restored after {absences:?}");
    // An emulated guest can stall now and then, so only the best time counts.
    assert!(absences.iter().min().is_some_and(|least| *least < RESTORED_WITHIN), "{absences:?}");
    cluster.nodes[1].run(["ip", "address", "add", &net, "dev", "eth0"]);
    until("the address is removed", || !cluster.has_vip(1));
    let reported = |index: usize, what: &str| {
        let events = cluster.directors[index].events();
        events.iter().any(|event| event.kind == "drift_repaired" && event.what.contains(what))
    };
    until("both repairs are reported", || {
        reported(0, "removed the address, so lvsd restored it") && reported(1, "does not own its VIP")
    });
}

#[test]
fn a_reload_adds_an_address_once_it_is_free() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    cluster.station.add_address("eth0", "192.168.71.206/24");
    let reload = |vips: &str| {
        for director in &cluster.directors {
            let output = director.reload(&config(CLUSTER, vips));
            assert!(output.status.success(), "{output:?}");
        }
    };
    reload(&three_directors::VIPS.replace("205/24\"", "205/24\", \"192.168.71.206/24\""));
    until("the conflict with the station is reported", || {
        cluster.has_event(0, "vip_conflict", "lvsd adds it as soon as it is free")
    });
    assert_eq!((cluster.owners(), cluster.has_address(0, "192.168.71.206")), (vec![0], false));
    cluster.station.run(["ip", "address", "del", "192.168.71.206/24", "dev", "eth0"]);
    until("the address is added", || cluster.has_address(0, "192.168.71.206"));
    reload(three_directors::VIPS);
    until("the address is removed", || !cluster.has_address(0, "192.168.71.206"));
    assert_eq!(cluster.owners(), [0]);
    assert!(!cluster.has_event(0, "drift_repaired", ""), "there was no foreign change");
}

#[test]
fn an_address_has_one_owner_while_files_give_it_to_different_vips() {
    const MOVING: &str = "fd00:71::205";
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    // The document follows the file of the DC, once a majority has that file.
    let dc = cluster.until_dc(&[0, 1, 2]);
    let owner = (dc + 1) % 3;
    let third = (dc + 2) % 3;
    let vip = |name: &str, addresses: &str, director: usize| {
        let banned = [1, 2].map(|offset| format!("{} = 'never'", NAMES[(director + offset) % 3])).join(", ");
        format!(
            "[[vip]]\nname = '{name}'\naddresses = [{addresses}]\ninterface = 'eth0'\nprefer = {{ {banned} }}\n"
        )
    };
    let reload = |directors: &[usize], vips: &str| {
        let file = config(CLUSTER, vips).replace("vip = \"web\"", &format!("address = '{VIP}'"));
        for index in directors {
            let output = cluster.directors[*index].reload(&file);
            assert!(output.status.success(), "{output:?}");
        }
    };
    let is_only_on = |director| (0..3).all(|index| cluster.has_address(index, MOVING) == (index == director));

    reload(&[0, 1, 2], &vip("web", &format!("'{VIP}/24', '{MOVING}/64'"), owner));
    until("the owner of web has the address", || is_only_on(owner));

    let split = vip("web", &format!("'{VIP}/24'"), owner) + &vip("mail", &format!("'{MOVING}/64'"), dc);
    reload(&[dc, third], &split);
    until("the director with the old file yields the address", || is_only_on(dc));
    assert_eq!(cluster.owners(), [owner]);
    until("its status names the address", || cluster.status(owner).vips[0].reason.contains(MOVING));

    // The further address shows when the owner has loaded this file.
    let united = vip("web", &format!("'{VIP}/24', '{MOVING}/64', 'fd00:71::206/64'"), owner);
    reload(&[owner], &split);
    reload(&[owner], &united);
    until("the further address is added", || cluster.has_address(owner, "fd00:71::206"));
    assert!(is_only_on(dc), "the only director with the new file must wait");
    reload(&[dc], &united);
    until("the address is back", || is_only_on(owner));
}

#[test]
fn an_address_on_the_loopback_interface_is_kept() {
    let mut cluster = ThreeDirectors::new();
    // A director can accept packets for the VIP like a realserver with direct routing.
    cluster.nodes[1].set_sysctl("ipv4/conf/all/arp_ignore", "1");
    cluster.nodes[1].add_address("lo", &format!("{VIP}/32"));
    cluster.start();
    cluster.until_settled();
    assert!(cluster.nodes[1].run(["ip", "address", "show", "dev", "lo"]).contains(VIP));
}

#[test]
fn the_owner_reports_a_host_that_has_the_address_without_announcing_it() {
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&file());
    cluster.until_settled();
    let nets = ["192.168.71.205/32", "fd00:71::205/128"];
    for net in nets {
        cluster.station.add_address("eth0", net);
    }
    until("the status shows both conflicts", || cluster.status(0).vips[0].conflicts.len() == 2);
    assert!(cluster.has_event(
        0,
        "vip_conflict",
        "uses this address too, so lvsd announced it again; remove the address from that host"
    ));
    for net in nets {
        cluster.station.run(["ip", "address", "delete", net, "dev", "eth0"]);
    }
    until("the conflicts are over", || cluster.status(0).vips[0].conflicts.is_empty());
    assert_eq!(cluster.owners(), [0]);
}
