//! Tells a dead realserver from a director that is cut off: after a failed check, other hosts are checked at once.
//!
//! These cross-checks run in addition to the scheduled checks, and change no health. All failures in a group (the realservers of a service)
//! share one round of cross-checks.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::CheckId;
use crate::Outcome;

/// How many realservers are probed after another realserver's failure, to test the director's network. One answer is enough, and several
/// can die at the same time.
const ROUND: usize = 3;
/// How many hosts without regular checks are probed in addition. It is not known beforehand which of them answer.
const UNCHECKED: usize = 8;
/// The minimum time between the starts of two rounds of extra probes (cross-checks) in one virtual service.
const PAUSE: Duration = Duration::from_millis(200);
/// How long after a network outage continuing failures are not blamed on a realserver. Hosts do not all become reachable at the same
/// moment: ARP and neighbour discovery retry for 3 s.
const SETTLING: Duration = Duration::from_secs(5);
/// How many realservers in the same subnet are considered as probes of the director's network, if none of the failed realserver's service
/// passes.
const MAX_NEIGHBOURS: usize = 256;
/// How many realservers of a service are considered at a time, so that a round in a large service does not delay the results of checks.
const SAMPLE: usize = 64;

#[derive(Debug, Default)]
pub(super) struct CrossChecks {
    groups: BTreeMap<Arc<str>, Group>,
    /// The address and check of each realserver that can be probed to confirm another's failure, sorted by address.
    by_address: Vec<(IpAddr, CheckId)>,
    /// The same for hosts without regular checks, such as fallbacks and other directors.
    unchecked: Vec<(IpAddr, CheckId)>,
    /// The start time and virtual service of each pending round of extra probes that confirm a realserver's failure.
    starts: BTreeSet<(Instant, Arc<str>)>,
    /// The virtual service of each running cross-check: an extra probe that confirms another realserver's failure.
    running: BTreeMap<CheckId, Arc<str>>,
}

#[derive(Debug, Default)]
struct Group {
    /// One health check for each of the service's realservers that can be probed to confirm another's failure.
    members: Vec<CheckId>,
    /// The failed health checks that wait for the next probes of other realservers to confirm their failure.
    suspects: BTreeSet<CheckId>,
    round: Option<Round>,
    last_start: Option<Instant>,
    interruption: Option<Interruption>,
    /// The same for checks through a VIP. It also continues while no realserver of the service passes, whatever other hosts answer.
    path_interruption: Option<Interruption>,
}

#[derive(Debug)]
struct Round {
    suspects: BTreeSet<CheckId>,
    running: BTreeSet<CheckId>,
    /// Whether a check through a VIP has failed. Only a pass shows that this path works: the director itself can refuse there.
    needs_pass: bool,
}

/// What the latest checks of a realserver have found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Latest {
    Pass,
    /// A refusal or a wrong response.
    Answer,
    Silence,
}

/// The latest period in which no realserver answered a cross-check, so that the director may have been cut off.
#[derive(Clone, Copy, Debug)]
struct Interruption {
    last_silence: Instant,
    first_answer: Option<Instant>,
}

/// The start times of the first and the latest probe in a run of consecutive failures.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failures {
    pub(super) first: Instant,
    pub(super) latest: Instant,
}

/// The proof that the director's network works: another realserver has answered an extra probe after a failed check.
pub(super) struct Answer {
    /// The failed health checks that triggered the extra probes of other realservers.
    pub(super) suspects: BTreeSet<CheckId>,
    interruption: Option<Interruption>,
}

impl Answer {
    /// Whether the failures can be blamed on the realserver: they began `SETTLING` after the last network outage, or outlasted it by
    /// that time. An outage ends later than its last silent round.
    pub(super) fn confirms(&self, failures: Failures) -> bool {
        self.interruption.is_none_or(|Interruption { last_silence, first_answer }| {
            let began_later = failures.first >= last_silence + SETTLING;
            began_later || first_answer.is_some_and(|at| failures.latest >= at + SETTLING)
        })
    }
}

impl CrossChecks {
    /// Replaces, for all virtual services, the realservers that are probed to confirm a failure. A realserver given without a check is not
    /// probed.
    pub(super) fn watch(&mut self, members: impl Iterator<Item = (Arc<str>, Option<(IpAddr, CheckId)>)>) {
        let mut former = mem::take(&mut self.groups);
        self.by_address.clear();
        for (name, member) in members {
            let group = self.groups.entry(name).or_insert_with_key(|name| {
                let former_group = former.remove(name).unwrap_or_default();
                Group { members: Vec::new(), ..former_group }
            });
            if let Some((address, id)) = member {
                group.members.push(id);
                self.by_address.push((address, id));
            }
        }

        self.by_address.sort_unstable();
        self.by_address.dedup();
        self.starts.retain(|(_, name)| self.groups.contains_key(name));
        self.running.retain(|_, name| self.groups.contains_key(name));
    }

    pub(super) fn set_unchecked(&mut self, hosts: impl Iterator<Item = (IpAddr, CheckId)>) {
        self.unchecked = hosts.collect();
        self.unchecked.sort_unstable();
    }

    pub(super) fn is_running(&self, id: CheckId) -> bool {
        self.running.contains_key(&id)
    }

    /// Schedules extra probes of other realservers of the service `name`, because the health check `id` has failed.
    pub(super) fn suspect(&mut self, now: Instant, name: &Arc<str>, id: CheckId) {
        let Some(group) = self.groups.get_mut(name) else { return };
        if group.suspects.is_empty() && group.round.is_none() {
            self.starts.insert((group.next_start(now), Arc::clone(name)));
        }
        group.suspects.insert(id);
    }

    pub(super) fn timeout(&self) -> Option<Instant> {
        self.starts.first().map(|(start, _)| *start)
    }

    /// Starts the rounds of extra probes (cross-checks) that are due, and returns each cross-check with the check that it repeats.
    ///
    /// If no member of the group has passed its latest checks, the round uses any hosts in the subnet of the failed realserver, whose
    /// address `address_of` returns. `address_of` returns `None` if the failure needs a pass through the VIP, or the check is gone.
    pub(super) fn start(
        &mut self,
        now: Instant,
        next_id: &mut CheckId,
        latest: impl Fn(CheckId) -> Latest,
        address_of: impl Fn(CheckId) -> Option<IpAddr>,
    ) -> Vec<(CheckId, CheckId)> {
        let mut started = Vec::new();
        while self.timeout().is_some_and(|start| start <= now) {
            let Some((_, name)) = self.starts.pop_first() else { break };
            let Some(group) = self.groups.get_mut(&name) else { continue };
            let mut suspects = mem::take(&mut group.suspects);
            let mut others = group.select(|id| latest(id) == Latest::Pass);
            if others.is_empty()
                && let Some(address) = suspects.iter().find_map(|id| address_of(*id))
            {
                group.interrupt_paths(now);
                suspects.retain(|id| address_of(*id).is_some());
                let answering =
                    neighbours(&self.by_address, address).filter(|id| latest(*id) != Latest::Silence);
                others = spread(answering, ROUND);
                others.extend(spread(neighbours(&self.unchecked, address), UNCHECKED));
            }

            let checks: Vec<_> = others.into_iter().map(|other| (next_id.take(), other)).collect();
            group.last_start = Some(now);
            let needs_pass = suspects.iter().any(|id| address_of(*id).is_none());
            if checks.is_empty() {
                if needs_pass {
                    group.interrupt_paths(now)
                } else {
                    group.interrupt(now)
                }
                continue;
            }

            let running: BTreeSet<_> = checks.iter().map(|(id, _)| *id).collect();
            self.running.extend(running.iter().map(|id| (*id, Arc::clone(&name))));
            group.round = Some(Round { suspects, running, needs_pass });
            started.extend(checks);
        }
        started
    }

    /// Takes the result of an extra probe that tests the director's network after a failure. Only the first answer in each round is
    /// returned.
    pub(super) fn finish(&mut self, now: Instant, id: CheckId, outcome: &Outcome) -> Option<Answer> {
        let name = self.running.remove(&id)?;
        let group = self.groups.get_mut(&name)?;
        let round = group.round.as_mut()?;
        let passed = if round.needs_pass { outcome.code.passed() } else { outcome.is_answer() };
        let was_in_round = round.running.remove(&id);
        let is_decided = passed || round.running.is_empty();
        if !was_in_round || !is_decided {
            return None;
        }

        let round = group.round.take()?;
        if !group.suspects.is_empty() {
            self.starts.insert((group.next_start(now), name));
        }
        if !passed {
            group.interrupt(now);
            return None;
        }
        let latest = if round.needs_pass { &mut group.path_interruption } else { &mut group.interruption };
        if let Some(interruption) = latest {
            interruption.first_answer.get_or_insert(now);
        }
        Some(Answer { suspects: round.suspects, interruption: *latest })
    }
}

impl Group {
    /// Selects the members for a round. It takes evenly spaced samples until enough members pass, or none is left.
    fn select(&self, passes: impl Fn(CheckId) -> bool) -> Vec<CheckId> {
        let stride = self.members.len().div_ceil(SAMPLE);
        let mut passing = Vec::new();
        for offset in 0..stride {
            passing.extend(self.members.iter().skip(offset).step_by(stride).filter(|id| passes(**id)));
            if passing.len() >= ROUND {
                break;
            }
        }
        spread(passing.into_iter(), ROUND)
    }

    fn next_start(&self, now: Instant) -> Instant {
        self.last_start.map_or(now, |start| now.max(start + PAUSE))
    }

    fn interrupt(&mut self, now: Instant) {
        self.interrupt_paths(now);
        self.interruption = self.path_interruption;
    }

    fn interrupt_paths(&mut self, now: Instant) {
        self.path_interruption = Some(Interruption { last_silence: now, first_answer: None });
    }
}

/// Selects `count` hosts from all over the list, since hosts that are close in the list are more likely to die together.
fn spread(hosts: impl Iterator<Item = CheckId>, count: usize) -> Vec<CheckId> {
    let hosts: Vec<_> = hosts.collect();
    hosts.iter().copied().step_by((hosts.len() / count).max(1)).take(count).collect()
}

/// The checks in the same /24 or /64 as an address. This director probably reaches their hosts over the same link.
fn neighbours(by_address: &[(IpAddr, CheckId)], address: IpAddr) -> impl Iterator<Item = CheckId> {
    let network = |address: IpAddr| match address {
        IpAddr::V4(v4) => (false, u128::from(v4.to_bits() >> 8)),
        IpAddr::V6(v6) => (true, v6.to_bits() >> 64),
    };
    let first = by_address.partition_point(|(other, _)| network(*other) < network(address));
    let same =
        by_address.iter().skip(first).take_while(move |(other, _)| network(*other) == network(address));
    same.take(MAX_NEIGHBOURS).map(|(_, id)| *id)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_large_service_is_only_searched_until_enough_members_pass() {
        let group = Group { members: (0..6400).map(CheckId).collect(), ..Group::default() };
        let considered = Cell::new(0);
        let selected = group.select(|_| {
            considered.set(considered.get() + 1);
            true
        });
        assert_eq!(selected, [0, 2100, 4200].map(CheckId));
        assert_eq!(considered.get(), SAMPLE);
        assert_eq!(group.select(|id| id.0 == 1 || id.0 == 6399), [1, 6399].map(CheckId));
    }
}
