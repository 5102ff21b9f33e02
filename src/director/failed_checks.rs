//! The requests of failed checks, for `lvsd explain`. They are not in the status, which can be public, since a path can be confidential.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Director;
use crate::config::{Realserver, VirtualService};
use crate::realservers::health::Key;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct FailedCheck {
    pub service: String,
    pub realserver: String,
    /// What the check has asked, such as `GET http://192.0.2.220:80/health`.
    pub request: String,
}

impl Director {
    /// The realservers whose last check has failed, directly or else through the VIP.
    pub(super) async fn failed_checks(&self) -> Vec<FailedCheck> {
        let overview = self.realservers.checks().checker.overview().await;
        let targets = overview.map_or_default(|overview| overview.targets);
        let failed = |(service, realserver): (&VirtualService, &Realserver)| {
            let target = targets.get(&Key::Realserver(service.name.clone(), realserver.name.clone()))?;
            let check =
                target.last_check.iter().chain(&target.path_check).find(|check| !check.streak.passed)?;
            let request =
                check.monitor.request_summary(realserver.endpoint.into(), healthcheck::Audience::Operator);
            Some(FailedCheck {
                service: service.name.to_string(),
                realserver: realserver.name.to_string(),
                request,
            })
        };
        self.config.realservers().filter_map(failed).collect()
    }
}
