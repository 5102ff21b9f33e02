//! Samples the health of the services for the alerts, as the owners of their VIPs see it.

use std::collections::BTreeMap;
use std::time::Duration;

use healthcheck::{Code, Outcome, Status};

use super::Realservers;
use crate::alert::{Failure, ServiceSample};
use crate::config::{Config, Realserver, VirtualService};
use crate::model::health_report::FailureReport;
use crate::realservers::health::{Key, monitors};

impl Realservers {
    pub(in crate::director) async fn samples(&self, config: &Config) -> Vec<ServiceSample> {
        let failures = self.consecutive_failures().await;
        config.services.iter().map(|service| self.sample(config, service, &failures)).collect()
    }

    /// The number of consecutive failed checks of each realserver that is down.
    async fn consecutive_failures(&self) -> BTreeMap<Key, u32> {
        let mut down = Vec::new();
        for (service, decision) in self.health.decisions() {
            for (name, member) in &decision.members {
                if matches!(member.status, Status::Down | Status::Held) {
                    down.push(Key::Realserver(service.clone(), name.clone()));
                }
            }
        }
        if down.is_empty() {
            return BTreeMap::new();
        }

        let targets = self.checks.checker.health_of(down).await.unwrap_or_default();
        let mut failures = BTreeMap::new();
        for (key, target) in targets {
            if let Some(check) = target.last_check
                && !check.streak.passed
            {
                failures.insert(key, check.streak.length);
            }
        }
        failures
    }

    /// How many checks of a realserver have failed on the VIP's owner. The count is estimated from the time, since a report that carried
    /// it would change with each check.
    fn failure_count_at_owner(
        &self,
        service: &VirtualService,
        realserver: &Realserver,
        failure: &FailureReport,
    ) -> Option<u32> {
        let reported_at = self.peers.arrival(failure)?;
        let monitors = monitors(service, realserver);
        let pace = &monitors.first()?.pace;
        let later_checks = reported_at.elapsed().as_millis() / pace.down_interval.as_millis().max(1);
        Some(pace.fall.get().saturating_add(later_checks.try_into().unwrap_or(u32::MAX)))
    }

    fn sample(
        &self,
        config: &Config,
        service: &VirtualService,
        failures: &BTreeMap<Key, u32>,
    ) -> ServiceSample {
        let report = self.peers.failures_at_owner(config, &self.health, service);
        let down = || {
            service.realservers.iter().filter_map(|realserver| {
                let failure = report.failures.get(&realserver.endpoint)?;
                Some((realserver, failure))
            })
        };
        let failing = || down().filter(|(_, failure)| failure.is_outage);
        let failure_count = |(realserver, failure): (&Realserver, &FailureReport)| {
            let key = Key::Realserver(service.name.clone(), realserver.name.clone());
            let count_here = failures.get(&key).copied();
            let count_at_owner = self.failure_count_at_owner(service, realserver, failure);
            count_here.max(count_at_owner).unwrap_or(1)
        };
        let is_faulty = |(realserver, _): &(&Realserver, &FailureReport)| {
            !self.health.has_other_role(&service.name, &realserver.name)
        };

        let fewest_failures = failing().map(failure_count).min();
        // The checks of a replica have failed since its start, which must not shorten the alert's `after`.
        let most_failures = failing().filter(is_faulty).map(failure_count).max();
        let is_unserved = self.peers.is_unserved_at_owner(config, &self.health, service);
        // The incident of a demoted primary lasts until another realserver serves.
        let problems = down().filter(|entry| is_unserved || is_faulty(entry));

        let mut sample = ServiceSample {
            unserved_for: is_unserved.then_some(fewest_failures.unwrap_or(u32::MAX)),
            is_known: self.health.is_known(&service.name),
            down: problems.map(|(realserver, _)| realserver.name.to_string()).collect(),
            service: service.name.clone(),
            group: service.group.clone(),
            realservers: service.realservers.iter().map(|realserver| realserver.name.clone()).collect(),
            failures: most_failures.or(fewest_failures).unwrap_or_default(),
            failing: failing()
                .map(|(realserver, report)| (realserver.name.clone(), failure(report)))
                .collect(),
            interval: service
                .monitors
                .first()
                .map_or(Duration::from_secs(1), |monitor| monitor.pace.interval),
            suppressed_by: report.suppressed_by.clone(),
        };

        if report.is_out_of_service {
            let detail = "taken out of service, and no other realserver serves".to_owned();
            let failure = Failure { code: Code::L4Connection, detail };
            sample.failing.extend(sample.realservers.iter().map(|name| (name.clone(), failure.clone())));
            // No further checks will fail, for which `after` could wait.
            sample.failures = u32::MAX;
        }
        sample
    }
}

fn failure(report: &FailureReport) -> Failure {
    match &report.cause {
        // The text can come from another director, and is sanitised like that of any check.
        Some((code, detail)) => {
            Failure { code: *code, detail: Outcome::new(*code, detail, Duration::ZERO).detail }
        }
        None => Failure { code: Code::L4Connection, detail: "down before the restart".to_owned() },
    }
}
