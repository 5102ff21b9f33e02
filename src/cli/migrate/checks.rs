//! Finds out whether lvsd can take over on this director, before anything changes.

use std::path::Path;

use anyhow::bail;
use lvsd::config::{Config, Vip};
use lvsd::kernel::address::Addresses;
use lvsd::kernel::{KernelState, lease_filter, missing_interface};
use lvsd::support::format::error_text;

use super::monitors::{self, Failure};
use super::switch::LVSD;
use super::virtual_mac;
use crate::cli::output::print_remark;
use crate::cli::systemd::{is_running, property};

/// Fails if clients would lose a VIP, and prints what else they would notice. `file` has the text of `config`.
pub(super) fn check(config: &Config, file: &Path, unit: &str) -> anyhow::Result<()> {
    if is_running(LVSD) {
        bail!("lvsd runs already; stop it first with `systemctl stop lvsd`");
    }
    if property(unit, "LoadState") == "not-found" {
        bail!("there is no unit {unit}; name the systemd unit of the other program");
    }
    // With a missing interface, lvsd would start successfully but could not add the VIP.
    let kernel = Addresses::open()?.read()?;
    if let Some(why) = config.vips.iter().find_map(|vip| missing_interface(vip, &kernel.links)) {
        bail!(why);
    }
    if config.cluster.is_none() {
        return Ok(());
    }
    config.vips.iter().try_for_each(|vip| virtual_mac::check(&kernel, vip))?;
    if let Err(error) = lease_filter::check_support() {
        print_remark(format_args!(
            "This kernel cannot enforce leases, so the VIPs of this machine will be missing for a few seconds: {}",
            error_text(&error)
        ));
    }

    for Failure { vip, monitor, required, detail } in monitors::failures(config, file)? {
        let is_owner = config.vips.iter().any(|other| other.name.as_str() == vip && has_vip(&kernel, other));
        let what = format!("the monitor {monitor} fails here when lvsd runs it ({detail})");
        match (is_owner, required) {
            (true, true) => bail!(
                "{what}, so this machine would lose the VIP {vip}. Nothing was changed. Correct the monitor; a program that works in a \
                 shell probably needs sandbox = false"
            ),
            (true, false) => print_remark(format_args!(
                "warning: {what}, so the VIP {vip} will move if the monitor passes elsewhere"
            )),
            (false, true) => print_remark(format_args!(
                "warning: {what}; this machine cannot take the VIP {vip} over until it passes"
            )),
            (false, false) => {}
        }
    }
    Ok(())
}

/// Whether the other program has an address of a VIP on this machine. A realserver can have that address on `lo`.
pub(super) fn has_vip(kernel: &KernelState, vip: &Vip) -> bool {
    kernel.addresses.iter().any(|address| {
        let is_loopback = kernel.links.get(&address.interface).is_some_and(|link| link.loopback);
        !is_loopback && vip.addresses.iter().any(|net| net.addr() == address.net.addr())
    })
}
