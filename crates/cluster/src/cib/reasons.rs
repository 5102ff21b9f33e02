//! Finds the reasons for a predicted placement.

use config::text::operands;
use failover::placement::Readiness;
use failover::{Score, VipFault};
use support::format::span;

use super::cluster_state::ClusterState;
use super::explanation::{CandidateScores, ExplainedTerm, Explanation, describe_terms};
use super::simulate::{Candidate, PredictedPlacement};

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
        let eligible = self.candidates.iter().filter(|candidate| candidate.obstacle.is_none());
        let awaited = eligible.max_by_key(|candidate| candidate.priority.once_ready())?;
        if awaited.priority >= best.priority {
            return None;
        }

        let mut why = advantage(best, awaited);
        if awaited.priority.readiness == Readiness::Distrusted
            && let Some(trusted_in) = awaited.trusted_in
        {
            let remaining = span(trusted_in.as_secs());
            let arguments = operands(&[&self.vip, &awaited.name]);
            why =
                format!("{why}; it is trusted again in {remaining}, or after `lvsd vip cleanup {arguments}`");
        }
        Some((awaited, why))
    }

    /// Lists the nodes that cannot own the VIP, each with the reason.
    #[must_use]
    pub fn obstacles(&self) -> String {
        let mut obstacles = Vec::new();
        for candidate in &self.candidates {
            if let Some(obstacle) = &candidate.obstacle {
                obstacles.push(format!("{}: {obstacle}", candidate.name));
            }
        }
        obstacles.join("; ")
    }

    /// Why no other node would get the VIP.
    pub(super) fn because(&self) -> String {
        let Some(best) = self.then.and_then(|node| self.candidate(node)) else {
            return format!("because no node can own it ({})", self.obstacles());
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

        let others =
            self.candidates.iter().filter(|other| other.obstacle.is_none() && other.name != best.name);
        match others.max_by_key(|other| other.priority) {
            None if self.candidates.len() == 1 => "because there is no other node".to_owned(),
            None => format!("because no other node can own it ({})", self.obstacles()),
            Some(other) => format!("because {}", advantage(best, other)),
        }
    }
}

/// Describes the first placement criterion by which the best node for a VIP beats another node.
fn advantage(best: &Candidate, other: &Candidate) -> String {
    let best_name = &best.name;
    let other_name = &other.name;
    let winner = best.priority;
    let loser = other.priority;
    // If only one of the two can serve clients, their connectivity is reported instead of most other differences.
    let differs_in_reach = winner.serves != loser.serves && loser.readiness > Readiness::Ipvs;

    if winner.fitness.takeover != loser.fitness.takeover {
        return format!("{other_name} has just failed to add any address");
    }
    if loser.fitness.works {
        if winner.fitness.faulty_followers != loser.fitness.faulty_followers {
            return format!("{} on {other_name}", VipFault::Follower);
        }
        if winner.fitness.keeps != loser.fitness.keeps {
            return "an owner keeps it while its required monitors pass".to_owned();
        }
        if winner.isolated_vips > loser.isolated_vips && !differs_in_reach {
            return format!("{best_name} reaches the network of the VIP, and {other_name} is not known to");
        }
        if winner.is_assignable && !loser.is_assignable && !differs_in_reach {
            return format!("`on_acquire` has failed too often on {other_name}");
        }
        if winner.failing_monitors != loser.failing_monitors && !differs_in_reach {
            return format!("the monitor {} fails on {other_name}", other.failing.join(" and "));
        }
    }

    if winner.readiness != loser.readiness && !differs_in_reach {
        return format!("{other_name} is not ready: {}", loser.readiness);
    }
    if winner.standing != loser.standing && !differs_in_reach {
        return format!("{other_name} has failed to add the addresses, or cannot add all");
    }
    if winner.moved != loser.moved && !differs_in_reach {
        return "an operator moved it there".to_owned();
    }

    if differs_in_reach && winner.connectivity == loser.connectivity {
        return other.cluster_failure.clone().unwrap_or_else(|| format!("{other_name} reaches no ping host"));
    }
    if winner.services != loser.services && !differs_in_reach {
        return format!("{best_name} serves a service that {other_name} does not");
    }
    if winner.connectivity != loser.connectivity {
        if winner.connectivity.pings > loser.connectivity.pings
            && let Some(failure) = &other.cluster_failure
        {
            return failure.clone();
        }
        return format!("{best_name} reaches {}, and {other_name} reaches {}", best.reaches, other.reaches);
    }
    if winner.has_realservers != loser.has_realservers {
        return format!("{best_name} reaches or drains a realserver that {other_name} does not");
    }

    if winner.score != loser.score {
        return format!(
            "the score of {best_name} is {}, and that of {other_name} is {}",
            sum(best),
            sum(other)
        );
    }
    let equal = format!("{other_name} has the same score ({})", text(loser.score));
    if winner.is_owner {
        format!("it is already there, and {equal}")
    } else if winner.vips == loser.vips {
        format!("{equal} and comes later in the file")
    } else {
        format!("{equal} and more VIPs")
    }
}

/// Formats a node's placement score with the parts that add up to it.
fn sum(candidate: &Candidate) -> String {
    let CandidateScores { score, terms, .. } = CandidateScores::new(candidate);
    let terms = describe_terms(&terms).join(", ");
    if terms.is_empty() { score } else { format!("{score} ({terms})") }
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
