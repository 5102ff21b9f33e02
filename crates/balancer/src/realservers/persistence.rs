//! Finds the clients that the kernel still sends to a realserver with weight 0, because their service is persistent.

use config::{Config, PortGroup};
use ipvs::ServiceId;
use kernel::KernelState;
use model::Persistence;

/// The clients of one destination of the IPVS service `id`, for which this kernel has `templates`. `group` has the service's address.
#[must_use]
pub fn persistent_clients(
    config: &Config,
    kernel: &KernelState,
    id: ServiceId,
    group: Option<PortGroup>,
    templates: u32,
) -> Option<Persistence> {
    let timeout = kernel.table.get(&id)?.service.persistence.as_ref()?.timeout;
    let owns_vip = |group: PortGroup| {
        let mut addresses = config.vips.iter().flat_map(|vip| &vip.addresses);
        addresses.any(|net| net.addr() == group.address) && kernel.owns(config, group.address)
    };
    let has_all_templates = config.cluster.is_none() || group.is_some_and(owns_vip);
    if has_all_templates && templates == 0 {
        return None;
    }
    Some(Persistence {
        clients: has_all_templates.then_some(templates),
        timeout_seconds: timeout.as_seconds(),
    })
}
