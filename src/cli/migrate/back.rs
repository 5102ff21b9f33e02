//! `lvsd migrate --back`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use failover::BootTime;
use ipnet::IpNet;
use lvsd::api::UnmanageQuery;
use lvsd::config::{Config, Interface, Purpose};
use lvsd::kernel::address::Addresses;
use lvsd::kernel::{InterfaceAddress, interface_names, lease_filter};
use lvsd::reconcile::state::Store;
use lvsd::rollout::last_loaded_copy;
use lvsd::status::Status;

use super::switch::{LVSD, stop_lvsd};
use super::virtual_mac;
use crate::cli::output::{Format, print_progress, print_remark};
use crate::cli::systemd::{is_ready, is_running, systemctl};
use crate::cli::{client, file_error, operator};

const UNPROTECTED: &str = "clients may have to wait until the other program has its addresses";

/// The lifetime of the temporary VIP copies on `lo`. It covers stopping lvsd and starting the other program, for which systemd waits 90 s
/// each by default.
const HANDOVER_SECONDS: u32 = 180;

/// How long a started program may take to add its addresses. keepalived needs almost four seconds by default, and more on a busy
/// machine.
const TAKEOVER_SECONDS: u32 = 20;

/// Stops lvsd so that the kernel keeps its services and addresses, and starts the previous load-balancer daemon.
pub(super) fn restore(socket: &Path, file: &Path, unit: &str) -> anyhow::Result<()> {
    let mut addresses = Vec::new();
    if let Some(status) = daemon_status(socket)? {
        for vip in status.vips.into_iter().filter(|vip| vip.mine) {
            addresses.extend(vip.addresses);
            // Unmanage the VIP, or another director would take it over when lvsd stops.
            if let Some(cluster) = &status.cluster {
                // The other program adds the addresses again, so they need no lease that outlasts the daemon.
                let query = UnmanageQuery { vip: vip.name, force: cluster.enforcement_error.is_some() };
                let exit_code = operator::unmanage(socket, &query, Format { json: false })?;
                if exit_code != ExitCode::SUCCESS {
                    bail!("lvsd still runs");
                }
            }
        }
    } else {
        match remaining_vips(file) {
            Ok(vips) => addresses.extend(vips),
            Err(error) => print_remark(format_args!("{UNPROTECTED}: {error:#}")),
        }
    }

    let mut kernel = Addresses::open()?;
    let copies = local_copies(&addresses, &kernel.list()?);
    add_for(&mut kernel, &copies, HANDOVER_SECONDS);
    stop_lvsd()?;
    systemctl(&["enable", "--now", unit])?;
    // Adding the copies again resets their lifetime: they now only have to last until the started program has added its addresses.
    add_for(&mut kernel, &copies, TAKEOVER_SECONDS);
    virtual_mac::return_addresses(&addresses)?;
    print_progress(format_args!("{unit} has replaced lvsd"));
    Ok(())
}

/// `None` if lvsd's unit is stopped, or has no daemon that answers because systemd keeps restarting the unit.
fn daemon_status(socket: &Path) -> anyhow::Result<Option<Status>> {
    if !is_running(LVSD) {
        return Ok(None);
    }
    client::converse(socket, async |daemon| match daemon.get("/v1/status", &()).await {
        Err(error) if client::is_interrupted(&error) && !is_ready(LVSD) => Ok(None),
        answer => answer.map(Some),
    })
}

/// The addresses that this machine serves without a daemon: the VIPs of a single director, or the VIPs with endless leases.
fn remaining_vips(file: &Path) -> anyhow::Result<Vec<IpNet>> {
    // A wrong edit of the file can be the reason why lvsd does not run.
    let source = last_loaded_copy(&Store::default_directory()).unwrap_or_else(|| file.to_owned());
    let text = fs::read(&source).with_context(|| format!("cannot read {}", source.display()))?;
    let config = Config::parse_for(&Purpose::Description, file, &text)
        .map_err(|report| file_error(&source, &report))?;
    let config = interface_names::resolve(config, &[]);

    let kernel = Addresses::open()?.read()?;
    let leases = lease_filter::last_leases().unwrap_or_default();
    let remains = |net: &IpNet| {
        let may_answer = config.cluster.is_none() || leases.get(&net.addr()) == Some(&BootTime::MAX);
        may_answer && kernel.owns(&config, net.addr())
    };
    Ok(config.vips.iter().flat_map(|vip| &vip.addresses).copied().filter(remains).collect())
}

/// Returns the addresses to add to the loopback interface until the other program has its own.
///
/// keepalived removes its addresses when it starts, and adds them again later. Meanwhile, the kernel would forward the packets of
/// clients instead of accepting them.
fn local_copies(addresses: &[IpNet], present: &BTreeSet<InterfaceAddress>) -> Vec<InterfaceAddress> {
    let interface = Interface::new("lo").expect("a valid name");
    let mut copies = Vec::new();
    for address in addresses {
        let net = address.addr().into();
        copies.push(InterfaceAddress { interface: interface.clone(), net });
    }
    // Leave addresses alone that the administrator has already added to `lo`.
    copies.retain(|copy| !copy.is_in(present));
    copies
}

fn add_for(kernel: &mut Addresses, copies: &[InterfaceAddress], seconds: u32) {
    for copy in copies {
        if let Err(error) = kernel.add_for(&copy.interface, copy.net, seconds) {
            print_remark(format_args!("{UNPROTECTED}: {error}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_copies_omit_what_the_administrator_added() {
        let vips = ["192.0.2.10/24", "2001:db8::10/64", "192.0.2.11/24"].map(|text| text.parse().unwrap());
        let present = ["192.0.2.10/24 on eth0", "192.0.2.11/32 on lo"].map(|text| text.parse().unwrap());
        let copies = local_copies(&vips, &present.into());
        let copies: Vec<_> = copies.iter().map(ToString::to_string).collect();
        assert_eq!(copies, ["192.0.2.10/32 on lo", "2001:db8::10/128 on lo"]);
    }
}
