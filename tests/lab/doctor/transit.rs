//! The doctor finds where this director loses a client's packets.

use harness::director::Director;
use harness::firewall;
use harness::realserver::Forward;
use harness::responder::Responder;
use harness::shared_host::SharedHost;
use harness::shared_host::Way::{self, Dr, Nat, SourceNat};
use harness::three_directors::{accept_all, drop_packets};
use harness::topology::{Topology, VIP, VIP6};
use harness::wait::until;
use nix::sys::signal::Signal;

use super::{Healthy, Shell};

/// A director with one service.
struct Case {
    way: Way,
    shell: Shell,
    director: Director,
    host: SharedHost,
}

impl Case {
    fn new(vip: &'static str, way: Way) -> Self {
        let host = SharedHost::new(vip, &[way]);
        let node = &host.topology.director;
        Self { way, director: Director::start(node, &host.file(&[way])), shell: Shell::new(node), host }
    }

    #[track_caller]
    fn run(&self, command: &str) {
        let (status, output) = self.shell.run(command);
        assert_eq!(status, Some(0), "{command}: {output}");
    }

    /// The first finding has this code, and names this place. Returns its command.
    #[track_caller]
    fn names(&self, code: &str, place: &str) -> String {
        let diagnosis = self.shell.diagnosis();
        let finding = diagnosis.findings.first().filter(|it| it.code == code && it.what.contains(place));
        finding.unwrap_or_else(|| panic!("no {code} with {place:?} in {diagnosis:#?}")).command.clone()
    }

    /// Clients are served only after the command of this finding.
    #[track_caller]
    fn cures(&self, code: &str, place: &str) {
        assert!(!self.host.serves(self.way));
        self.run(&self.names(code, place));
        until("clients are served", || self.host.serves(self.way));
        assert_eq!(self.shell.diagnosis().findings, []);
    }
}

#[test]
fn a_closed_port() {
    for vip in [VIP, VIP6] {
        let case = Case::new(vip, SourceNat);
        firewall::stateful(&case.shell.node, "tcp dport 22");
        case.cures("packets_dropped", "at input, by table inet firewall, chain input, policy drop");
    }
}

#[test]
fn a_forward_chain_that_drops() {
    let case = Case::new(VIP, SourceNat);
    firewall::iptables(&case.shell.node, "nft");
    case.run(
        "iptables -P FORWARD DROP; ip route replace 192.168.4.0/24 via 192.168.71.1; ip route delete default",
    );
    case.cures("nat_answers_dropped", "at forward, by table ip filter, chain FORWARD, policy drop");
    case.run("iptables -F; iptables -A FORWARD -i wg0 -j ACCEPT");
    firewall::docker(&case.shell.node);
    case.cures("docker_drops_forwarding", "chain FORWARD");
    case.run("iptables-legacy -P FORWARD DROP");
    case.cures("nat_answers_dropped", "at forward, by iptables-legacy");
    case.run("sysctl -w net.ipv4.conf.eth1.forwarding=0");
    case.cures("nat_answers_dropped", "in routing");
    case.run("! ip route | grep 198.18");
}

#[test]
fn a_redirection_and_a_missing_mark() {
    let case = Case::new(VIP, Dr);
    case.run("nft 'table ip other { chain pre { type nat hook prerouting priority dstnat; tcp dport 8001 dnat to 192.168.73.9; }; }'");
    case.cures("packets_diverted", "table ip other, chain pre, rule `tcp dport 8001 dnat to 192.168.73.9`");

    let monitor = format!("{{ type = 'tcp', via = 'vip', address = '{VIP}', port = 8001 }}");
    let file =
        case.host.file(&[Dr]).replace("vip = 'web'\nport = 8001", "fwmark = 7").replace("'none'", &monitor);
    case.director.write(&file);
    case.run("lvsd reload");
    until("the realserver serves", || case.shell.run("ipvsadm -Sn | grep -e '-a -f 7 '").0 == Some(0));
    case.cures("packets_diverted", "the mark 7");
}

#[test]
fn dropped_fins_get_a_remedy_that_suits_the_firewall() {
    for (open, remedy) in
        [("tcp dport 8001", "notrack = true"), ("tcp dport 8001 ct state new", "nft 'insert")]
    {
        let case = Case::new(VIP, Dr);
        case.run("printf '[host] # mine\\r\\nsend_redirects = false' >> $HOME/lvsd.toml && lvsd reload");
        firewall::stateful(&case.shell.node, open);
        let command = case.names("fins_dropped", "rule `ct state invalid drop`");
        assert!(command.contains(remedy), "{command}");
        case.run("! ipvsadm -Lnc | grep ESTABLISHED");
        case.run(&command);
        assert!(case.host.serves(Dr));
        until("IPVS has seen the FIN", || {
            case.shell.run("ipvsadm -Lnc").1.contains("FIN_WAIT    192.168.4.100")
        });
    }
}

#[test]
fn interfaces_in_a_vrf() {
    let case = Case::new(VIP, Nat);
    case.run(
        "ip link add blue up type vrf table 10 && for it in eth0 eth1; do ip link set $it master blue; done",
    );
    assert!(!case.host.serves(Nat));
    until("the VIP is restored", || case.shell.node.has_address("eth0", VIP6));
    case.names("interface_in_vrf", "VRF blue");
}

#[test]
fn limits_of_the_probe_and_exposed_ports_are_no_findings() {
    let case = Case::new(VIP, SourceNat);
    let _sshd = Responder::start(&case.shell.node, ["0.0.0.0:22"]);
    firewall::stateful(&case.shell.node, "ip saddr 192.168.4.0/24 tcp dport 8000-8009");
    assert!(case.host.serves(SourceNat));
    let (status, text) = case.shell.run("lvsd doctor");
    let parts = ["selects clients by address", "22/tcp", "forwarding opens 192.168.73.0/24"];
    assert!(status == Some(0) && parts.iter().all(|part| text.contains(part)), "{text}");

    case.director.write(&format!("{}protocol = 'udp'", case.host.file(&[SourceNat]).replace("8004", "80")));
    case.run("lvsd reload");
    case.run(&case.names("packets_dropped", "at input"));
    case.host.topology.client.datagrams_to("192.168.71.205:80").request().unwrap();
    assert!(case.shell.diagnosis().skipped.concat().contains("lvsd traces UDP only up to IPVS"));
}

#[test]
fn the_probe_leaves_no_connection_and_reaches_no_stranger() {
    for forward in [Forward::Dr, Forward::Nat] {
        let Healthy { shell, realservers, topology, director: _director } = &Healthy::new(forward);
        drop_packets(&topology.router, "prerouting", "ip daddr 198.18.0.0/15 counter");
        drop_packets(&topology.director, "input", "iif eth0 tcp dport 80 tcp flags fin,rst");
        shell.finds(&["fins_dropped"]);
        assert!(topology.router.run(["nft", "list", "ruleset"]).contains("packets 0 "));
        assert!(realservers.iter().all(|it| it.node.run(["ss", "-Htn"]).is_empty()));
        assert!(!shell.run("ipvsadm -Lnc").1.contains("ESTABLISHED"));
        accept_all(&topology.director);
        assert_eq!(topology.director.run(["nft", "list", "ruleset"]), "");
    }
}

#[test]
fn the_rules_of_the_probe_expire_after_a_crash() {
    let mut case = Case::new(VIP, Nat);
    // The probe waits for an answer.
    case.host.realserver(Nat).node.run(["ip", "route", "delete", "default"]);
    let _doctor = case.shell.node.spawn("doctor", case.shell.command("lvsd doctor"));
    until("the probe runs", || case.shell.run("nft list tables").1.contains("lvsd_doctor"));
    case.director.stop(Signal::SIGKILL);
    let table = case.shell.run("nft list table inet lvsd_doctor").1;
    assert!(table.contains("host expires 1m"), "{table}");
    let loaded = case.shell.run("nft list ruleset | unshare --net nft -f - && echo loaded").1;
    assert_eq!(loaded.trim(), "loaded", "a firewall that was saved with this table");
    assert!(
        table
            .lines()
            .filter(|it| it.contains("addr") || it.contains("ackseq"))
            .all(|it| it.contains("@alive")),
        "{table}"
    );
}

#[test]
fn rules_that_real_clients_pass_are_no_findings() {
    let case = Case::new(VIP, SourceNat);
    drop_packets(&case.shell.node, "input", "tcp flags == syn tcp option maxseg missing");
    assert_eq!(case.shell.diagnosis().findings, []);
    firewall::stateful(&case.shell.node, "ip saddr 192.168.4.0/24");
    case.names("packets_dropped", "the command admits all");
    assert!(case.host.serves(SourceNat));
    assert_eq!(case.shell.diagnosis().findings, []);
}

#[test]
fn notrack_is_not_recommended_for_rules_that_cannot_be_read() {
    let case = Case::new(VIP, Dr);
    case.run(
        "iptables-legacy -P INPUT DROP; iptables-legacy -A INPUT -m state --state NEW,ESTABLISHED -j ACCEPT",
    );
    case.run(&case.names("fins_dropped", "iptables-legacy"));
    assert!(case.host.serves(Dr));
}

#[test]
fn the_probe_of_a_service_with_several_methods_reaches_no_stranger() {
    let topology = Topology::new();
    let realservers = [Forward::Nat, Forward::Dr, Forward::Ipip].map(|it| topology.realserver(it));
    let _director = Director::start(&topology.director, &Healthy::file_for(&realservers, "scheduler = 'rr'"));
    drop_packets(&topology.router, "prerouting", "ip daddr 198.18.0.0/15 counter");
    assert_eq!(Shell::new(&topology.director).diagnosis().traced, ["web"]);
    assert!(topology.router.run(["nft", "list", "ruleset"]).contains("packets 0 "));
    // A drain would wait for the probes that got a realserver of another method.
    let connections = topology.director.run(["ipvsadm", "-Lnc"]);
    assert!(
        !connections.lines().any(|it| it.contains("SYN_RECV") && it.contains("198.18.0.2")),
        "{connections}"
    );
}
