//! Removes the addresses of VIPs that a previous process left on interfaces, or passes them to a new cluster.
//!
//! The removal reads nothing but the state file, so it also works if, for example, the configuration is invalid.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use failover::BootTime;

use crate::cluster::{ClusterSettings, now};
use crate::config::Config;
use crate::kernel::address::Addresses;
use crate::kernel::{InterfaceAddress, lease_filter, remove_routing_entries};
use crate::reconcile::state::{self, Found, State, Store};
use crate::support::format::error_text;

const DISK_TIMEOUT: Duration = Duration::from_secs(10);

/// The addresses of VIPs that an earlier process left.
#[derive(Debug, Default)]
pub struct StaleVips {
    pub removed: Vec<InterfaceAddress>,
    /// The VIP addresses that stay until their leases end. The addresses of unmanaged VIPs never expire and are not listed.
    pub expiring: Vec<InterfaceAddress>,
}

/// Removes the addresses of VIPs that no lease allows this node to have.
///
/// Addresses with a valid lease stay for a restarted daemon. After the lease has ended, the kernel drops their traffic.
pub fn release_expired_vips(store: &Store) -> anyhow::Result<StaleVips> {
    // Reading the leases fails if the kernel does not enforce them. No address has a valid lease then.
    let leases = lease_filter::last_leases().unwrap_or_default();
    let is_valid =
        |address: &InterfaceAddress| leases.get(&address.net.addr()).is_some_and(|end| now() < *end);
    let Some(state) = last_state(store)?.filter(|state| !state.cluster_addresses.is_empty()) else {
        return Ok(StaleVips::default());
    };
    let mut vips = remove(&state, &state.cluster_addresses, is_valid)?;
    vips.expiring.retain(|address| leases.get(&address.net.addr()) != Some(&BootTime::MAX));
    Ok(vips)
}

/// Whether lvsd has prepared this machine as a realserver, and has left no address at which the machine could answer as a director.
pub fn is_only_realserver(store: &Store) -> anyhow::Result<bool> {
    let Some(state) = last_state(store)? else { return Ok(false) };
    let kernel = Addresses::open()?.read()?;
    let is_realserver =
        kernel.on_loopback().any(|ip| state.addresses.iter().any(|address| address.net.addr() == ip));
    let has_vip = state.of_cluster(&kernel.addresses).next().is_some();
    Ok(is_realserver && !has_vip)
}

/// Removes the addresses of VIPs that are not in the configuration any more, and all if this node has become a witness.
pub(super) fn release_removed_vips(store: &Store, settings: Option<&ClusterSettings>) -> anyhow::Result<()> {
    let settings = settings.filter(|settings| !settings.is_witness());
    let configured = settings.iter().flat_map(|settings| &settings.vips).flat_map(|(_, addresses)| addresses);
    let configured: BTreeSet<_> = configured.cloned().collect();
    let Some(state) = last_state(store)?.filter(State::has_objects) else { return Ok(()) };
    remove(&state, &configured, |address| address.is_in_with_any_prefix(&configured))?;
    Ok(())
}

/// Records that the addresses which lvsd has added without a cluster now belong to the cluster. Otherwise `reconcile` would remove them.
pub(super) fn pass_addresses(store: &Store, config: &Config) -> anyhow::Result<()> {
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

fn last_state(store: &Store) -> anyhow::Result<Option<State>> {
    Ok(match state::peek(store.directory())? {
        Found::State(state) => Some(state),
        Found::Nothing => None,
        Found::Damaged(_) => {
            tracing::warn!("the state file is damaged, so addresses of VIPs from an earlier run may remain");
            None
        }
    })
}

/// Removes as many stale VIP addresses as possible, and the eBPF lease filters unless one of `vips` needs them. Returns the first error.
fn remove(
    state: &State,
    vips: &BTreeSet<InterfaceAddress>,
    stays: impl Fn(&InterfaceAddress) -> bool,
) -> anyhow::Result<StaleVips> {
    let mut addresses = Addresses::open()?;
    let kernel = addresses.read()?;
    let (kept, expired): (Vec<_>, Vec<_>) =
        state.of_cluster(&kernel.addresses).partition(|address| stays(address));

    let mut first_error = None;
    let mut removed = Vec::new();
    for address in expired {
        match addresses.remove(&address.interface, address.net) {
            Ok(()) => {
                tracing::warn!(
                    "removed {address}, because an earlier run left it and another director may own it \
                     now"
                );
                removed.push(address.clone());
            }
            Err(error) => {
                first_error.get_or_insert(error);
            }
        }
    }
    if let Some(error) = first_error {
        return Err(error).context("cannot remove the addresses that an earlier run left");
    }

    // If some VIPs stay, the next daemon sorts their routes out.
    let has_routes = !state.cluster_addresses.is_empty() && !state.vip_routes.is_empty();
    if has_routes
        && kept.is_empty()
        && let Err(error) = remove_routing_entries(&kernel, |entry| state.owns_route(entry))
    {
        tracing::warn!(%error, "the routes and rules of VIPs stay");
    }

    // A director that is also a realserver keeps its eBPF lease filters when it stops.
    let has_filters = !state.cluster_addresses.is_empty() || kernel.on_loopback().next().is_some();
    let is_realserver = kernel.on_loopback().any(|ip| vips.iter().any(|vip| vip.net.addr() == ip));
    if has_filters
        && kept.is_empty()
        && !is_realserver
        && let Err(error) = lease_filter::remove_all()
    {
        tracing::warn!(error = error_text(&error), "the filters that enforce leases stay");
    }
    Ok(StaleVips { removed, expiring: kept.into_iter().cloned().collect() })
}
