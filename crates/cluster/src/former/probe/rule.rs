//! Decides from the answers to a probe whether a director without `[cluster]` leaves the VIPs to its last cluster.

use std::collections::{BTreeMap, BTreeSet};

use failover::{MemberId, NoQuorumPolicy, QuorumRule};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Member,
    /// A reinstalled member, which abstains until it has caught up with a majority.
    LostKey,
    /// A director without `[cluster]` that has some of the same addresses.
    Standalone,
    /// A node has greeted as a member, but has other keys or an earlier release than 0.3.0.
    Unsigned,
}

pub(super) type Answers = BTreeMap<MemberId, Answer>;

/// The situation of the director that asks.
#[derive(Clone, Copy)]
pub struct Standing {
    /// Whether it has run without `[cluster]` since it was a member. Neither a forgotten witness nor an unsigned greeting may then
    /// bring an old configuration back.
    pub has_served_alone: bool,
    /// Whether it can start with the stored file of the cluster.
    pub can_rejoin: bool,
}

pub(super) struct Rule {
    pub(super) me: MemberId,
    /// The other directors.
    pub(super) directors: BTreeSet<MemberId>,
    pub(super) voters: BTreeSet<MemberId>,
    pub(super) policy: NoQuorumPolicy,
    pub(super) has_tie_break: bool,
}

impl Rule {
    /// Whether the cluster can serve once this director yields. Yielding to fewer nodes would leave the VIPs without an owner.
    pub(super) fn must_yield(&self, answers: &Answers, standing: Standing) -> bool {
        let mut present = answers.clone();
        present.retain(|_, answer| match answer {
            Answer::Member | Answer::LostKey => true,
            Answer::Standalone => standing.can_rejoin,
            Answer::Unsigned => !standing.has_served_alone,
        });
        let has_director = self.has_director(&present);
        if standing.has_served_alone {
            present.retain(|_, answer| *answer != Answer::LostKey);
        }
        if self.has_director(&present) && self.serves_without_majority(standing) {
            return true;
        }

        let is_accepted = present.values().any(|answer| *answer != Answer::Unsigned);
        let takes_part = standing.can_rejoin && is_accepted;
        if takes_part {
            present.insert(self.me, Answer::Member);
        }
        let votes = self.voters.iter().filter(|voter| present.contains_key(voter)).count();
        // A witness can be granting leases to a director that this director does not reach.
        let is_witness_enough = takes_part && !standing.has_served_alone;
        votes > self.voters.len() / 2 && (has_director || is_witness_enough)
    }

    fn has_director(&self, answers: &Answers) -> bool {
        self.directors.iter().any(|director| answers.contains_key(director))
    }

    fn serves_without_majority(&self, standing: Standing) -> bool {
        let rule =
            QuorumRule { voters: self.voters.len(), policy: self.policy, tie_break: self.has_tie_break };
        // A running director can have kept VIPs, but a returning director would have to acquire them.
        if standing.has_served_alone {
            rule.acquires_without_majority()
        } else {
            rule.keeps_without_majority()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Answer::{LostKey, Member, Standalone, Unsigned};
    use super::*;

    const FIRST_START: Standing = Standing { has_served_alone: false, can_rejoin: true };
    const SERVING: Standing = Standing { has_served_alone: true, ..FIRST_START };
    const BROKEN: Standing = Standing { can_rejoin: false, ..FIRST_START };
    const DIRECTOR: u16 = 2;
    const WITNESS: u16 = 3;

    fn id(number: u16) -> MemberId {
        MemberId::new(number).unwrap()
    }

    fn of_voters(count: u16) -> Rule {
        let voters = (1..=count).map(id).collect();
        Rule {
            me: id(1),
            directors: [id(DIRECTOR)].into(),
            voters,
            policy: NoQuorumPolicy::Stop,
            has_tie_break: false,
        }
    }

    #[test]
    fn a_director_yields_only_to_a_cluster_that_can_serve() {
        let tie_break = |count| Rule { has_tie_break: true, ..of_voters(count) };
        let freeze = || Rule { policy: NoQuorumPolicy::Freeze, ..of_voters(5) };
        let unsigned = vec![(DIRECTOR, Unsigned), (WITNESS, Unsigned)];
        for (name, rule, standing, answers, expected) in [
            ("the only voter hears nobody", of_voters(1), FIRST_START, vec![], false),
            ("the peer needs this vote", of_voters(2), SERVING, vec![(DIRECTOR, Member)], true),
            ("this vote cannot come", of_voters(2), BROKEN, vec![(DIRECTOR, Member)], false),
            ("this vote would be refused", of_voters(2), FIRST_START, vec![(DIRECTOR, Unsigned)], false),
            ("the peer breaks the tie", tie_break(2), BROKEN, vec![(DIRECTOR, Member)], true),
            ("five have no tie", tie_break(5), SERVING, vec![(DIRECTOR, Member)], false),
            ("a frozen owner", freeze(), FIRST_START, vec![(DIRECTOR, Member)], true),
            ("freeze acquires nothing", freeze(), SERVING, vec![(DIRECTOR, Member)], false),
            ("a reinstalled peer abstains", of_voters(3), SERVING, vec![(DIRECTOR, LostKey)], false),
            ("it can catch up", of_voters(3), SERVING, vec![(DIRECTOR, LostKey), (WITNESS, Member)], true),
            ("a minority returns", of_voters(5), SERVING, vec![(DIRECTOR, Member)], false),
            ("only the witness is reached", of_voters(3), FIRST_START, vec![(WITNESS, Member)], true),
            ("a forgotten witness", of_voters(3), SERVING, vec![(WITNESS, Member)], false),
            ("both have the old file", of_voters(3), SERVING, vec![(DIRECTOR, Standalone)], true),
            ("the keys are lost", of_voters(3), BROKEN, unsigned.clone(), true),
            ("greetings stop no service", of_voters(3), SERVING, unsigned, false),
        ] {
            let answers = answers.into_iter().map(|(number, answer)| (id(number), answer)).collect();
            assert_eq!(rule.must_yield(&answers, standing), expected, "{name}");
        }
    }
}
