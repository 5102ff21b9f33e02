//! The sentences about a realserver. `sentences.txt` has all combinations.

use compact_str::{CompactString, ToCompactString as _, format_compact};
use healthcheck::{Code, Reason, Streak};
use model::Action;

use crate::{Persistence, ReasonKind};

#[derive(Clone, Copy)]
pub struct CheckResult<'a> {
    pub code: Code,
    pub detail: &'a str,
    pub streak: Streak,
}

/// Why a realserver serves or not. Its last check can contradict `reason`, which changes only after `rise` or `fall` checks.
#[must_use]
pub fn health_reason(reason: Reason, last_check: Option<CheckResult<'_>>) -> (CompactString, ReasonKind) {
    let is_down = matches!(reason, Reason::Failing | Reason::TooFewOthers | Reason::NoPathWorks);
    let (checks, kind) = match last_check {
        Some(CheckResult { code, detail, streak }) if !streak.passed => {
            let verdict = if is_down { "its checks fail" } else { "its last check failed" };
            (format_compact!("{verdict} with {code} {detail} ({streak})"), ReasonKind::QuotesCheck)
        }
        Some(CheckResult { streak, .. }) if is_down && streak.length < streak.of.get() => {
            (format_compact!("it is recovering ({streak})"), ReasonKind::Other)
        }
        _ if reason == Reason::Passing => return (reason.to_compact_string(), ReasonKind::ChecksPass),
        _ => return (reason.to_compact_string(), ReasonKind::Other),
    };
    let sentence = match reason {
        Reason::Passing | Reason::Failing | Reason::AwaitingFirstChecks => checks,
        Reason::Unchecked => format_compact!("{checks}; it still serves"),
        Reason::SlowStart => format_compact!("{checks}; its weight increases in steps"),
        Reason::TooFewOthers => format_compact!("{checks}; it serves because too few others do"),
        Reason::NoPathWorks => {
            format_compact!("{checks}; it serves because no other one passes through the VIP")
        }
        Reason::Overridden | Reason::NoWeight | Reason::Backup => format_compact!("{checks}; {reason}"),
    };
    (sentence, kind)
}

/// What an operator's command does to a realserver with `open` connections. The name of the realserver precedes the text.
#[must_use]
pub fn override_effect(action: Action, open: u32, persistence: Option<Persistence>) -> String {
    let left =
        if open == 1 { "1 connection is left".to_owned() } else { format!("{open} connections are left") };
    match (action, persistence) {
        (Action::Drain, None) => format!("it gets no new connections; {left}"),
        (Action::Drain, Some(persistence)) => format!("it gets no new clients; {left}; {persistence}"),
        (Action::Disable, _) if open == 1 => {
            "it is removed from the IPVS table; 1 connection was open".to_owned()
        }
        (Action::Disable, _) => format!("it is removed from the IPVS table; {open} connections were open"),
        (Action::Enable, _) => "it is enabled, so its checks decide whether it serves".to_owned(),
        (Action::Weight(0), Some(persistence)) => format!("it has the weight 0; {persistence}"),
        (Action::Weight(weight), _) => format!("it has the weight {weight}"),
    }
}
