//! What `lvsd doctor` finds.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A setting or a fault by which clients get worse service than the operator expects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The kind of fault. Codes are stable across releases.
    pub code: String,
    /// The affected object: `realserver http/web1`, `interface eth0`.
    pub object: String,
    /// What is wrong.
    pub what: String,
    /// What clients notice.
    pub effect: String,
    /// A shell command that corrects the fault, or else shows its cause. Run it as root on this director.
    pub command: String,
}

/// The result of an examination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Diagnosis {
    pub findings: Vec<Finding>,
    /// What was not examined, and why.
    pub skipped: Vec<String>,
}
