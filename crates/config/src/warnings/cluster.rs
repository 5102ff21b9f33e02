//! Warnings about clusters that are valid, but unsafe or unreliable.

use std::net::IpAddr;
use std::time::Duration;

use failover::NoQuorumPolicy;
use failover::cib::Time;

use crate::config::Config;
use crate::diagnostic::{Diagnostic, Place};
use crate::tables::cluster::{Cluster, TieBreak};

/// A quarter of the longest `deadtime`. Above this `keepalive`, no valid `deadtime` covers four heartbeats.
const MAX_SAFE_KEEPALIVE: Duration = Duration::from_secs(15);

/// A weakness of a cluster's quorum. `lvsd check` and `lvsd cib verify` report the same risks, each in its own words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumRisk {
    /// The number of voters is even, so a partition into halves leaves no majority.
    EvenVoters(usize),
    /// A director without a majority keeps its VIPs.
    Freeze,
    /// A director without a majority takes over VIPs.
    Ignore,
}

impl QuorumRisk {
    pub fn of(voters: usize, policy: NoQuorumPolicy) -> impl Iterator<Item = Self> {
        let even = (voters > 0 && voters.is_multiple_of(2)).then_some(Self::EvenVoters(voters));
        even.into_iter().chain(match policy {
            NoQuorumPolicy::Stop => None,
            NoQuorumPolicy::Freeze => Some(Self::Freeze),
            NoQuorumPolicy::Ignore => Some(Self::Ignore),
        })
    }
}

impl Config {
    /// Warns about the VIPs that a pair with this `gateway` as its witness does not protect, or does not move.
    #[must_use]
    pub fn gateway_warnings(&self, gateway: IpAddr) -> Vec<Diagnostic> {
        let mut warnings = Vec::new();
        for vip in &self.vips {
            let mut warn = |what: String| {
                let place = Place::Named(format!("vip {}", vip.name));
                warnings.push(
                    Diagnostic::warning(place, what, "a third node with role = \"witness\" avoids that")
                        .into_advice(),
                );
            };
            if !vip.arp_probe {
                warn(format!(
                    "with arp_probe = false, the network itself answers ARP, probably also for the gateway {gateway}; the pair can then \
                     have two owners"
                ));
            }
            if vip.monitors.iter().any(|monitor| monitor.required && !monitor.stateless) {
                warn(
                    "the VIP has a required monitor, so a director acquires it only while the other \
                     director runs, unless that monitor has stateless = true"
                        .to_owned(),
                );
            }
        }
        warnings
    }
}

impl Cluster {
    pub(crate) fn warnings(&self) -> impl Iterator<Item = Diagnostic> {
        let quorum = self.quorum_risks().map(|risk| self.quorum_warning(risk));
        let all =
            self.single_link().into_iter().chain(self.loopback_link()).chain(quorum).chain(self.timing());
        all.map(|warning| {
            let place = Place::Named(format!("cluster {}", self.name));
            Diagnostic::warning(place, warning.message, warning.help).into_advice()
        })
    }

    /// Returns the settings with which two directors may own a VIP at once.
    #[must_use]
    pub fn risks(&self) -> Vec<String> {
        let all = self.quorum_risks();
        let risks = all.filter(|risk| self.tie_break.is_some() || !matches!(risk, QuorumRisk::EvenVoters(_)));
        risks.map(|risk| self.quorum_warning(risk).to_string()).collect()
    }

    /// With ids, the DC keeps the number of voters odd, except for two nodes with a tie-break. The status reports too few voters.
    fn quorum_risks(&self) -> impl Iterator<Item = QuorumRisk> {
        let all_vote = !self.has_ids || (self.nodes.len() == 2 && self.tie_break.is_some());
        let has_gateway = matches!(self.tie_break, Some(TieBreak::Gateway(_)));
        QuorumRisk::of(self.nodes.len(), self.policy)
            .filter(move |risk| (all_vote && !has_gateway) || !matches!(risk, QuorumRisk::EvenVoters(_)))
    }

    fn single_link(&self) -> Option<Diagnostic> {
        let what = "the nodes have only one heartbeat link; if it fails, running directors count as dead";
        let help = if self.has_ids {
            let operands: Vec<_> = self.nodes.iter().map(|node| format!("{}=ADDRESS", node.name)).collect();
            format!(
                "give each node an address in another network, and run `lvsd cluster add-link {}`",
                operands.join(" ")
            )
        } else {
            "give each node a second link, through another network".to_owned()
        };
        let has_single_link = self.nodes.iter().all(|node| node.links.len() == 1);
        has_single_link.then(|| Diagnostic::warning(Place::File, what, help))
    }

    fn loopback_link(&self) -> Option<Diagnostic> {
        let link = self.nodes.iter().flat_map(|node| &node.links).find(|link| link.is_loopback())?;
        Some(Diagnostic::warning(Place::File, format!("no other machine can reach the link {link}"), ""))
    }

    fn quorum_warning(&self, risk: QuorumRisk) -> Diagnostic {
        let unsafe_policy = |action| {
            let what = format!(
                "no_quorum_policy = \"{}\" is unsafe, because a director without a majority {action}; \
                 two directors may then answer for a VIP",
                self.policy.name()
            );
            Diagnostic::warning(Place::File, what, "use \"stop\", which is safe")
        };
        match risk {
            QuorumRisk::Freeze => {
                unsafe_policy("keeps its VIPs, which the majority may have given to another")
            }
            QuorumRisk::Ignore => unsafe_policy("takes all VIPs whose owner it does not hear"),
            QuorumRisk::EvenVoters(_) if self.tie_break.is_some() => {
                let what = "with tie_break = \"ping\", two directors may answer for a VIP when both reach the \
                            ping hosts but not each other";
                Diagnostic::warning(
                    Place::File,
                    what,
                    "add a third node with role = \"witness\", which is safe",
                )
            }
            QuorumRisk::EvenVoters(2) => {
                let action = match self.policy {
                    NoQuorumPolicy::Stop => "gives up its VIPs",
                    NoQuorumPolicy::Freeze => "takes none",
                    NoQuorumPolicy::Ignore => "takes all VIPs, even if the other still has them",
                };
                let what = format!(
                    "the cluster has two voters; when one of them dies, the other has no majority \
                     and {action}"
                );
                Diagnostic::warning(Place::File, what, "add a third node with role = \"witness\"")
            }
            QuorumRisk::EvenVoters(even) => {
                let what = format!(
                    "{even} voters survive no more failures than {} would, and if the network splits \
                     them in halves, neither half has a majority",
                    even - 1
                );
                Diagnostic::warning(Place::File, what, "add a node with role = \"witness\"")
            }
        }
    }

    /// Returns warnings about cluster timers that cause false alarms or needless failovers.
    #[must_use]
    pub fn timing(&self) -> Vec<Diagnostic> {
        let keepalive = Time(self.keepalive);
        let warntime = Time(self.warntime);
        let deadtime = Time(self.deadtime);
        let initdead = Time(self.initdead);
        let mut warnings = Vec::new();
        let mut warn = |key: &str, what: String, help: String| {
            let warning = Diagnostic::warning(Place::Named(key.to_owned()), what, help);
            warnings.push(Diagnostic { code: Some("timing"), ..warning });
        };

        if self.deadtime < self.keepalive * 4 {
            let what = format!(
                "a deadtime of {deadtime} is less than four times the keepalive of {keepalive}, so a few \
                 lost heartbeats cause a failover"
            );
            if self.keepalive > MAX_SAFE_KEEPALIVE {
                warn("keepalive", what, format!("use a keepalive of {} or less", Time(MAX_SAFE_KEEPALIVE)));
            } else {
                warn("deadtime", what, at_least(self.keepalive * 4));
            }
        }
        if self.warntime < self.keepalive * 2 {
            let what = format!(
                "a warntime of {warntime} is less than twice the keepalive of {keepalive}, so each lost \
                 heartbeat causes a warning"
            );
            warn("warntime", what, at_least(self.keepalive * 2));
        }
        // The margin of `initdead` is 2 %, because the clock of each node may drift by 1 %.
        if self.initdead < self.deadtime + self.deadtime / 50 {
            let what = format!(
                "an initdead of {initdead} is barely longer than the deadtime of {deadtime}, which \
                 leaves no margin for clocks that run at different speeds"
            );
            warn("initdead", what, at_least(self.deadtime * 2));
        }
        if let Some(ping) = self.ping.as_ref().filter(|ping| ping.dampen <= self.deadtime) {
            let what = format!(
                "a dampen of {} is not longer than the deadtime of {deadtime}, so VIPs move because of a \
                 ping host before a node counts as dead",
                Time(ping.dampen)
            );
            warn("ping", what, at_least(self.deadtime * 2));
        }
        warnings
    }
}

fn at_least(min: Duration) -> String {
    format!("use {} or more", Time(min))
}
