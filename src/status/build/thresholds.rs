//! Finds the services that refuse clients because all serving realservers have reached `upper_threshold`.

use ipvs::{ServiceId, Weight};

use super::snapshot::Snapshot;
use crate::kernel::Overload;
use crate::status::{Service, ServiceState};

impl Snapshot<'_> {
    /// Corrects the state that the health checks give a service. The kernel counts connections separately for each of the service's `ids`.
    pub(super) fn apply_thresholds(&self, ids: &[ServiceId], service: &mut Service) {
        let (mut refusing, mut latest, mut may_refuse) = (Vec::new(), None, false);
        for &id in ids {
            match self.overload(id).filter(|_| !self.is_standby_for(id)) {
                Some(Overload::Reached { since, .. }) => {
                    refusing.push(self.address(id));
                    latest = latest.max(Some(since));
                }
                overload => may_refuse |= overload.is_some(),
            }
        }
        if let Some(since) = latest {
            service.reason = format!(
                "refuses new clients at {}: all serving realservers have reached upper_threshold",
                refusing.join(", ")
            );
            service.since = self.timestamp(since);
            service.state = service.state.max(ServiceState::Degraded);
            if refusing.len() == ids.len() {
                (service.state, service.serving) = (ServiceState::Down, 0);
            }
        } else if may_refuse {
            service.reason.push_str("; none is below lower_threshold, so new clients may be refused");
        }
    }

    /// The overload that all serving destinations of an IPVS service have in common. `None` if one has room, or if none serves.
    fn overload(&self, id: ServiceId) -> Option<Overload> {
        let destinations = &self.kernel.table.get(&id)?.destinations;
        let mut common = None;
        for (endpoint, _) in destinations.iter().filter(|(_, it)| it.weight != Weight::QUIESCED) {
            match (common, self.destination(id, *endpoint)?.overload) {
                (_, Overload::No) => return None,
                (Some(Overload::Possible), _) => {}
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
