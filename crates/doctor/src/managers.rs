//! Other programs that manage the network of this machine.
//!
//! firewalld and Docker are asked only about services that `transit` cannot trace, as on a standby director.

mod networkd;

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use config::text::shell_word;
use healthcheck::interface_index;
use status::{Code, Finding, ForwardingMethod, Service, Status};
use support::events::{Event, Subkind};
use support::object::Object;

use super::processes;

type Test = fn(&Status, &[Event]) -> Vec<Finding>;

/// The test for each program that can interfere with lvsd, by process name (`comm`), which the kernel truncates to 15 bytes.
const MANAGERS: [(&str, Test); 7] = [
    ("keepalived", |_, _| vec![balancer("keepalived")]),
    ("ldirectord", |_, _| vec![balancer("ldirectord")]),
    ("kube-proxy", |_, _| kube_proxy().into_iter().collect()),
    ("systemd-network", |status, _| networkd::findings(status)),
    ("NetworkManager", |status, events| {
        interfaces(status).into_iter().filter_map(|interface| network_manager(interface, events)).collect()
    }),
    ("firewalld", |status, _| firewalld(status)),
    ("dockerd", |status, _| docker(status).into_iter().collect()),
];

/// Finds programs in this network namespace that interfere with lvsd, by querying them and reading their files.
#[must_use]
pub fn findings(status: &Status, events: &[Event]) -> Vec<Finding> {
    let mut nodes = status.cluster.iter().flat_map(|cluster| &cluster.nodes);
    if nodes.any(|node| node.name == status.node && node.is_witness()) {
        return Vec::new();
    }
    let processes = process_names();
    let running = MANAGERS.iter().filter(|(name, _)| processes.contains(*name));
    running.flat_map(|(_, test)| test(status, events)).collect()
}

/// The names of the processes in this network namespace.
fn process_names() -> BTreeSet<String> {
    processes::all().filter_map(|process| processes::name(&process)).collect()
}

fn interfaces(status: &Status) -> BTreeSet<&str> {
    status.vips.iter().map(|vip| vip.interface.as_str()).collect()
}

/// Runs a program for at most 10 s, and returns its standard output if it succeeds.
fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("timeout").args(["10", program]).args(arguments).stdin(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Reads a setting from a text: the rest of the last line that starts with `key`.
fn value<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.lines().rev().find_map(|line| line.trim().strip_prefix(key)).map(str::trim)
}

fn balancer(name: &str) -> Finding {
    let what = "the program runs beside lvsd, and may manage the same services and addresses";
    Code::OtherBalancer.finding(format!("program {name}"), what, format!("systemctl disable --now {name}"))
}

fn kube_proxy() -> Option<Finding> {
    // kube-proxy creates `kube-ipvs0` only in IPVS mode.
    interface_index("kube-ipvs0").ok()?;
    let what = "in its mode ipvs, kube-proxy deletes the IPVS services of other programs; change the mode, or \
                add the VIPs to excludeCIDRs";
    Some(Code::OtherBalancer.finding(
        "program kube-proxy",
        what,
        "kubectl -n kube-system edit configmap kube-proxy",
    ))
}

/// `NetworkManager` usually leaves foreign addresses alone, so it is reported only if lvsd had to restore an address on the interface.
fn network_manager(interface: &str, events: &[Event]) -> Option<Finding> {
    let index = interface_index(interface).ok()?;
    let device = fs::read_to_string(format!("/run/NetworkManager/devices/{index}")).ok()?;
    if value(&device, "managed=") != Some("true") {
        return None;
    }

    let is_here = |event: &Event| matches!(&event.object, Object::Address(_, on) if on == interface);
    let removal =
        events.iter().rfind(|event| event.subkind == Some(Subkind::AddressRestored) && is_here(event))?;
    let what = format!(
        "NetworkManager manages the interface, and lvsd had to restore {} at {}; note that the command \
         also ends DHCP on the interface",
        removal.object, removal.at
    );
    let command = format!("nmcli device set {} managed no", shell_word(interface));
    Some(Code::NetworkManagerRemovesVips.finding(Object::Interface(interface.to_string()), what, command))
}

/// Finds service ports that firewalld blocks. Reports nothing if rich rules or source-based zones might open the ports.
fn firewalld(status: &Status) -> Vec<Finding> {
    let Some(active_zones) = firewall_cmd(&["--get-active-zones"]) else { return Vec::new() };
    if value(&active_zones, "sources:").is_some() {
        return Vec::new();
    }

    let mut findings = Vec::new();
    for interface in interfaces(status) {
        let zone = firewall_cmd(&[&format!("--get-zone-of-interface={interface}")])
            .or_else(|| firewall_cmd(&["--get-default-zone"]));
        let zone_option = format!("--zone={}", shell_word(zone.unwrap_or_default().trim()));
        let Some(open_ports) = open_ports(&zone_option) else { continue };

        for service in services_on(status, interface) {
            let ports: BTreeSet<_> =
                service.endpoints().map(|endpoint| endpoint.port()).filter(|port| *port != 0).collect();
            for port in ports {
                for protocol in service.protocol.transports() {
                    let protocol = protocol.to_string();
                    if open_ports.iter().any(|specification| includes(specification, port, &protocol)) {
                        continue;
                    }
                    let object = Object::Service(service.name.clone());
                    let what = format!("firewalld does not open port {port} on {interface}");
                    let command = firewalld_command(&zone_option, port, &protocol);
                    findings.push(Code::FirewalldBlocksPort.finding(object, what, command));
                }
            }
        }
    }
    findings
}

fn firewall_cmd(arguments: &[&str]) -> Option<String> {
    output("firewall-cmd", arguments)
}

/// The port specifications of a firewalld zone and of its services. `None` if the zone cannot be read, or may open further ports.
fn open_ports(zone_option: &str) -> Option<Vec<String>> {
    let zone = firewall_cmd(&[zone_option, "--list-all"])?;
    if value(&zone, "target:") == Some("ACCEPT") || value(&zone, "rule ").is_some() {
        return None;
    }

    let services = value(&zone, "services:").unwrap_or_default().split_whitespace();
    let mut listings: Vec<_> =
        services.filter_map(|name| firewall_cmd(&[&format!("--info-service={name}")])).collect();
    listings.push(zone);
    let port_lists = listings.iter().filter_map(|listing| value(listing, "ports:"));
    Some(port_lists.flat_map(str::split_whitespace).map(str::to_owned).collect())
}

/// The services whose VIP is on this interface.
fn services_on<'a>(status: &'a Status, interface: &str) -> impl Iterator<Item = &'a Service> {
    let vips: BTreeSet<_> =
        status.vips.iter().filter(|vip| vip.interface == interface).map(|vip| &vip.name).collect();
    status.services.iter().filter(move |service| service.vip.as_ref().is_some_and(|vip| vips.contains(vip)))
}

/// Whether a firewalld port specification, such as `80/tcp` or `5060-5080/udp`, covers the port.
fn includes(specification: &str, port: u16, protocol: &str) -> bool {
    let range = specification.strip_suffix(protocol).and_then(|rest| rest.strip_suffix('/'));
    range.is_some_and(|range| is_in_range(range, port))
}

/// Whether a port or a range of ports, such as `80` or `5060-5080`, covers the port.
pub(super) fn is_in_range(range: &str, port: u16) -> bool {
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    first.parse().is_ok_and(|first: u16| first <= port) && last.parse().is_ok_and(|last: u16| port <= last)
}

/// The command that opens a port in firewalld, now and permanently. `zone` is the option `--zone=NAME`.
pub(super) fn firewalld_command(zone: &str, port: u16, protocol: &str) -> String {
    let add = format!("{zone} --add-port={port}/{protocol}");
    format!("firewall-cmd {add} && firewall-cmd --permanent {add}")
}

/// Reports that Docker's policy for the chain FORWARD drops the answers of NAT realservers.
fn docker(status: &Status) -> Option<Finding> {
    let mut addresses = BTreeSet::new();
    for realserver in status.services.iter().flat_map(|service| &service.realservers) {
        if realserver.forward == ForwardingMethod::Nat
            && let SocketAddr::V4(address) = realserver.address
        {
            addresses.insert(address.ip().to_string());
        }
    }
    if addresses.is_empty() {
        return None;
    }

    let rules = output("iptables", &["-S"])?;
    // Look for an ACCEPT rule other than Docker's own rules, which name its bridges.
    let is_exception = |rule: &str| {
        (rule.starts_with("-A FORWARD ") || rule.starts_with("-A DOCKER-USER "))
            && rule.ends_with("-j ACCEPT")
            && !rule.contains(" docker")
            && !rule.contains(" br-")
    };
    if value(&rules, "-P FORWARD") != Some("DROP") || rules.lines().any(is_exception) {
        return None;
    }

    let what = "Docker has set the policy of the FORWARD chain to DROP";
    let command = format!("iptables -I DOCKER-USER -s {} -j ACCEPT", Vec::from_iter(addresses).join(","));
    Some(Code::DockerDropsForwarding.finding("program dockerd", what, command))
}
