//! What `lvsd doctor` finds.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A setting or a fault by which clients get worse service than the operator expects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// Names the kind of fault, in all releases.
    pub code: String,
    /// What has it: `realserver http/web1`, `interface eth0`.
    pub object: String,
    /// What is wrong.
    pub what: String,
    /// What clients notice.
    pub effect: String,
    /// A line for the shell of root on this director that corrects it, or else shows the cause.
    pub command: String,
}

/// The result of an examination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Diagnosis {
    pub findings: Vec<Finding>,
    /// What was not examined, and why.
    pub skipped: Vec<String>,
}
