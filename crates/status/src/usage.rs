//! How the directors use a realserver at one moment, and which of their answers count.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The use of a realserver by the directors that forward the packets of its services.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Usage {
    pub destinations: Vec<DestinationUsage>,
    /// The answers of the director that was asked, also if that director does not forward.
    pub own: Vec<DestinationUsage>,
    /// The directors that may forward, but have not answered.
    pub unanswered: Vec<String>,
    /// Whether a node has a release that does not answer this question.
    pub has_earlier_release: bool,
}

/// A realserver in one IPVS service of one director. The weight and the counters are from the same answer of the kernel.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DestinationUsage {
    pub node: String,
    pub service: String,
    pub realserver: String,
    /// The protocol and address, or the firewall mark, of the IPVS service.
    pub ipvs_service: String,
    pub role: ForwardingRole,
    /// Whether the realserver is drained or disabled, and has no weight in the kernel.
    pub drained: bool,
    /// Whether an operator has drained or disabled the realserver.
    pub overridden: bool,
    /// Established connections and UDP flows.
    pub open: u32,
    /// The clients that persistence sends to the realserver even if it is drained.
    pub persistent: u32,
    /// Why the realserver does not serve. Null if it does, or if it is up and a backup or has weight 0.
    pub not_ready: Option<String>,
    /// The time within which each monitor has begun its latest check. Null without repeated checks.
    pub check_age_seconds: Option<f64>,
}

/// Whether a director gets the packets of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ForwardingRole {
    /// The director owns the VIP, so no other one forwards.
    Owner,
    /// The director forwards, and others can, too: for a routed VIP, a firewall mark, or an address that lvsd does not manage.
    #[default]
    Shared,
    /// The director lacks the address. Its connections are copies, or left from the time when it forwarded.
    Standby,
}

impl Usage {
    /// Selects the answers that count. The `silent` directors may forward, and the `absent` directors have just stopped.
    ///
    /// If no answer for a service is from a director that forwards, all directors count: the VIP is moving to one of them, or the last
    /// director to stop still advertises the VIP.
    #[must_use]
    pub fn new(mut destinations: Vec<DestinationUsage>, silent: Vec<String>, absent: Vec<String>) -> Self {
        let forwards = |answer: &DestinationUsage| answer.role != ForwardingRole::Standby;
        let forwarded: BTreeSet<_> = destinations
            .iter()
            .filter(|answer| forwards(answer))
            .map(|answer| answer.ipvs_service.clone())
            .collect();
        destinations.retain(|answer| forwards(answer) || !forwarded.contains(&answer.ipvs_service));
        destinations.sort_by(|a, b| a.node.cmp(&b.node));
        let mut unanswered = Vec::new();
        if destinations.iter().any(|answer| answer.role != ForwardingRole::Owner) {
            unanswered.extend(silent);
        }
        if !destinations.iter().all(forwards) {
            unanswered.extend(absent);
        }
        Self { destinations, unanswered, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::ForwardingRole::{Owner, Shared, Standby};
    use super::*;

    #[test]
    fn each_director_counts_that_may_forward() {
        // (roles of the directors a and b, directors whose answers count, directors that must still answer)
        let table = [
            ([Standby, Owner], "b", ""),
            ([Shared, Shared], "ab", "silent"),
            ([Shared, Standby], "a", "silent"),
            ([Standby, Standby], "ab", "silent absent"),
        ];
        for (roles, counted, unanswered) in table {
            let answer =
                |(node, role): (&str, _)| DestinationUsage { node: node.into(), role, ..Default::default() };
            let answers = ["a", "b"].into_iter().zip(roles).map(answer).collect();
            let usage = Usage::new(answers, vec!["silent".into()], vec!["absent".into()]);
            assert_eq!(usage.destinations.iter().map(|it| &*it.node).collect::<String>(), counted);
            assert_eq!(usage.unanswered.join(" "), unanswered, "{roles:?}");
        }
    }
}
