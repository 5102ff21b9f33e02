//! Samples the health of the services for the alerts.

use std::collections::BTreeMap;
use std::time::Duration;

use healthcheck::{Code, Health, Status};

use super::Realservers;
use crate::alert::{Failure, ServiceSample};
use crate::config::{Config, Name, VirtualService};
use crate::realservers::health::Key;

impl Realservers {
    pub(in crate::director) async fn samples(&self, config: &Config) -> Vec<ServiceSample> {
        let failures = self.consecutive_failures().await;
        config.services.iter().map(|service| self.sample(config, service, &failures)).collect()
    }

    /// The number of consecutive failed checks of each failing realserver.
    async fn consecutive_failures(&self) -> BTreeMap<Key, u32> {
        let mut members = self.health.decisions().values().flat_map(|decision| decision.members.values());
        if !members.any(|member| is_failing(member.status)) {
            return BTreeMap::new();
        }
        let Some(overview) = self.checks.checker.overview().await else { return BTreeMap::new() };
        let failures = overview.targets.into_iter().filter_map(|(key, target)| {
            let streak = target.last_check?.streak;
            (!streak.passed).then_some((key, streak.length))
        });
        failures.collect()
    }

    fn sample(
        &self,
        config: &Config,
        service: &VirtualService,
        failures: &BTreeMap<Key, u32>,
    ) -> ServiceSample {
        let key = |realserver: &Name| Key::Realserver(service.name.clone(), realserver.clone());
        let failure = |realserver: &Name| {
            let cause = self.health.get(&key(realserver)).and_then(|record| record.cause.as_ref());
            match cause {
                Some(cause) => Failure { code: cause.outcome.code, detail: cause.outcome.detail.clone() },
                None => Failure { code: Code::L4Connection, detail: "down before the restart".to_owned() },
            }
        };
        let members = self.health.decisions().get(&service.name).map(|decision| &decision.members);
        let failing = members.into_iter().flatten().filter(|(_, member)| is_failing(member.status));
        let failing: BTreeMap<Name, Failure> =
            failing.map(|(realserver, _)| (realserver.clone(), failure(realserver))).collect();
        let most_failures = failing.keys().filter_map(|realserver| failures.get(&key(realserver))).max();
        let is_down = |name: &Name, status| match status {
            Status::Draining | Status::Disabled => {
                self.health.get(&key(name)).is_some_and(|it| it.health == Health::Down)
            }
            _ => is_failing(status),
        };
        let down = members.into_iter().flatten().filter(|(name, member)| is_down(name, member.status));
        ServiceSample {
            down: down.map(|(name, _)| name.to_string()).collect(),
            service: service.name.clone(),
            group: service.group.clone(),
            realservers: service.realservers.iter().map(|realserver| realserver.name.clone()).collect(),
            failures: most_failures.copied().unwrap_or_else(|| u32::from(!failing.is_empty())),
            failing,
            interval: service
                .monitors
                .first()
                .map_or(Duration::from_secs(1), |monitor| monitor.pace.interval),
            suppressed_by: self.health.suppressed_by(config, service),
        }
    }
}

fn is_failing(status: Status) -> bool {
    matches!(status, Status::Down | Status::Held)
}
