//! The commands that test, meet and undo each need, shared by the printed script, `--permanent` and `--apply`.
//!
//! The command lines of programs contain no shell metacharacters, so they can also be split at spaces and run without a shell.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use super::needs::{Need, Needs};

/// udev applies the files in `sysctl.d` to a new device. That could overwrite a sysctl that was set too early.
pub(super) const WAIT_FOR_UDEV: &str = "udevadm settle --timeout=5";

pub(super) struct Commands {
    /// Why the change is needed, printed as a comment in scripts.
    pub(super) reason: &'static str,
    /// A shell command that produces output if the realserver setting is already in place.
    pub(super) test: String,
    /// The line that the test command prints if the realserver setting is in place. With `None`, any non-empty line will do.
    pub(super) expected: Option<String>,
    pub(super) change: Change,
    /// The change that undoes the realserver setting if no earlier value was overwritten.
    pub(super) remove: Option<Change>,
    pub(super) replaces: Option<Replaced>,
}

/// A change of the machine. It is displayed as a shell command.
pub(super) enum Change {
    Run(String),
    Write { path: String, value: String },
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Run(command) => f.write_str(command),
            Self::Write { path, value } => write!(f, "echo {value} >{path}"),
        }
    }
}

/// A sysctl or route that the realserver setup overwrites.
pub(super) enum Replaced {
    Sysctl {
        path: String,
    },
    /// `route` is the command for the routes of the address family.
    DefaultRoute {
        route: &'static str,
        metric: u8,
    },
}

impl Replaced {
    /// The command that prints the current value, if any.
    pub(super) fn read(&self) -> String {
        match self {
            Self::Sysctl { path } => format!("cat {path}"),
            Self::DefaultRoute { route, metric } => format!("{route} show default metric {metric}"),
        }
    }

    pub(super) fn write(&self, value: &str) -> Change {
        match self {
            Self::Sysctl { path } => Change::Write { path: path.clone(), value: value.to_owned() },
            // `ip route show` omits the metric when filtering by it.
            Self::DefaultRoute { route, metric } => {
                Change::Run(format!("{route} replace metric {metric} {value}"))
            }
        }
    }
}

impl Commands {
    fn new(reason: &'static str, test: String, change: String, remove: Option<String>) -> Self {
        let change = Change::Run(change);
        let remove = remove.map(Change::Run);
        Self { reason, test, expected: None, change, remove, replaces: None }
    }

    fn sysctl(reason: &'static str, (name, value): (String, u8)) -> Self {
        // Minimal systems lack the program sysctl. The names of lvsd's devices contain no dot.
        let path = format!("/proc/sys/{}", name.replace('.', "/"));
        let sysctl = Replaced::Sysctl { path };
        let value = value.to_string();
        let test = sysctl.read();
        let change = sysctl.write(&value);
        Self { reason, test, expected: Some(value), change, remove: None, replaces: Some(sysctl) }
    }
}

impl Need {
    /// The name and value of the sysctl, if this realserver setting is one.
    pub(super) fn sysctl(&self) -> Option<(String, u8)> {
        let (device, key, value) = match self {
            Self::ArpIgnore => ("all", "arp_ignore", 1),
            Self::ArpAnnounce => ("all", "arp_announce", 2),
            Self::LooseFilter { device } => (device.as_str(), "rp_filter", 2),
            _ => return None,
        };
        Some((format!("net.ipv4.conf.{device}.{key}"), value))
    }

    pub(super) fn commands(&self) -> Commands {
        let sysctl = |reason| Commands::sysctl(reason, self.sysctl().expect("the need is a sysctl"));
        match self {
            // The module is never unloaded: that would delete the tunnels of all network namespaces.
            Self::Module(name) => Commands::new(
                "Load the drivers of the tunnel.",
                format!("ls -d /sys/module/{name}"),
                format!("modprobe {name}"),
                None,
            ),
            Self::Device { name, kind, options } => Commands::new(
                "This device unpacks the packets from the director.",
                format!("ip link show dev {name}"),
                format!("ip link add {name} type {kind} {}", options.as_deref().unwrap_or("local any")),
                Some(format!("ip link delete {name}")),
            ),
            Self::ArpIgnore | Self::ArpAnnounce => {
                sysctl("Only the director may use the VIP in ARP. This must come before the VIP.")
            }
            Self::LooseFilter { .. } => sysctl(
                "Accept packets from the tunnel, although the route to the client uses another interface.",
            ),
            Self::Up { device } => Commands::new(
                "The device receives only while it is up.",
                format!("ip link show dev {device} up"),
                format!("ip link set {device} up"),
                Some(format!("ip link set {device} down")),
            ),
            Self::GuePort { port, is_ipv6 } => {
                let family = if *is_ipv6 { " -6" } else { "" };
                let listener = format!("port {port} gue{family}");
                let commands = Commands::new(
                    "Receive GUE on this UDP port, with or without checksums.",
                    "ip fou show".to_owned(),
                    format!("ip fou add {listener}"),
                    Some(format!("ip fou del port {port}{family}")),
                );
                Commands { expected: Some(listener), ..commands }
            }
            Self::Vip { device, address } => {
                // The kernel avoids a deprecated address as the source of its own connections.
                let flags = if address.is_ipv6() { " nodad preferred_lft 0" } else { "" };
                let host = IpNet::from(*address);
                Commands::new(
                    "Accept packets for the VIP.",
                    format!("ip address show dev {device} to {address}"),
                    format!("ip address add {host} dev {device}{flags}"),
                    Some(format!("ip address delete {host} dev {device}")),
                )
            }
            Self::Gateway(gateway) => default_route(*gateway),
        }
    }

    /// An idempotent shell line that applies this realserver setting.
    pub(super) fn shell(&self) -> String {
        match self.commands() {
            // In a container, a sysctl can be read-only and already have the value.
            Commands { test, expected: Some(value), change, replaces: Some(_), .. } => {
                format!("[ \"$({test})\" = {value} ] || {change}")
            }
            Commands { test, expected: Some(line), change, .. } => {
                format!("{test} | grep -qx '{line}' || {change}")
            }
            Commands { test, change, .. } => format!("{test} 2>/dev/null | grep -q . || {change}"),
        }
    }
}

/// The commands for a default route. It has the lowest metric, so routes from DHCP and router advertisements can usually stay.
fn default_route(gateway: IpAddr) -> Commands {
    // IPv6 treats metric 0 as 1024, so its lowest metric is 1.
    let (route, metric) = if gateway.is_ipv4() { ("ip -4 route", 0) } else { ("ip -6 route", 1) };
    let ours = format!("default via {gateway} metric {metric}");
    let commands = Commands::new(
        "Replies must pass the director. This can end connections from other networks, also that of ssh.",
        format!("{route} show {ours}"),
        format!("{route} replace {ours}"),
        Some(format!("{route} delete {ours}")),
    );
    Commands { replaces: Some(Replaced::DefaultRoute { route, metric }), ..commands }
}

pub(super) fn script(service: &str, needs: &Needs) -> String {
    let mut lines = vec![format!(
        "#!/bin/sh\n\
         # Prepares a realserver of service {service} until it reboots; see --permanent. Run this there as root.\n\
         set -e\n\
         PATH=$PATH:/usr/sbin:/sbin"
    )];
    let mut last_reason = "";
    for need in needs {
        let reason = need.commands().reason;
        if reason != last_reason {
            lines.push(format!("\n# {reason}"));
            last_reason = reason;
        }
        if matches!(need, Need::LooseFilter { .. }) {
            lines.push(format!("{WAIT_FOR_UDEV} 2>/dev/null || true"));
        }
        lines.push(need.shell());
    }
    lines.join("\n") + "\n"
}
