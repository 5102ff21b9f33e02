//! Warnings about clusters that are valid, but unsafe or unreliable.

use std::fmt;
use std::time::Duration;

use failover::NoQuorumPolicy;
use failover::cib::Time;

use crate::cluster::{Cluster, TieBreak};

/// A quarter of the longest `deadtime`. Above this `keepalive`, no valid `deadtime` covers four heartbeats.
const MAX_SAFE_KEEPALIVE: Duration = Duration::from_secs(15);

impl Cluster {
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let warnings = [self.single_link(), self.loopback_link(), self.voters(), self.unsafe_policy()];
        let timing = self.timing().into_iter().map(|warning| format!("{}; {}", warning.what, warning.help));
        let warnings = warnings.into_iter().flatten().chain(timing);
        warnings.map(|warning| format!("cluster {}: {warning}", self.name))
    }

    /// Returns the settings with which two directors may own a VIP at once.
    #[must_use]
    pub fn risks(&self) -> Vec<String> {
        [self.unsafe_tie_break(), self.unsafe_policy()].into_iter().flatten().collect()
    }

    fn single_link(&self) -> Option<String> {
        let single = self.nodes.iter().all(|node| node.links.len() == 1);
        single.then(|| {
            "a single heartbeat link: when it fails, directors that live count as dead; give each node a second link, \
             through another network"
                .to_owned()
        })
    }

    fn loopback_link(&self) -> Option<String> {
        let mut links = self.nodes.iter().flat_map(|node| &node.links);
        let link = links.find(|link| link.is_loopback())?;
        Some(format!("no other machine can reach the link {link}"))
    }

    fn voters(&self) -> Option<String> {
        match (self.nodes.len(), self.tie_break) {
            (_, Some(TieBreak::Ping)) => self.unsafe_tie_break(),
            (2, None) => {
                let consequence = match self.policy {
                    NoQuorumPolicy::Stop => "and gives up its vips",
                    NoQuorumPolicy::Freeze => "and takes none",
                    NoQuorumPolicy::Ignore => "and takes all, safe or not",
                };
                Some(format!(
                    "two voters: when one of them dies, the other has no majority {consequence}; add a third node with \
                     role = \"witness\""
                ))
            }
            (even, None) if even % 2 == 0 => Some(format!(
                "{even} voters: split in halves, neither has a majority, and they survive no more deaths than {} would; add a \
                 node with role = \"witness\"",
                even - 1
            )),
            _ => None,
        }
    }

    fn unsafe_tie_break(&self) -> Option<String> {
        self.tie_break.map(|TieBreak::Ping| {
            "tie_break = \"ping\": when both nodes reach the ping hosts and not each other, two directors may answer at \
             once; a third node with role = \"witness\" is safe"
                .to_owned()
        })
    }

    fn unsafe_policy(&self) -> Option<String> {
        let keeps = match self.policy {
            NoQuorumPolicy::Stop => return None,
            NoQuorumPolicy::Freeze => "keeps its vips, which the majority may have given to another",
            NoQuorumPolicy::Ignore => "takes all vips that it misses, as do those that it does not hear",
        };
        Some(format!(
            "no_quorum_policy = \"{}\" is unsafe: a director without a majority {keeps}: two may answer at once; \
             \"stop\" is safe",
            self.policy.name()
        ))
    }

    /// Returns warnings about cluster timers that cause false alarms or needless failovers.
    #[must_use]
    pub fn timing(&self) -> Vec<TimingWarning> {
        let Self { keepalive, warntime, deadtime, initdead, .. } = *self;
        let dampen = self.ping.as_ref().map(|ping| ping.dampen);
        let (key, help) = if keepalive > MAX_SAFE_KEEPALIVE {
            ("keepalive", format!("use a keepalive of {} or less", Time(MAX_SAFE_KEEPALIVE)))
        } else {
            ("deadtime", at_least(keepalive * 4))
        };
        // Each row has the condition of a warning, the key, the problem and the advice.
        let table = [
            (
                deadtime < keepalive * 4,
                key,
                format!(
                    "a deadtime of {} is less than four times the keepalive of {}: after a few lost heartbeats a node \
                     counts as dead",
                    Time(deadtime),
                    Time(keepalive)
                ),
                help,
            ),
            (
                warntime < keepalive * 2,
                "warntime",
                format!(
                    "a warntime of {} is less than twice the keepalive of {}: each lost heartbeat is reported",
                    Time(warntime),
                    Time(keepalive)
                ),
                at_least(keepalive * 2),
            ),
            (
                // The margin is 2 %, because the clock of each node may drift by 1 %.
                initdead < deadtime + deadtime / 50,
                "initdead",
                format!(
                    "an initdead of {} is hardly more than the deadtime of {}: clocks that differ use it up",
                    Time(initdead),
                    Time(deadtime)
                ),
                at_least(deadtime * 2),
            ),
            (
                dampen.is_some_and(|dampen| dampen <= deadtime),
                "ping",
                format!(
                    "a dampen of {} is not more than the deadtime of {}: VIPs move because of a ping host before a node \
                     counts as dead",
                    Time(dampen.unwrap_or_default()),
                    Time(deadtime)
                ),
                at_least(deadtime * 2),
            ),
        ];
        let warnings = table.into_iter().filter(|(applies, ..)| *applies);
        warnings.map(|(_, key, what, help)| TimingWarning { key, what, help }).collect()
    }
}

fn at_least(min: Duration) -> String {
    format!("use {} or more", Time(min))
}

/// A warning about a timer of `[cluster]` that is valid, but does not suit the other timers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimingWarning {
    pub key: &'static str,
    pub what: String,
    pub help: String,
}

impl fmt::Display for TimingWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, what, help } = self;
        write!(f, "warning[timing] {key}: {what}; {help}")
    }
}
