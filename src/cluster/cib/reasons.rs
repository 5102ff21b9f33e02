//! Finds the reasons for a predicted placement.

use failover::placement::Readiness;
use failover::{Score, VipFault};

use super::cluster_state::ClusterState;
use super::explanation::{CandidateScores, ExplainedTerm, Explanation};
use super::simulate::{Candidate, PredictedPlacement};
use crate::config::text::operands;
use crate::support::format::span;

impl ClusterState {
    /// Explains the placement of each VIP.
    #[must_use]
    pub fn explain(&self) -> Vec<Explanation> {
        self.predict(self.committed()).iter().map(|predicted| self.explanation(predicted)).collect()
    }

    fn explanation(&self, predicted: &PredictedPlacement) -> Explanation {
        let name = |node| predicted.name(node).map(str::to_owned);
        let without = name(self.without);
        let (heard, needed) = self.votes();
        let sentence = match &without {
            Some(without) if heard < needed => format!(
                "without {without}, there is no quorum ({heard} of {needed} required votes), and no_quorum_policy = \
                 \"{}\" applies to {}",
                self.committed().declaration.policy.name(),
                predicted.vip
            ),
            Some(without) => format!("without {without}, {}", predicted.change()),
            None if !self.view().quorate => {
                format!("this node has no quorum; with a quorum, {}", predicted.change())
            }
            None if predicted.now == predicted.then => format!("{} is {}", predicted.vip, predicted.place()),
            None => predicted.change(),
        };
        Explanation {
            vip: predicted.vip.clone(),
            at: name(predicted.now),
            best: name(predicted.then),
            without,
            sentence,
            nodes: predicted.candidates.iter().map(CandidateScores::new).collect(),
        }
    }
}

impl CandidateScores {
    fn new(candidate: &Candidate) -> Self {
        let term = |(why, score): &(String, Score)| ExplainedTerm { why: why.clone(), score: text(*score) };
        Self {
            node: candidate.name.clone(),
            pings: candidate.priority.connectivity.pings,
            realservers: candidate.priority.connectivity.realservers,
            reaches: Some(candidate.reaches.clone()),
            score: text(candidate.priority.score),
            terms: candidate.terms.iter().map(term).collect(),
            obstacle: candidate.obstacle.clone(),
            not_ready: candidate.not_ready().map(|readiness| readiness.to_string()),
        }
    }
}

impl PredictedPlacement {
    /// The new placement of the VIP, and the reason.
    fn change(&self) -> String {
        let vip = &self.vip;
        match (self.name(self.now), self.name(self.then)) {
            (now, then) if now == then => format!("{vip} stays {}", self.place()),
            (Some(now), Some(then)) => format!("{vip} moves from {now} to {then}, {}", self.because()),
            (Some(now), None) => format!("{vip} leaves {now} and has no owner, {}", self.because()),
            (None, then) => format!("{vip} is placed on {}, {}", then.unwrap_or_default(), self.because()),
        }
    }

    /// The node that would own the VIP, and the reason.
    fn place(&self) -> String {
        let place =
            self.name(self.then).map_or_else(|| "without an owner".to_owned(), |name| format!("on {name}"));
        format!("{place}, {}", self.because())
    }

    /// The node that would own the VIP if it was ready, and why it does not.
    #[must_use]
    pub fn awaited(&self) -> Option<(&Candidate, String)> {
        let best = self.candidate(self.then?)?;
        let able = self.candidates.iter().filter(|candidate| candidate.obstacle.is_none());
        let awaited = able.max_by_key(|candidate| candidate.priority.once_ready())?;
        let trusted = awaited.trusted_in.filter(|_| awaited.priority.readiness == Readiness::Distrusted);
        let trusted = trusted.map(|left| {
            let (left, vip, node) = (span(left.as_secs()), &self.vip, &awaited.name);
            format!(
                "; it is trusted again in {left}, or after `lvsd vip cleanup {}`",
                operands(&[&vip, &node])
            )
        });
        let why = || advantage(best, awaited) + &trusted.unwrap_or_default();
        (awaited.priority < best.priority).then(|| (awaited, why()))
    }

    /// Why no other node would get the VIP.
    pub(super) fn because(&self) -> String {
        let obstacles = || {
            let each = self.candidates.iter();
            let each = each.filter_map(|it| Some(format!("{}: {}", it.name, it.obstacle.as_ref()?)));
            each.collect::<Vec<_>>().join("; ")
        };
        let Some(best) = self.then.and_then(|node| self.candidate(node)) else {
            return format!("because no node can own it ({})", obstacles());
        };
        if let Some(leader) = &self.leader {
            return format!("because it stays with {leader}");
        }
        if self.unconnected {
            return "because no node has connectivity, so it does not move".to_owned();
        }
        if let Some((_, why)) = self.awaited() {
            return format!("because {why}");
        }
        let others = self.candidates.iter().filter(|it| it.obstacle.is_none() && it.name != best.name);
        match others.max_by_key(|it| it.priority) {
            None if self.candidates.len() == 1 => "because there is no other node".to_owned(),
            None => format!("because no other node can own it ({})", obstacles()),
            Some(other) => format!("because {}", advantage(best, other)),
        }
    }
}

/// Describes the first placement criterion by which the best node for a VIP beats another node.
fn advantage(best: &Candidate, other: &Candidate) -> String {
    let ((best_name, it), (name, than)) = ((&best.name, best.priority), (&other.name, other.priority));
    let differs_in_reach = it.serves != than.serves && than.readiness > Readiness::Ipvs;
    if than.fitness.works {
        if it.fitness.faulty_followers != than.fitness.faulty_followers {
            return format!("{} on {name}", VipFault::Follower);
        }
        if it.fitness.keeps != than.fitness.keeps {
            return "an owner keeps it while its required monitors pass".to_owned();
        }
        if it.isolated_vips > than.isolated_vips && !differs_in_reach {
            return format!("{best_name} reaches the network of the vip, and {name} is not known to");
        }
        if it.is_assignable && !than.is_assignable && !differs_in_reach {
            return format!("`on_acquire` has failed too often on {name}");
        }
        if it.failing_monitors != than.failing_monitors && !differs_in_reach {
            return format!("the monitor {} fails on {name}", other.failing.join(" and "));
        }
    }
    if it.readiness != than.readiness && !differs_in_reach {
        return format!("{name} is not ready: {}", than.readiness);
    }
    if it.moved != than.moved && !differs_in_reach {
        return "an operator moved it there".to_owned();
    }
    if differs_in_reach && it.connectivity == than.connectivity {
        return other.cluster_failure.clone().unwrap_or_else(|| format!("{name} reaches no ping host"));
    }
    if it.services != than.services && !differs_in_reach {
        return format!("{best_name} serves a service that {name} does not");
    }
    if it.connectivity != than.connectivity {
        let failure =
            other.cluster_failure.clone().filter(|_| it.connectivity.pings > than.connectivity.pings);
        return failure.unwrap_or_else(|| {
            format!("{best_name} reaches {}, and {name} reaches {}", best.reaches, other.reaches)
        });
    }
    if it.has_realservers != than.has_realservers {
        return format!("{best_name} reaches a realserver that {name} does not");
    }
    if it.score != than.score {
        return format!("the score of {best_name} is {}, and that of {name} is {}", sum(best), sum(other));
    }
    let equal = format!("{name} has the same score ({})", text(than.score));
    match (it.is_owner, it.vips == than.vips) {
        (true, _) => format!("it is already there, and {equal}"),
        (false, false) => format!("{equal} and more vips"),
        (false, true) => format!("{equal} and comes later in the file"),
    }
}

/// Formats a node's placement score with the parts that add up to it.
fn sum(candidate: &Candidate) -> String {
    let score = text(candidate.priority.score);
    let terms = candidate.terms.iter().map(|(why, score)| format!("{why} {}", text(*score)));
    match terms.collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => score,
        terms => format!("{score} ({terms})"),
    }
}

/// Formats a placement score in the syntax of the cluster document (CIB).
fn text(score: Score) -> String {
    match score {
        Score::INFINITY => "always".to_owned(),
        Score::NEG_INFINITY => "never".to_owned(),
        score => score.get().to_string(),
    }
}

#[cfg(test)]
mod tests;
