//! What a director tells the other directors about its checks.

use std::collections::{BTreeMap, BTreeSet};

use config::Name;
use healthcheck::Code;
use ipvs::{Endpoint, ServiceId};
use serde::{Deserialize, Serialize};
use serde_with::{DefaultOnError, DisplayFromStr, MapSkipError, serde_as};

/// How many failures a report lists at most, which keeps it below the 8 MiB of a stream's text. Nobody rechecks the rest.
pub const MAX_FAILURES: usize = 10_000;

/// Identifies a request for a recheck, among those of all directors and of their earlier daemons.
pub type RequestId = u64;

/// The failures on one director, and its answers to the failures on other directors. The report is empty while all realservers are up.
#[serde_as]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthReport {
    /// The services that are not up or have a realserver that is down, by name.
    pub services: BTreeMap<String, ServiceReport>,
    /// The addresses of services at which no healthy realserver is in service.
    #[serde_as(as = "BTreeSet<DisplayFromStr>")]
    pub unserved: BTreeSet<ServiceId>,
    #[serde_as(as = "MapSkipError<DisplayFromStr, _>")]
    pub answers: BTreeMap<RequestId, RecheckAnswer>,
    /// Whether there are more than [`MAX_FAILURES`] failures.
    pub is_truncated: bool,
}

#[serde_as]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceReport {
    #[serde_as(as = "MapSkipError<DisplayFromStr, _>")]
    pub failures: BTreeMap<Endpoint, FailureReport>,
    /// Whether all realservers are drained, disabled or without weight.
    pub is_out_of_service: bool,
    /// Why the failures cause no alert.
    pub suppressed_by: Option<String>,
}

/// A realserver that is down. The entry also asks the other directors to check the realserver.
#[serde_as]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailureReport {
    pub request: RequestId,
    /// The code and the detail of the check that took the realserver down. `None` if that was before the daemon's start.
    #[serde_as(as = "DefaultOnError<Option<(DisplayFromStr, _)>>")]
    pub cause: Option<(Code, String)>,
    /// Whether the realserver would serve if it were up, because nobody has drained, disabled or deleted it. False for a database
    /// that only has another role, while another realserver serves.
    pub is_outage: bool,
    /// Whether the reporting director forwards the service, and has ended the realserver's connections.
    pub is_expired: bool,
}

/// The result of a recheck that began after the request for it arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecheckAnswer {
    Pending,
    Passed,
    Failed,
}

impl HealthReport {
    #[must_use]
    pub fn failure(&self, service: &Name, realserver: Endpoint) -> Option<&FailureReport> {
        self.services.get(service.as_str())?.failures.get(&realserver)
    }

    /// The answer to a request. A realserver that is already down on the reporting director needs no recheck.
    #[must_use]
    pub fn answer(&self, service: &Name, realserver: Endpoint, request: RequestId) -> Option<RecheckAnswer> {
        if self.failure(service, realserver).is_some() {
            return Some(RecheckAnswer::Failed);
        }
        self.answers.get(&request).copied()
    }
}
