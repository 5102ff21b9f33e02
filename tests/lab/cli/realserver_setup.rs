//! `lvsd realserver setup`: a machine without any preparation serves clients afterwards, and is as before after `--undo`.

use std::{
    fs,
    net::{TcpStream, UdpSocket},
    process::{Command, Output},
    time::Duration,
};

use harness::director::LVSD;
use harness::network::Node;
use harness::realserver::{Forward, endpoint};
use harness::responder::Responder;
use harness::topology::{Topology, VIP, VIP6, config};
use harness::wait::until;
use ipvs::Family;

/// A realserver that answers with its name on TCP port 80, but is not prepared for its forwarding method.
pub(crate) struct BareRealserver {
    pub(crate) node: Node,
    pub(crate) address: String,
    /// The keys `forward` and `tunnel` of its entry.
    forwarding: String,
    /// The director's address in its network, which the configuration does not have.
    gateway: Option<&'static str>,
    _responder: Responder,
}

impl BareRealserver {
    /// Adds one whose own address is of this family. With NAT, its default route leads to no host.
    pub(crate) fn new(topology: &Topology, forward: Forward, family: Family) -> Self {
        let (node, address, address6) = topology.realserver_node(forward);
        let (address, director, nobody) = match family {
            Family::V4 => (address, "192.168.73.1", "192.168.73.254"),
            Family::V6 => (address6, "fd00:73::1", "fd00:73::254"),
        };
        let gateway = matches!(forward, Forward::Nat).then_some(director);
        if gateway.is_some() {
            node.run(["ip", "route", "replace", "default", "via", nobody, "proto", "static", "mtu", "1400"]);
        }
        node.set_sysctl("ipv4/conf/all/rp_filter", "1");
        // This socket accepts both families.
        let responder = Responder::start(&node, ["[::]:80"]);
        Self { node, address, forwarding: forward.toml(), gateway, _responder: responder }
    }

    /// Returns the entry in a service's `realservers`.
    pub(crate) fn toml(&self) -> String {
        format!("{{ name = '{}', address = '{}', {} }}", self.node.name(), self.address, self.forwarding)
    }

    /// Runs `setup --apply` for a service of this configuration file.
    #[track_caller]
    pub(crate) fn apply(&self, config: &str, service: &str) -> String {
        stdout(&self.setup(config, &[service, "--apply"]))
    }

    #[track_caller]
    pub(crate) fn undo(&self, service: &str) -> String {
        stdout(&self.setup("", &[service, "--undo"]))
    }

    fn setup(&self, config: &str, arguments: &[&str]) -> Output {
        let gateway = self.gateway.iter().flat_map(|gateway| ["--gateway", gateway]);
        setup(&self.node, config, &arguments.iter().copied().chain(gateway).collect::<Vec<_>>())
    }

    /// Returns all that `setup` could change.
    fn state(&self) -> String {
        // Link-local addresses become usable while the test runs.
        const SCRIPT: &str =
            "ip -brief link; ip -brief address; ip fou show; ip route show table all | grep -v fe80:
            cd /proc/sys/net/ipv4/conf; grep . */arp_* */rp_filter";
        self.node.run(["sh", "-c", SCRIPT])
    }
}

fn setup(node: &Node, config: &str, arguments: &[&str]) -> Output {
    let file = node.directory().join("setup.toml");
    fs::write(&file, config).unwrap();
    let mut command = Command::new(LVSD);
    command.args(["realserver", "setup", "-c"]).arg(file).args(arguments);
    command.env("STATE_DIRECTORY", node.directory());
    node.enter(|| command.output()).unwrap()
}

#[track_caller]
fn stdout(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[track_caller]
fn assert_refused(output: &Output, cause: &str) {
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && message.contains(cause), "{message}");
}

fn service(name: &str, vip: &str, port: u16, realserver: &str) -> String {
    format!(
        "[[service]]\nname = '{name}'\naddress = '{vip}'\nport = {port}\nscheduler = 'rr'\nmonitor = 'none'\n\
         drain_timeout = '0s'\nrealservers = [{realserver}]\n"
    )
}

/// Tests an IPv4 and an IPv6 realserver, each with all VIPs that the method can forward to it.
fn serves_only_after_setup(forward: Forward, checksum: Option<&str>) {
    let topology = Topology::new();
    let director =
        topology.start_director(&service("idle", VIP, 1, "{ address = '192.168.71.9', forward = 'dr' }"));
    for (family, own_vip) in [(Family::V4, VIP), (Family::V6, VIP6)] {
        let mut realserver = BareRealserver::new(&topology, forward, family);
        if let Some(checksum) = checksum {
            realserver.forwarding = forward.toml().replace(" }", &format!(", checksum = '{checksum}' }}"));
        }
        let is_tunnel = !matches!(forward, Forward::Nat | Forward::Dr);
        let vips =
            || [("four", VIP), ("six", VIP6)].into_iter().filter(|(_, vip)| is_tunnel || *vip == own_vip);
        let services = vips().map(|(name, vip)| service(name, vip, 80, &realserver.toml()));
        let file = config(&services.collect::<String>());
        stdout(&director.reload(&file));

        let before = realserver.state();
        let assert_serves = |vip| {
            assert_eq!(topology.client.requests(&endpoint(vip, 80), 1), [realserver.node.name()]);
        };
        for (name, vip) in vips() {
            let server = endpoint(vip, 80).parse().unwrap();
            let connection =
                topology.client.enter(|| TcpStream::connect_timeout(&server, Duration::from_millis(300)));
            assert!(connection.is_err(), "{vip} answers without setup");
            realserver.apply(&file, name);
            let other = config(&service(name, VIP, 80, "{ address = '192.168.71.9', forward = 'dr' }"));
            assert!(!realserver.setup(&other, &[name, "192.168.71.9", "--undo"]).status.success());
            assert_serves(vip);
            realserver.undo(name);
            assert_eq!(realserver.state(), before, "after --undo for {vip}");
        }
        for (name, vip) in vips() {
            let script = stdout(&realserver.setup(&file, &[name]));
            realserver.node.run(["sh", "-c", &script.repeat(2)]);
            assert_serves(vip);
        }
    }
}

#[test]
fn direct_routing() {
    serves_only_after_setup(Forward::Dr, None);
}

#[test]
fn nat() {
    serves_only_after_setup(Forward::Nat, None);
}

#[test]
fn ipip() {
    serves_only_after_setup(Forward::Ipip, None);
}

#[test]
fn gre() {
    serves_only_after_setup(Forward::Gre, None);
}

#[test]
fn gre_with_checksums() {
    serves_only_after_setup(Forward::Gre, Some("full"));
}

#[test]
fn gue_with_checksums() {
    serves_only_after_setup(Forward::Gue, Some("remote"));
}

#[test]
fn undo_leaves_what_was_there_and_what_other_services_need() {
    let topology = Topology::new();
    let realserver = BareRealserver::new(&topology, Forward::Ipip, Family::V4);
    let node = &realserver.node;
    let file = config(
        &[("a", 80), ("b", 81)].map(|(name, port)| service(name, VIP, port, &realserver.toml())).concat(),
    );
    node.run(["ip", "link", "add", "tunl0", "type", "ipip"]);
    node.set_sysctl("ipv4/conf/all/arp_ignore", "1");
    let before = realserver.state();

    realserver.apply(&file, "a");
    let applied = realserver.state();
    assert_eq!(realserver.apply(&file, "b").lines().count(), 1, "nothing is left to change");
    node.run(["ip", "address", "flush", "dev", "tunl0", "to", VIP]);
    realserver.apply(&file, "a");
    realserver.undo("a");
    assert_eq!(realserver.state(), applied);
    realserver.undo("b");
    assert_eq!(realserver.state(), before);

    // After a reboot, whatever is there comes from the machine's own configuration.
    realserver.apply(&file, "a");
    let record = node.directory().join("realserver.json");
    fs::write(&record, fs::read_to_string(&record).unwrap().replace("\"boot\": \"", "\"boot\": \"0"))
        .unwrap();
    realserver.undo("a");
    assert_eq!(realserver.state(), applied);
}

#[test]
fn a_failed_step_is_rolled_back() {
    let topology = Topology::new();
    let realserver = BareRealserver::new(&topology, Forward::Gue, Family::V4);
    let file = config(&service("web", VIP, 80, &realserver.toml()));
    let _occupied = realserver.node.enter(|| UdpSocket::bind("0.0.0.0:6080")).unwrap();
    let before = realserver.state();

    assert_refused(&realserver.setup(&file, &["web", "--apply"]), "in use; the changes are rolled back");
    assert_eq!(realserver.state(), before);
}

#[test]
fn a_gateway_changes_only_if_no_other_service_needs_it() {
    let topology = Topology::new();
    let realserver = BareRealserver::new(&topology, Forward::Nat, Family::V4);
    let node = &realserver.node;
    let file = config(
        &[("a", 80), ("b", 81)].map(|(name, port)| service(name, VIP, port, &realserver.toml())).concat(),
    );
    node.run("ip route replace default nexthop via 192.168.73.8 nexthop via 192.168.73.9".split(' '));
    let before = realserver.state();

    realserver.apply(&file, "a");
    let applied = realserver.state();
    assert_refused(
        &setup(node, &file, &["b", "--apply", "--gateway", "192.168.73.2"]),
        "would break service a",
    );
    assert_refused(&setup(node, &file, &["a", "--apply", "--gateway", "10.9.9.9"]), "rolled back");
    assert_eq!(realserver.state(), applied);
    stdout(&setup(node, &file, &["a", "--apply", "--gateway", "192.168.73.2"]));
    realserver.undo("a");
    assert_eq!(realserver.state(), before);
}

#[test]
fn undo_restores_a_route_with_a_next_hop_object() {
    let topology = Topology::new();
    let realserver = BareRealserver::new(&topology, Forward::Nat, Family::V4);
    let file = config(&service("web", VIP, 80, &realserver.toml()));
    let ip = |arguments: &str| realserver.node.run(format!("ip {arguments}").split(' '));
    ip("nexthop add id 1 via 10.9.9.9 dev eth0 onlink");
    ip("nexthop add id 2 via fd00:73::9 dev eth0");
    ip("nexthop add id 3 group 1/2");
    for id in 1..=3 {
        ip(&format!("route replace default nhid {id} proto static src {} mtu 1400", realserver.address));
        let before = realserver.state();
        realserver.apply(&file, "web");
        realserver.undo("web");
        assert_eq!(realserver.state(), before);
    }
}

#[test]
fn the_script_leaves_a_route_that_has_the_gateway() {
    let topology = Topology::new();
    let realserver = BareRealserver::new(&topology, Forward::Nat, Family::V4);
    let file = config(&service("web", VIP, 80, &realserver.toml()));
    realserver.node.run("ip route replace default via 192.168.73.1 mtu 1400".split(' '));
    let before = realserver.state();

    realserver.node.run(["sh", "-c", &stdout(&realserver.setup(&file, &["web"]))]);
    assert_eq!(realserver.state(), before);
}

#[test]
fn the_script_adds_no_vip_if_sysctls_are_read_only() {
    const READ_ONLY: &str = "mount -o bind,ro /proc/sys /proc/sys";
    let topology = Topology::new();
    let realserver = BareRealserver::new(&topology, Forward::Dr, Family::V4);
    let file = config(&service("web", VIP, 80, &realserver.toml()));
    let script = format!("{READ_ONLY}\n{}", stdout(&realserver.setup(&file, &["web"])));

    let status = realserver
        .node
        .enter(|| Command::new("unshare").args(["--mount", "sh", "-c", &script]).status())
        .unwrap();
    assert!(!status.success() && !realserver.node.has_address("lo", VIP));
}

#[test]
fn networkd_keeps_the_addresses_of_another_file_for_the_device() {
    const OTHER: &str = "192.0.2.99";
    let topology = Topology::new();
    // It sorts after lvsd's file, before it, or is for another device.
    for (path, device) in [
        ("etc/systemd/network/lo", "lo"),
        ("run/systemd/network/10-netplan-lo", "lo"),
        ("etc/systemd/network/10-low", "low"),
    ] {
        let realserver = BareRealserver::new(&topology, Forward::Dr, Family::V4);
        let file = config(&service("web", VIP, 80, &realserver.toml()));
        let script = stdout(&realserver.setup(&file, &["web", "--permanent", "networkd"])).repeat(2);
        // With a read-only /sys, networkd does not wait for udev.
        let boot = format!(
            "set -e
            for directory in /run /etc/systemd /etc/sysctl.d; do mount -t tmpfs none $directory; done
            mount -t sysfs -o ro none /sys
            mkdir -p /etc/systemd/network /run/systemd/network
            printf '[Match]\\nName={device}\\n[Network]\\nAddress={OTHER}/32\\n' >/{path}.network
            {script}
            exec /lib/systemd/systemd-networkd"
        );
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", &boot]);
        let _networkd = realserver.node.spawn("networkd", command);
        let has = |address| realserver.node.has_address("lo", address);
        until(&format!("lo has its addresses with /{path}"), || has(VIP) && has(OTHER) == (device == "lo"));
    }
}

#[test]
fn a_director_is_refused() {
    let topology = Topology::new();
    let services = service("web", VIP, 80, "{ address = '192.168.71.21', forward = 'dr' }");
    let _director = topology.start_director(&services);

    assert_refused(&setup(&topology.director, &config(&services), &["web", "--apply"]), "is a director");
    assert!(!topology.director.has_address("lo", VIP));
}
