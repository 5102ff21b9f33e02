//! The nftables tables of keepalived's `no_accept`, `vrrp_strict` and `use_vmac`, which outlive a killed keepalived.
//!
//! On the former master, such a table would go on dropping the packets for a VIP that all other directors accept.

use kernel::nat::nft;

use crate::cli::output::{print_progress, print_remark};

const NAME: &str = "keepalived";

/// An operator's table can have the same name, but none of these.
///
/// Source: `keepalived/vrrp/vrrp_nftables.c`.
const SETS: [&str; 3] = ["set vips {", "set vmac_set {", "map vmac_map {"];

/// Deletes the tables, unless a keepalived of another unit may use them. keepalived creates them again when it starts.
pub(in crate::cli::migrate) fn remove_tables() {
    for family in ["ip", "ip6"] {
        if let Err(error) = remove_table(family) {
            print_remark(format_args!(
                "warning: keepalived's rules can still drop packets for the VIPs ({error:#}); when no keepalived runs, use `nft delete table {family} {NAME}`"
            ));
        }
    }
}

fn remove_table(family: &str) -> anyhow::Result<()> {
    let listing = match nft::list_table(family, NAME) {
        Err(error) if error.is_unavailable() => return Ok(()),
        result => result?,
    };
    if !SETS.iter().any(|set| listing.contains(set)) {
        return Ok(());
    }
    anyhow::ensure!(!super::is_running(), "another keepalived runs");
    nft::delete_table(family, NAME)?;
    print_progress(format_args!("deleted keepalived's nftables table \"{family} {NAME}\""));
    Ok(())
}
