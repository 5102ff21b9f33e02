//! Finds the services that refuse clients because all serving realservers have reached `upper_threshold`.

use ipvs::{ServiceId, Weight};

use super::snapshot::Snapshot;
use crate::kernel::Overload;
use crate::status::{Service, ServiceState};

impl Snapshot<'_> {
    /// Corrects the state that the health checks give a service. The kernel counts connections separately for each of the service's `ids`.
    pub(super) fn apply_thresholds(&self, ids: &[ServiceId], service: &mut Service) {
        let mut refusing = Vec::new();
        let mut latest = None;
        let mut may_refuse = false;
        for &id in ids {
            let Some(overload) = self.overload(id) else { continue };
            if self.is_standby_for(id) {
                continue;
            }
            if let Overload::Reached { since, .. } = overload {
                refusing.push(self.address(id));
                latest = latest.max(Some(since));
            } else {
                may_refuse = true;
            }
        }

        if let Some(since) = latest {
            service.reason = format!(
                "the service refuses new clients at {}, because all serving realservers have reached \
                 upper_threshold",
                refusing.join(", ")
            );
            service.since = self.timestamp(since);
            service.state = service.state.max(ServiceState::Degraded);
            let refuses_everywhere = refusing.len() == ids.len();
            if refuses_everywhere {
                service.state = ServiceState::Down;
                service.serving = 0;
            }
        } else if may_refuse {
            service.reason.push_str("; none is below lower_threshold, so new clients may be refused");
        }
    }

    /// The overload that all serving destinations of an IPVS service have in common. `None` if one has room, or if none serves.
    fn overload(&self, id: ServiceId) -> Option<Overload> {
        let destinations = &self.kernel.table.get(&id)?.destinations;
        let mut common = None;
        for (endpoint, _) in
            destinations.iter().filter(|(_, destination)| destination.weight != Weight::QUIESCED)
        {
            match (common, self.destination(id, *endpoint)?.overload) {
                (_, Overload::No) => return None,
                // If one destination may have room, so may the service.
                (Some(Overload::Possible), _) => {}
                // The service is full only since its last destination became full.
                (Some(Overload::Reached { since: latest, .. }), Overload::Reached { since, .. })
                    if since < latest => {}
                (_, overload) => common = Some(overload),
            }
        }
        common
    }

    fn is_standby_for(&self, id: ServiceId) -> bool {
        self.group(id).is_some_and(|group| self.kernel.is_standby_for(self.config, group.address))
    }
}
