//! Takes over VIPs whose addresses another program, such as keepalived, has added to this machine, or lvsd without a cluster.

use std::collections::BTreeSet;

use failover::{BootTime, VipId};
use kernel::InterfaceAddress;
use kernel::address::Addresses;
use kernel::lease_filter::{Lease, LeaseFilter};

/// Gives this node a lease on each VIP of which it has all addresses, as if an earlier process had it. So the addresses stay until the
/// cluster has placed the VIP, or the lease expires at `until`.
pub(crate) fn adopt_vips(
    filter: &mut LeaseFilter,
    vips: &[(VipId, Vec<InterfaceAddress>)],
    until: BootTime,
    origin: &str,
) -> anyhow::Result<()> {
    let mut interfaces = Addresses::open()?;
    let present: BTreeSet<_> = interfaces.list()?;
    let links = interfaces.links()?;
    let leased_addresses = filter.addresses()?;
    let used_leases: Vec<Lease> = leased_addresses.values().copied().collect();
    let leases = filter.leases();
    let mut free_leases = leases.iter().filter(|lease| !used_leases.contains(lease));

    for (_, addresses) in vips {
        let is_foreign = |address: &InterfaceAddress| {
            address.is_in(&present) && !leased_addresses.contains_key(&address.net.addr())
        };
        if addresses.is_empty() || !addresses.iter().all(is_foreign) {
            continue;
        }
        let Some(lease) = free_leases.next() else { break };
        lease.set_end(until);
        for address in addresses {
            tracing::info!("lvsd has taken {address} over from {origin}");
            // On failure, the takeover thread retries enforcing the lease and reports the error.
            if let Some(link) = links.get(&address.interface)
                && let Err(error) = filter.insert(link, address.net.addr(), lease)
            {
                tracing::warn!("the lease of {address} is not enforced yet: {error}");
            }
        }
    }
    Ok(())
}
