//! The diagnostic for a running system, and its two released JSON forms.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::{As, FromInto};
use strum::EnumMessage as _;
use support::object::Object;

use super::Health;
use super::code::Code;
use super::runbooks::{self, Topic};

/// A setting or a fault by which clients get worse service than the operator expects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The kind of fault. Codes are stable across releases.
    pub code: String,
    /// The affected object: `realserver http/web1`, `interface eth0`.
    #[schemars(with = "String")]
    pub object: Object,
    /// What is wrong.
    pub what: String,
    /// What clients notice.
    pub effect: String,
    /// A shell command that corrects the fault, or else shows its cause. Run it as root on this director.
    pub command: String,
    /// How the finding lowers the director's health. The status lists the findings that are not `Ok` as its problems.
    #[serde(skip)]
    pub severity: Health,
    /// When a finding that lowers the director's health began.
    #[serde(skip)]
    pub since: Timestamp,
    #[serde(skip)]
    pub topic: Topic,
}

impl Finding {
    /// The kind of the diagnosed problem. `None` for a kind that only a later release knows.
    #[must_use]
    pub fn code(&self) -> Option<Code> {
        self.code.parse().ok()
    }

    /// Turns a diagnostic finding into an entry of the status's problem list, which lowers the director's health.
    #[must_use]
    pub fn into_problem(self, severity: Health, since: Timestamp) -> Self {
        Self { severity, since, ..self }
    }
}

impl Code {
    pub fn finding(
        self,
        object: impl Into<Object>,
        what: impl Into<String>,
        command: impl Into<String>,
    ) -> Finding {
        Finding {
            code: <&str>::from(self).to_owned(),
            object: object.into(),
            what: what.into(),
            effect: self.get_message().unwrap_or_default().to_owned(),
            command: command.into(),
            severity: Health::Ok,
            since: Timestamp::UNIX_EPOCH,
            topic: match self {
                Self::AddressConflict => Topic::Conflict,
                Self::ChecksLimited => Topic::LateChecks,
                Self::SourcePorts => Topic::SourcePorts,
                _ => Topic::Other,
            },
        }
    }
}

/// Serialises findings in the JSON form of the field `problems`.
pub(super) type AsProblems = As<Vec<FromInto<Problem>>>;

/// A condition that an operator has to resolve.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    severity: Health,
    /// What has the problem: `service http`, `realserver http/web2`, `file`.
    object: String,
    /// The problem, and what resolves it.
    what: String,
    /// A command that shows the cause or resolves the problem.
    #[serde(default)]
    command: String,
    /// When the problem began, or was first detected.
    #[schemars(with = "support::schema::DateTime")]
    since: Timestamp,
    /// The name of a page under `/runbook/`. Absent if only `other-problems` applies, and in the problems of other nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    runbook: Option<String>,
}

impl From<Finding> for Problem {
    fn from(Finding { severity, object, what, command, since, topic, .. }: Finding) -> Self {
        let runbook = Some(runbooks::name_for(topic)).filter(|name| *name != runbooks::GENERAL);
        Self {
            severity,
            object: object.to_string(),
            what,
            command,
            since,
            runbook: runbook.map(str::to_owned),
        }
    }
}

impl From<Problem> for Finding {
    fn from(Problem { severity, object, what, command, since, runbook }: Problem) -> Self {
        let topic = runbook.and_then(|name| runbooks::topic_of(&name)).unwrap_or_default();
        Self { severity, since, topic, ..Code::StatusProblem.finding(object, what, command) }
    }
}

/// The result of an examination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Diagnosis {
    pub findings: Vec<Finding>,
    /// What was not examined, and why.
    pub skipped: Vec<String>,
    /// What this director exposes, and how lvsd's settings affect the host. Notes are no faults.
    #[serde(default)]
    pub notes: Vec<String>,
    /// Those of the `notes` that describe lvsd's own kernel settings.
    #[serde(default)]
    pub side_effects: Vec<String>,
    /// The services for which a client's packet was traced through the firewall of this director.
    #[serde(default)]
    pub traced: Vec<String>,
}
