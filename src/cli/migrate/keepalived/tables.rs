//! The nftables tables of keepalived's `no_accept`, `vrrp_strict` and `use_vmac`, which outlive a killed keepalived.
//!
//! On the former master, such a table would go on dropping the packets for a VIP that all other directors accept.

use std::process::Command;

const NAME: &str = "keepalived";

/// An operator's table can have the same name, but none of these.
///
/// Source: `keepalived/vrrp/vrrp_nftables.c`.
const SETS: [&str; 3] = ["set vips {", "set vmac_set {", "map vmac_map {"];

/// Deletes the tables, unless a keepalived of another unit may use them. keepalived creates them again when it starts.
pub(in crate::cli::migrate) fn remove_tables() {
    for family in ["ip", "ip6"] {
        let Some(listing) = nft("list", family) else { continue };
        if !SETS.iter().any(|set| listing.contains(set)) {
            continue;
        }
        if !super::is_running() && nft("delete", family).is_some() {
            println!("deleted keepalived's nftables table \"{family} {NAME}\"");
        } else {
            eprintln!(
                "warning: keepalived's rules can still drop packets for the VIPs; when no keepalived runs, use `nft delete table {family} {NAME}`"
            );
        }
    }
}

/// `None` also without the table, and on a machine without nftables.
fn nft(verb: &str, family: &str) -> Option<String> {
    let output = Command::new("nft").args([verb, "table", family, NAME]).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}
