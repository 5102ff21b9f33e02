//! Finds the problem of checks that cannot run.

use std::time::Duration;

use super::{Kind, ProblemList};
use crate::status::Code;
use crate::status::build::snapshot::Snapshot;

/// How long a lack of resources stays a problem after it has last kept a check from running.
const SHORTAGE_MEMORY: Duration = Duration::from_secs(30);

pub(super) fn shortage(list: &mut ProblemList<'_>, snapshot: &Snapshot<'_>) {
    let Some((at, why)) = &snapshot.checks.last_shortage else { return };
    if snapshot.instant.saturating_duration_since(*at) < SHORTAGE_MEMORY {
        let what =
            format!("this director cannot run some checks, so their realservers keep their state: {why}");
        let finding = Code::ChecksLimited.finding("checks", what, "systemctl status lvsd; ss -s");
        list.degraded_finding(Kind::Shortage, finding);
    }
}
