//! `--permanent`: the files that meet the needs at each boot, as a script that writes them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use clap::ValueEnum;
use ipnet::IpNet;

use super::needs::{LOOPBACK, Need, Needs, device_name};

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Manager {
    Networkd,
    Ifupdown,
    Networkmanager,
}

/// The files that make a realserver's setup survive a reboot: their lines, by path.
#[derive(Default)]
struct Files {
    by_path: BTreeMap<String, Vec<String>>,
}

impl Files {
    /// Appends lines to a generated file. A new file starts with the header `head`.
    fn add(&mut self, path: String, head: &str, lines: impl IntoIterator<Item = String>) {
        let file = self.by_path.entry(path).or_insert_with(|| head.lines().map(str::to_owned).collect());
        file.extend(lines);
    }
}

const INTERFACES: &str = "\
# /etc/network/interfaces must have the line: source /etc/network/interfaces.d/*
auto lo
iface lo inet loopback";

const UNIT: &str = "\
# The network manager has no settings for some tunnels, such as GUE over IPv6 and GRE with checksums.
[Unit]
Description=Tunnel of a realserver
Before=network.target

[Install]
WantedBy=multi-user.target

[Service]
Type=oneshot
RemainAfterExit=yes";

pub(super) fn script(service: &str, needs: &Needs, manager: Manager) -> String {
    // ifupdown can be set to skip files with a dot in their name. No two services may get the same name.
    let name = format!("lvsd-{}", service.replace('_', "__").replace('.', "_-"));
    // Without the suffix, a service named "witness" would collide with the packaged lvsd-witness.service.
    let unit = format!("/etc/systemd/system/{name}-tunnel.service");

    let mut files = Files::default();
    let mut networkd_vips = BTreeMap::<_, Vec<_>>::new();
    let mut gateway_edits = Vec::new();
    for need in needs {
        if let Some((key, value)) = need.sysctl() {
            files.add(format!("/etc/sysctl.d/90-{name}.conf"), "", [format!("{key} = {value}")]);
        }
        if manager == Manager::Networkmanager
            && let Need::Device { name: device, .. } = need
        {
            // When NetworkManager starts, it deletes the addresses of tunnels that it cannot describe.
            let unmanaged =
                format!("[device-lvsd-{device}]\nmatch-device=interface-name:{device}\nmanaged=0");
            files.add(format!("/etc/NetworkManager/conf.d/lvsd-{device}.conf"), &unmanaged, []);
        }
        match (need, manager) {
            (Need::Module(module), _) => {
                files.add(format!("/etc/modules-load.d/{name}.conf"), "", [module.clone()])
            }
            (Need::Gateway(gateway), _) => gateway_edits.push(gateway_edit(manager, *gateway)),
            // ifupdown also gets the sysctls: without systemd, nothing applies sysctl.d to a new device.
            (_, Manager::Ifupdown) => {
                files.add(
                    format!("/etc/network/interfaces.d/{name}"),
                    INTERFACES,
                    [format!("    up {}", need.shell())],
                );
            }
            // The sysctls are in sysctl.d already, and networkd brings up the devices that it configures.
            (Need::ArpIgnore | Need::ArpAnnounce | Need::LooseFilter { .. }, _)
            | (Need::Up { .. }, Manager::Networkd) => {}
            (Need::Vip { device, address }, Manager::Networkd) => {
                networkd_vips.entry(device).or_default().extend(networkd_address(*address));
            }
            (Need::Vip { device, address }, Manager::Networkmanager) if device == LOOPBACK => {
                dummy_profile(&mut files, *address);
            }
            _ => files.add(unit.clone(), UNIT, [format!("ExecStart=/bin/sh -c \"{}\"", need.shell())]),
        }
    }

    let mut parts = vec![format!(
        "#!/bin/sh\n\
         # Writes the files that prepare a realserver of service {service} from its next boot on. Run this there as root.\n\
         set -e\n\
         umask 022"
    )];
    parts.extend(files.by_path.iter().map(|(path, lines)| write_file(path, lines)));
    parts.extend(networkd_vips.iter().map(|(device, lines)| networkd_drop_in(&name, device, lines)));
    if files.by_path.contains_key(&unit) {
        parts.push(format!("systemctl enable {name}-tunnel.service"));
    }
    parts.push(warn_if_disabled(manager));
    if !gateway_edits.is_empty() {
        parts.push(format!(
            "cat >&2 <<'END'\n\
             The gateway belongs to the existing configuration of the interface towards the director. Change it by hand:\n\
             {}\n\
             END\n\
             exit 1",
            gateway_edits.join("\n")
        ));
    }
    parts.join("\n\n") + "\n"
}

/// Only warns, because the operator may enable the network manager afterwards.
fn warn_if_disabled(manager: Manager) -> String {
    let unit = match manager {
        Manager::Networkd => "systemd-networkd.service",
        Manager::Ifupdown => "networking.service",
        Manager::Networkmanager => "NetworkManager.service",
    };
    format!(
        "if command -v systemctl >/dev/null && ! systemctl -q is-enabled {unit} 2>/dev/null; then\n\
         echo 'warning: {unit} is not enabled, so a reboot loses the setup; enable it, or give --permanent another manager' >&2\n\
         fi"
    )
}

fn write_file(path: &str, lines: &[String]) -> String {
    let (directory, _) = path.rsplit_once('/').unwrap_or_default();
    // NetworkManager ignores profiles that other users can read.
    let mode = if path.ends_with(".nmconnection") { format!("\nchmod 600 {path}") } else { String::new() };
    format!("mkdir -p {directory}\ncat >{path} <<'END'\n{}\nEND{mode}", lines.join("\n"))
}

/// networkd uses one file for each device, so each service adds its addresses in a drop-in.
fn networkd_drop_in(name: &str, device: &str, lines: &[String]) -> String {
    const DIRECTORY: &str = "/etc/systemd/network";
    let network = format!(
        "# Only the first file that matches a device counts. If there is another one, move the drop-ins to it.\n\
         [Match]\nName={device}\n\n\
         [Link]\nRequiredForOnline=no\n\n\
         [Network]\nKeepConfiguration=static\nLinkLocalAddressing=no"
    );
    format!(
        "# networkd uses only the first file that matches a device. A second one would hide it, or be ignored.\n\
         network=$(grep -lsx ' *Name *= *{device} *' {DIRECTORY}/*.network /run/systemd/network/*.network |\n    \
         sed 's,.*/,,' | LC_ALL=C sort | head -n 1)\n\
         if [ -z \"$network\" ]; then\nnetwork=50-lvsd-{device}.network\n{}\nfi\n{}",
        write_file(&format!("{DIRECTORY}/\"$network\""), &[network]),
        write_file(&format!("{DIRECTORY}/\"$network\".d/{name}.conf"), lines)
    )
}

fn networkd_address(address: IpAddr) -> Vec<String> {
    let mut lines = vec!["[Address]".to_owned(), format!("Address={}", IpNet::from(address))];
    if address.is_ipv6() {
        lines.extend(["DuplicateAddressDetection=none", "PreferredLifetime=0"].map(str::to_owned));
    }
    lines
}

/// Adds a `NetworkManager` profile with a dummy device for a VIP, because `lo` can have only one profile, and none before version 1.42.
fn dummy_profile(files: &mut Files, address: IpAddr) {
    let device = device_name(&address.to_string());
    let host = IpNet::from(address);
    let (used, unused) = if address.is_ipv4() { ("ipv4", "ipv6") } else { ("ipv6", "ipv4") };
    let profile = format!(
        "[connection]\nid={device}\ntype=dummy\ninterface-name={device}\n\n\
         [{used}]\nmethod=manual\naddress1={host}\n\n\
         [{unused}]\nmethod=disabled"
    );
    files.add(format!("/etc/NetworkManager/system-connections/{device}.nmconnection"), &profile, []);
}

fn gateway_edit(manager: Manager, gateway: IpAddr) -> String {
    let (family, stanza, automatic) = if gateway.is_ipv4() {
        ("ipv4", "inet", "With DHCP, add UseGateway=no to [DHCPv4].")
    } else {
        ("ipv6", "inet6", "With router advertisements, add UseGateway=no to [IPv6AcceptRA].")
    };
    match manager {
        Manager::Networkd => {
            format!(
                "- In [Network] of its .network file, replace the {family} gateway by Gateway={gateway}\n  {automatic}"
            )
        }
        Manager::Ifupdown => format!(
            "- To its {stanza} stanza in /etc/network/interfaces, add the line: up {}",
            Need::Gateway(gateway).shell()
        ),
        Manager::Networkmanager => {
            format!(
                "- With a static address, run: nmcli connection modify PROFILE {family}.gateway {gateway}"
            )
        }
    }
}
