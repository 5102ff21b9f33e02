//! The causes in `/v1/status`.
//!
//! Clients cannot find the causes themselves, because the JSON of a problem lacks its topic. The API adds them to each answer, so that the
//! director's thread has no further work.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use support::events::Event;

use super::causes::{Cause, causes};
use super::wording::Level;
use super::{Health, Status};

/// Each of thousands of realservers can be a cause of its own.
const MAX_CAUSES: usize = 100;

/// The root cause of some problems, or a maintenance. The wording of the texts can change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReportedCause {
    /// The highest severity of its problems; `ok` for a maintenance.
    pub severity: Health,
    /// What has happened.
    pub title: String,
    /// The service, realserver, VIP or node that has the details, such as `realserver http/web2`.
    pub object: Option<String>,
    /// What clients notice.
    pub effect: String,
    /// When the cause began.
    #[schemars(with = "support::schema::DateTime")]
    pub since: Timestamp,
    /// The failed check and its result.
    pub check: Option<String>,
    /// A reload or a command shortly before `since`.
    pub change: Option<String>,
    /// A command that shows more, or resolves the cause.
    pub command: String,
    /// The name of a page under `/runbook/`.
    pub runbook: String,
    /// The number of problems that have this cause.
    pub problem_count: usize,
}

impl ReportedCause {
    #[must_use]
    pub const fn level(&self) -> Level {
        match self.severity {
            Health::Ok => Level::Note,
            Health::Degraded | Health::Critical => self.severity.level(),
        }
    }
}

impl From<Cause<'_>> for ReportedCause {
    fn from(cause: Cause<'_>) -> Self {
        Self {
            severity: cause.symptoms.iter().map(|symptom| symptom.severity).max().unwrap_or(Health::Ok),
            title: cause.title,
            object: cause.subject.as_ref().map(ToString::to_string),
            effect: cause.effect,
            since: cause.since,
            check: cause.request,
            change: cause.change,
            command: cause.command,
            runbook: cause.runbook.to_owned(),
            problem_count: cause.symptoms.len(),
        }
    }
}

/// Serialises the director's status as if its `causes` and `causes_omitted` were set, without a copy of all realservers.
#[derive(Serialize)]
pub struct WithCauses<'a> {
    #[serde(flatten)]
    status: &'a Status,
    causes: Vec<ReportedCause>,
    causes_omitted: usize,
}

impl<'a> WithCauses<'a> {
    pub fn new(status: &'a Status, events: &[Event], now: Timestamp) -> Self {
        let (worst, causes_omitted) = causes(status, events, now, MAX_CAUSES, |_, _| true);
        Self { status, causes: worst.into_iter().map(ReportedCause::from).collect(), causes_omitted }
    }

    /// The status as a client reads it.
    #[cfg(any(test, feature = "test-util"))]
    #[must_use]
    #[expect(clippy::missing_panics_doc, clippy::unwrap_used, reason = "only tests use this function")]
    pub fn received(&self) -> Status {
        serde_json::from_str(&serde_json::to_string(self).unwrap()).unwrap()
    }
}
