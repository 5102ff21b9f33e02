//! Takes over VIPs whose addresses another program, such as keepalived, has added to this machine, or lvsd without a cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use failover::{BootTime, VipId};

use crate::config::Config;
use crate::kernel::InterfaceAddress;
use crate::kernel::address::Addresses;
use crate::kernel::lease_filter::{Lease, LeaseFilter};
use crate::reconcile::state::{self, Found, Store};

const DISK_TIMEOUT: Duration = Duration::from_secs(10);

/// Gives this node a lease on each VIP of which it has all addresses, as if an earlier process had it. So the addresses stay until the
/// cluster has placed the VIP, or the lease expires at `until`.
pub(in crate::cluster) fn adopt_vips(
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
            tracing::info!("{address}: taken over from {origin}");
            // On failure, the takeover thread retries enforcing the lease and reports the error.
            if let Some(link) = links.get(&address.interface)
                && let Err(error) = filter.insert(link, address.net.addr(), lease)
            {
                tracing::warn!("{address}: its lease is not enforced yet: {error}");
            }
        }
    }
    Ok(())
}

/// Records that the addresses which lvsd has added without a cluster now belong to the cluster. Otherwise `reconcile` would remove them.
pub(crate) fn pass_addresses(store: &Store, config: &Config) -> anyhow::Result<()> {
    let Found::State(mut state) = state::peek(store.directory())? else { return Ok(()) };
    for vip in &config.vips {
        for &net in &vip.addresses {
            let address = InterfaceAddress { interface: vip.interface.clone(), net };
            state.addresses.retain(|other| !other.is_same_address(&address));
            state.cluster_addresses.insert(address);
        }
    }
    store.save(&state);
    Ok(store.flush(DISK_TIMEOUT)?)
}
