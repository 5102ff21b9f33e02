//! Other programs that manage the network of this machine.
//!
//! firewalld and Docker are asked only about services that `transit` cannot trace, as on a standby director.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use nix::net::if_::if_nametoindex;

use crate::config::text::{decode, shell_word};
use crate::status::findings::Code;
use crate::status::{Finding, Status};
use crate::support::events::{Event, Subkind};
use crate::support::object::Object;

type Test = fn(&Status, &[Event]) -> Vec<Finding>;

/// The test for each program that can interfere with lvsd, by process name (`comm`), which the kernel truncates to 15 bytes.
const MANAGERS: [(&str, Test); 7] = [
    ("keepalived", |_, _| vec![balancer("keepalived")]),
    ("ldirectord", |_, _| vec![balancer("ldirectord")]),
    ("kube-proxy", |_, _| kube_proxy().into_iter().collect()),
    ("systemd-network", |status, _| interfaces(status).into_iter().filter_map(networkd).collect()),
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
    if nodes.any(|node| node.name == status.node && node.role == "witness") {
        return Vec::new();
    }
    let own = fs::read_link("/proc/thread-self/ns/net").ok();
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path());
    let here = processes.filter(|process| fs::read_link(process.join("ns/net")).ok() == own);
    let names: BTreeSet<String> =
        here.filter_map(|process| fs::read_to_string(process.join("comm")).ok()).collect();
    let running = MANAGERS.iter().filter(|(name, _)| names.contains(&format!("{name}\n")));
    running.flat_map(|(_, test)| test(status, events)).collect()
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
    let what = "it runs beside lvsd, and may manage the same services and addresses";
    Code::OtherBalancer.finding(format!("program {name}"), what, format!("systemctl disable --now {name}"))
}

fn kube_proxy() -> Option<Finding> {
    // kube-proxy creates `kube-ipvs0` only in IPVS mode.
    if_nametoindex("kube-ipvs0").ok()?;
    let what = "in its mode ipvs, it deletes the services of others; change the mode, or add the vips to excludeCIDRs";
    Some(Code::OtherBalancer.finding(
        "program kube-proxy",
        what,
        "kubectl -n kube-system edit configmap kube-proxy",
    ))
}

/// Reports an interface from which systemd-networkd would remove the VIPs. Source: systemd.network(5), `KeepConfiguration=`.
fn networkd(interface: &str) -> Option<Finding> {
    let link =
        fs::read_to_string(format!("/run/systemd/netif/links/{}", if_nametoindex(interface).ok()?)).ok()?;
    let file = Path::new(value(&link, "NETWORK_FILE=")?);
    let [run, etc] = ["/run", "/etc"].map(|root| {
        format!("{root}/systemd/network/{}.d", file.file_name().unwrap_or_default().to_string_lossy())
    });
    let drop_ins =
        [&run, &etc].into_iter().flat_map(fs::read_dir).flatten().flatten().map(|entry| entry.path());
    let mut drop_ins: Vec<_> = drop_ins.filter(|it| it.extension().is_some_and(|it| it == "conf")).collect();
    drop_ins.sort_by(|a, b| a.file_name().cmp(&b.file_name()));
    let files = [file].into_iter().chain(drop_ins.iter().map(AsRef::as_ref));
    let text = files
        .filter_map(|file| fs::read(file).ok())
        .map(|bytes| decode(&bytes).into_owned())
        .collect::<Vec<_>>()
        .join("\n")
        .replace(' ', "");
    if let Some("static" | "yes" | "true" | "on" | "1") = value(&text, "KeepConfiguration=") {
        return None;
    }
    let command = format!(
        "mkdir -p {0} && printf '[Network]\\nKeepConfiguration=static\\n' > {0}/lvsd.conf && networkctl reload",
        shell_word(&etc)
    );
    let what =
        "systemd-networkd manages it without KeepConfiguration, so it removes the vips when it restarts";
    Some(Code::NetworkdRemovesVips.finding(Object::Interface(interface.to_string()), what, command))
}

/// `NetworkManager` usually leaves foreign addresses alone, so it is reported only if lvsd had to restore an address on the interface.
fn network_manager(interface: &str, events: &[Event]) -> Option<Finding> {
    let device =
        fs::read_to_string(format!("/run/NetworkManager/devices/{}", if_nametoindex(interface).ok()?))
            .ok()?;
    value(&device, "managed=").filter(|managed| *managed == "true")?;
    let is_here = |it: &Event| matches!(&it.object, Object::Address(_, on) if on == interface);
    let removal = events.iter().rfind(|it| it.subkind == Some(Subkind::AddressRestored) && is_here(it))?;
    let what = format!(
        "NetworkManager manages it, and lvsd had to restore {} at {}; the command also ends DHCP there",
        removal.object, removal.at
    );
    let command = format!("nmcli device set {} managed no", shell_word(interface));
    Some(Code::NetworkManagerRemovesVips.finding(Object::Interface(interface.to_string()), what, command))
}

/// Finds service ports that firewalld blocks. Reports nothing if rich rules or source-based zones might open the ports.
fn firewalld(status: &Status) -> Vec<Finding> {
    let ask = |arguments: &[&str]| output("firewall-cmd", arguments);
    if ask(&["--get-active-zones"]).is_none_or(|zones| value(&zones, "sources:").is_some()) {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for interface in interfaces(status) {
        let zone =
            ask(&[&format!("--get-zone-of-interface={interface}")]).or_else(|| ask(&["--get-default-zone"]));
        let option = format!("--zone={}", shell_word(zone.unwrap_or_default().trim()));
        let Some(zone) = ask(&[&option, "--list-all"]) else { continue };
        if value(&zone, "target:") == Some("ACCEPT") || value(&zone, "rule ").is_some() {
            continue;
        }
        let named = value(&zone, "services:").unwrap_or_default().split_whitespace();
        let lists: Vec<_> = named
            .filter_map(|name| ask(&[&format!("--info-service={name}")]))
            .chain([zone.clone()])
            .collect();
        let open: Vec<_> =
            lists.iter().filter_map(|list| value(list, "ports:")).flat_map(str::split_whitespace).collect();
        let vips: BTreeSet<_> =
            status.vips.iter().filter(|vip| vip.interface == interface).map(|vip| &vip.name).collect();
        for service in
            status.services.iter().filter(|it| it.vip.as_ref().is_some_and(|vip| vips.contains(vip)))
        {
            let ports: BTreeSet<_> =
                service.endpoints().map(|it| it.port()).filter(|port| *port != 0).collect();
            let all =
                ports.into_iter().flat_map(|port| service.protocols().map(move |protocol| (port, protocol)));
            for (port, protocol) in all
                .filter(|(port, protocol)| !open.iter().any(|it| includes(it, *port, protocol) == Some(true)))
            {
                let what = format!("firewalld does not open port {port} on {interface}");
                let command = firewalld_command(&option, port, protocol);
                findings.push(Code::FirewalldBlocksPort.finding(
                    Object::Service(service.name.clone()),
                    what,
                    command,
                ));
            }
        }
    }
    findings
}

/// Whether a firewalld port specification, such as `80/tcp` or `5060-5080/udp`, covers the port.
fn includes(ports: &str, port: u16, protocol: &str) -> Option<bool> {
    let range = ports.strip_suffix(protocol)?.strip_suffix('/')?;
    Some(is_in_range(range, port))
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

fn docker(status: &Status) -> Option<Finding> {
    let realservers = status.services.iter().flat_map(|it| &it.realservers).filter(|it| it.forward == "nat");
    let addresses =
        realservers.filter_map(|it| it.address.parse::<SocketAddr>().ok()).filter(SocketAddr::is_ipv4);
    let addresses: BTreeSet<String> = addresses.map(|it| it.ip().to_string()).collect();
    let rules = addresses.first().and_then(|_| output("iptables", &["-S"]))?;
    // Look for an ACCEPT rule other than Docker's own rules, which name its bridges.
    let is_exception = |rule: &str| {
        (rule.starts_with("-A FORWARD ") || rule.starts_with("-A DOCKER-USER "))
            && rule.ends_with("-j ACCEPT")
            && !rule.contains(" docker")
            && !rule.contains(" br-")
    };
    (value(&rules, "-P FORWARD") == Some("DROP") && !rules.lines().any(is_exception)).then(|| {
        let command = format!("iptables -I DOCKER-USER -s {} -j ACCEPT", Vec::from_iter(addresses).join(","));
        Code::DockerDropsForwarding.finding(
            "program dockerd",
            "it has set the policy of FORWARD to DROP",
            command,
        )
    })
}
