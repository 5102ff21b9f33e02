//! Which realservers of a service get connections, and with which weight.
//!
//! Three things decide: what the health checks found, the operator's overrides, and the service's [`Policy`]. `ServingSet::decide` takes
//! each realserver as a `Member`, and returns a `Decision` from which the daemon derives the IPVS table. It does no I/O and gets the time
//! as an argument.
//!
//! A realserver that is down is removed or quiesced (`OnFailure`), unless `min_serving` needs it: then it is *held* in service. It is
//! released when enough other realservers are *proven*, that is, have been up for `release_delay`. Backups serve only while too few
//! realservers of a better priority do. A `Substitute` can stand in while too few members serve.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::slow_start::SlowStart;
use crate::{Expiry, FailureKind, Health, Override, TableEntry};

/// How a service treats its realservers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// What happens to a realserver whose checks fail.
    pub on_failure: OnFailure,
    /// When the connections of a dead realserver end.
    pub expiry: Expiry,
    /// How many realservers serve at least, even if their checks fail.
    pub min_serving: MinServing,
    /// How long the weight of a realserver that comes up takes to rise to its full value.
    pub slow_start: Option<Duration>,
    /// How long a new realserver waits for its first check results while other realservers are up. After that, it serves unchecked.
    pub first_check_grace: Duration,
    /// How long another realserver must be up before it replaces a failing one that serves because of `min_serving`.
    pub release_delay: Duration,
    /// Whether the service has a fallback (sorry server), which serves while no realserver does.
    pub has_fallback: bool,
}

/// The servers that stand in for a service's realservers while too few of them serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Substitute {
    /// Realservers that were removed from the service, but keep serving until enough of its current realservers do.
    Retiring,
    /// No realserver serves, so the fallback server does, if the service has one.
    Fallback,
}

/// What happens to a realserver whose checks fail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum OnFailure {
    /// The realserver is removed from the IPVS table.
    #[default]
    Remove,
    /// The realserver stays in the IPVS table with weight 0.
    Quiesce,
}

/// The minimum number of a service's realservers that stay in service, even if their checks fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MinServing {
    /// The minimum of serving realservers as an absolute number.
    Count(u32),
    /// The minimum of serving realservers as a percentage of those that are enabled, have a weight and are no backups, rounded up.
    Percent(u8),
}

impl Default for MinServing {
    fn default() -> Self {
        Self::Count(0)
    }
}

impl MinServing {
    fn count<K>(self, eligible: &[(K, &Member)]) -> usize {
        let priorities = || eligible.iter().map(|(_, member)| member.priority);
        match self {
            Self::Count(count) => usize::try_from(count).unwrap_or(usize::MAX).min(eligible.len()),
            Self::Percent(percent) => {
                let best = priorities().min();
                let primaries = priorities().filter(|priority| Some(*priority) == best).count();
                primaries.saturating_mul(percent.min(100).into()).div_ceil(100)
            }
        }
    }
}

/// A realserver of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// The realserver's full weight. With weight 0 it gets no new connections and does not count as serving.
    pub weight: u32,
    /// The realserver serves only while too few realservers with a lower priority number do (RFC 2782).
    pub priority: u16,
    /// Whether the realserver serves only IPv6 clients. Each address family has its own backups.
    pub is_ipv6: bool,
    /// The operator's override, or what the realserver has asked for.
    pub overridden: Option<Override>,
    /// The realserver's health according to its checks.
    pub health: Health,
    /// When the realserver's health last changed. `None` if the realserver has no checks, so that its health cannot change.
    pub since: Option<Instant>,
    /// How the realserver has failed and when that was confirmed, if it is dead.
    pub failure: Option<(FailureKind, Instant)>,
}

impl Member {
    /// Whether the realserver may serve if its checks pass.
    fn is_eligible(&self) -> bool {
        self.overridden.is_none() && self.weight > 0
    }

    fn is_unchanged_for(&self, duration: Duration, now: Instant) -> bool {
        self.since.is_none_or(|since| now.saturating_duration_since(since) >= duration)
    }

    /// Whether the realserver has been up for `release_delay`, so that it can replace a failing realserver.
    fn is_proven(&self, policy: &Policy, now: Instant) -> bool {
        self.health == Health::Up && self.is_unchanged_for(policy.release_delay, now)
    }
}

/// The decision which realservers of a service get connections, and with which weights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision<K> {
    /// The state of each realserver.
    pub members: BTreeMap<K, MemberState>,
    /// How many realservers serve at least, even if their checks fail.
    pub min_serving: usize,
    /// The servers that stand in because too few realservers serve, or none.
    pub substitute: Option<Substitute>,
}

/// The IPVS entry and the status that were decided for a realserver, with the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberState {
    /// The realserver's entry in the IPVS table.
    pub entry: TableEntry,
    /// The realserver's status as users see it, such as up, down or draining.
    pub status: Status,
    /// Why the realserver has this entry and status.
    pub reason: Reason,
    /// [`Member::weight`]: the realserver's weight in the IPVS table when it serves and is not in slow start.
    pub full_weight: u32,
    /// Whether the realserver has been dead for so long that its connections are to be expired.
    pub is_expired: bool,
}

impl MemberState {
    /// The state of a realserver that serves, with `reduced_weight` during its slow start.
    fn serving(member: &Member, reduced_weight: Option<u32>) -> Self {
        let (status, reason) = match member.health {
            Health::Up if reduced_weight.is_some() => (Status::Up, Reason::SlowStart),
            Health::Up => (Status::Up, Reason::Passing),
            Health::Unknown => (Status::Probing, Reason::Unchecked),
            Health::Down => (Status::Held, Reason::TooFewOthers),
        };
        Self {
            entry: TableEntry::Serving { weight: reduced_weight.unwrap_or(member.weight) },
            status,
            reason,
            full_weight: member.weight,
            is_expired: false,
        }
    }

    /// The state of a realserver that does not serve. A backup, or a realserver that awaits its first checks, is quiesced if it already has
    /// an IPVS entry, so that it keeps its connections.
    fn not_serving(member: &Member, on_failure: OnFailure, has_entry: bool) -> Self {
        let failed = match on_failure {
            OnFailure::Remove => TableEntry::Absent,
            OnFailure::Quiesce => TableEntry::Quiesced,
        };
        let waiting = if has_entry { TableEntry::Quiesced } else { TableEntry::Absent };
        let (entry, status, reason) = match (member.overridden, member.health, member.weight) {
            (Some(Override::Drain), _, _) => (TableEntry::Quiesced, Status::Draining, Reason::Overridden),
            (Some(Override::Maintenance), _, _) => {
                (TableEntry::Quiesced, Status::Disabled, Reason::Overridden)
            }
            (Some(Override::Disable), _, _) => (TableEntry::Absent, Status::Disabled, Reason::Overridden),
            (None, Health::Down, _) => (failed, Status::Down, Reason::Failing),
            (None, Health::Unknown, 0) => (TableEntry::Quiesced, Status::Probing, Reason::NoWeight),
            (None, Health::Unknown, _) => (waiting, Status::Probing, Reason::AwaitingFirstChecks),
            (None, Health::Up, 0) => (TableEntry::Quiesced, Status::Up, Reason::NoWeight),
            (None, Health::Up, _) => (waiting, Status::Up, Reason::Backup),
        };
        Self { entry, status, reason, full_weight: member.weight, is_expired: false }
    }
}

/// The status of a realserver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Status {
    /// The realserver's first checks have not decided its health yet.
    Probing,
    /// The realserver's checks pass.
    Up,
    /// The realserver's checks fail.
    Down,
    /// The realserver is draining, at an operator's request or its own.
    Draining,
    /// The realserver is disabled or in maintenance, at an operator's request or its own.
    Disabled,
    /// The realserver is kept in service although its checks fail.
    Held,
}

/// Why a realserver has its state. Displays as a sentence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::Display)]
pub enum Reason {
    /// The realserver's checks pass.
    #[strum(to_string = "its checks pass")]
    Passing,
    /// The realserver's checks pass, and slow start is still raising its weight.
    #[strum(to_string = "its checks pass; its weight increases in steps")]
    SlowStart,
    /// The realserver is new, and waits for its first checks while other servers serve.
    #[strum(to_string = "its first checks have not finished")]
    AwaitingFirstChecks,
    /// The realserver serves before its first checks have a result: no other was up, too few served, or `first_check_grace` has passed.
    #[strum(to_string = "it serves until its first checks fail")]
    Unchecked,
    /// The realserver's checks fail.
    #[strum(to_string = "its checks fail")]
    Failing,
    /// The realserver serves despite failing checks, because too few other realservers serve or have been up for `release_delay`.
    #[strum(to_string = "its checks fail; it serves because too few others do")]
    TooFewOthers,
    /// The realserver serves although its checks through the VIP fail, because no other realserver passes them either.
    #[strum(to_string = "its checks fail; it serves because no other one passes through the vip")]
    NoPathWorks,
    /// An override has taken the realserver out of service, see [`Member::overridden`].
    #[strum(to_string = "it was taken out of service")]
    Overridden,
    /// The realserver's full weight is 0.
    #[strum(to_string = "its weight is 0")]
    NoWeight,
    /// The realserver is an unused backup: enough realservers with a lower [`Member::priority`] serve.
    #[strum(to_string = "it is a backup; enough realservers with a better priority serve")]
    Backup,
}

/// The realservers of a service that get connections. A decision depends on the one before: a realserver that serves
/// continues to until there is a reason against it.
#[derive(Clone, Debug)]
pub struct ServingSet<K> {
    /// The realservers that serve by the latest decision, or by the IPVS table; `None` before either is known.
    serving: Option<BTreeMap<K, ServingMember>>,
    /// The realservers that have an IPVS entry with weight 0.
    quiesced: BTreeSet<K>,
    substitute: Option<Substitute>,
    timeout: Option<Instant>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ServingMember {
    /// Whether the realserver serves although its checks fail.
    held: bool,
    slow_start: Option<SlowStart>,
}

impl<K> Default for ServingSet<K> {
    fn default() -> Self {
        Self { serving: None, quiesced: BTreeSet::new(), substitute: None, timeout: None }
    }
}

impl<K: Ord + Clone> ServingSet<K> {
    /// Learns from the IPVS table which realservers serve now, after a start or when realservers were replaced. `entries` has the weight of
    /// each realserver that is in the table.
    pub fn observe(&mut self, entries: &BTreeMap<K, u32>, substitute: Option<Substitute>) {
        let mut previous = self.serving.take().unwrap_or_default();
        let (serving, quiesced): (Vec<_>, Vec<_>) = entries.iter().partition(|(_, weight)| **weight > 0);
        let member = |(key, _): (&K, _)| (key.clone(), previous.remove(key).unwrap_or_default());
        self.serving = Some(serving.into_iter().map(member).collect());
        self.quiesced = quiesced.into_iter().map(|(key, _)| key.clone()).collect();
        self.substitute = substitute;
    }

    /// Records that neither removed realservers nor the fallback server stand in for the service's realservers any more.
    pub fn forget_substitute(&mut self) {
        self.substitute = None;
    }

    /// Decides which realservers serve. A repeated call with the same arguments returns the same decision.
    pub fn decide(
        &mut self,
        now: Instant,
        policy: &Policy,
        members: impl IntoIterator<Item = (K, Member)>,
    ) -> Decision<K> {
        let members: BTreeMap<K, Member> = members.into_iter().collect();
        let is_first = self.serving.is_none();
        let previous = self.serving.take().unwrap_or_default();
        let selection = Selection::new(now, policy, &members, &previous, self.substitute);

        let mut serving = BTreeMap::new();
        let mut timeout = selection.timeout(now, policy);
        for (key, member, held) in selection.serving() {
            let mut slow_start = match previous.get(key) {
                Some(previous) => previous.slow_start,
                None if member.health == Health::Up && !is_first => Some(SlowStart::new(now)),
                None => None,
            };
            let next_step = slow_start.and_then(|ramp| ramp.next_step(now, policy.slow_start, member.weight));
            match next_step {
                Some(step) => timeout = Some(timeout.map_or(step, |earliest| earliest.min(step))),
                None => slow_start = None,
            }
            serving.insert(key.clone(), ServingMember { held, slow_start });
        }
        let min_serving = selection.min_serving;
        let substitute = if selection.has_retiring {
            Some(Substitute::Retiring)
        } else if serving.is_empty() {
            Some(Substitute::Fallback)
        } else {
            None
        };

        let state = |(key, member): (K, Member)| {
            let mut state = if let Some(ServingMember { slow_start, .. }) = serving.get(&key) {
                let weight = slow_start.map(|ramp| ramp.weight(now, policy.slow_start, member.weight));
                MemberState::serving(&member, weight)
            } else {
                let has_entry = self.quiesced.contains(&key) || previous.contains_key(&key);
                MemberState::not_serving(&member, policy.on_failure, has_entry)
            };
            let deadline = match (member.since, member.failure) {
                (Some(down_since), Some(failure)) => policy.expiry.deadline(state.entry, down_since, failure),
                _ => None,
            };
            state.is_expired = deadline.is_some_and(|deadline| deadline <= now);
            if !state.is_expired
                && let Some(deadline) = deadline
            {
                timeout = Some(timeout.map_or(deadline, |earliest| earliest.min(deadline)));
            }
            (key, state)
        };
        let members: BTreeMap<K, MemberState> = members.into_iter().map(state).collect();

        let quiesced = members.iter().filter(|(_, state)| state.entry == TableEntry::Quiesced);
        self.quiesced = quiesced.map(|(key, _)| key.clone()).collect();
        self.serving = Some(serving);
        self.substitute = substitute;
        self.timeout = timeout;
        Decision { members, min_serving, substitute }
    }

    /// When a timer may next change which realservers serve, their weights or the expiry of their connections, without any new check
    /// result.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.timeout
    }
}

/// The eligible realservers of a service, by whether and why they serve.
struct Selection<'a, K> {
    min_serving: usize,
    /// Whether realservers that left the service still serve.
    has_retiring: bool,
    /// The realservers that serve because they are up, or not known to be down.
    regular: Vec<(&'a K, &'a Member)>,
    /// The realservers that serve although their checks fail, to satisfy `min_serving`.
    held: Vec<(&'a K, &'a Member)>,
    /// The realservers that do not serve until their first checks have a result.
    waiting: Vec<(&'a K, &'a Member)>,
}

impl<'a, K: Ord> Selection<'a, K> {
    fn new(
        now: Instant,
        policy: &Policy,
        members: &'a BTreeMap<K, Member>,
        previous: &BTreeMap<K, ServingMember>,
        substitute: Option<Substitute>,
    ) -> Self {
        let mut eligible: Vec<_> = members.iter().filter(|(_, member)| member.is_eligible()).collect();
        let min_serving = policy.min_serving.count(&eligible);

        // The last priority that an address family needs to reach `min_serving`.
        // `u16::MAX` admits all backups if the family has too few usable realservers.
        let last_priority = |is_ipv6: bool| {
            let family = eligible.iter().filter(|(_, member)| member.is_ipv6 == is_ipv6);
            // At the first start no realserver has a result, so unchecked realservers count as usable. Otherwise the backups would serve
            // too.
            let usable = family.filter(|(key, member)| match member.health {
                Health::Unknown => previous.is_empty() || previous.contains_key(*key),
                health => health == Health::Up,
            });
            let mut priorities: Vec<_> = usable.map(|(_, member)| member.priority).collect();
            priorities.sort_unstable();
            priorities.get(min_serving.saturating_sub(1)).copied().unwrap_or(u16::MAX)
        };
        let last_ipv4 = last_priority(false);
        let last_ipv6 = last_priority(true);
        eligible.retain(|(_, member)| {
            let last = if member.is_ipv6 { last_ipv6 } else { last_ipv4 };
            member.priority <= last
        });

        let retiring_served = substitute == Some(Substitute::Retiring);
        let fallback_served = substitute == Some(Substitute::Fallback) && policy.has_fallback;
        let serves = |(key, member): &(&K, &Member)| match member.health {
            Health::Up => true,
            Health::Unknown => previous.contains_key(*key),
            Health::Down => false,
        };
        let anybody_serves = retiring_served || fallback_served || eligible.iter().any(serves);
        let mut regular = Vec::new();
        let mut waiting = Vec::new();
        let mut failing = Vec::new();
        for (key, member) in eligible {
            let serves_unchecked = !anybody_serves
                || previous.contains_key(key)
                || (!retiring_served && member.is_unchanged_for(policy.first_check_grace, now));
            let class = match member.health {
                Health::Up => &mut regular,
                Health::Unknown if serves_unchecked => &mut regular,
                Health::Unknown => &mut waiting,
                Health::Down => &mut failing,
            };
            class.push((key, member));
        }

        // Realservers that were removed from the service worked until then, so they are better than failing realservers. But they are not
        // checked any more: without `min_serving`, a fallback replaces them.
        let are_too_few = regular.len() < min_serving.max(1);
        let replace_failing = !failing.is_empty() && (min_serving > 0 || !policy.has_fallback);
        let has_retiring = retiring_served && are_too_few && (!waiting.is_empty() || replace_failing);
        if has_retiring {
            return Self { min_serving, has_retiring, regular, held: Vec::new(), waiting };
        }

        // An unchecked realserver is more likely to work than a failing one, but does not replace one that is already kept in service for
        // `min_serving`.
        // `was_held` is `None` for a realserver that did not serve, and `Some(false)` for one that served regularly.
        let was_held = |key: &K| previous.get(key).map(|member| member.held);
        let held_before = failing.iter().filter(|(key, _)| was_held(key) == Some(true)).count();
        let proven = regular.iter().filter(|(_, member)| member.is_proven(policy, now)).count();
        let missing = min_serving.saturating_sub(regular.len() + held_before);
        waiting.sort_by_key(|(_, member)| member.since);
        regular.extend(waiting.drain(..missing.min(waiting.len())));

        // Failing realservers are held in service as soon as too few realservers serve, and released when enough realservers have been up
        // for `release_delay`. The order of preference: realservers already held, then realservers that served until now, then the last to
        // fail.
        let fewest = min_serving.saturating_sub(regular.len());
        let most = min_serving.saturating_sub(proven);
        failing.sort_by_key(|(key, member)| Reverse((was_held(key), member.since)));
        failing.truncate(held_before.min(most).max(fewest));
        Self { min_serving, has_retiring, regular, held: failing, waiting }
    }

    /// The realservers that serve, and whether each is kept in service despite failing checks.
    fn serving(&self) -> impl Iterator<Item = (&'a K, &'a Member, bool)> {
        let regular = self.regular.iter().map(|&(key, member)| (key, member, false));
        regular.chain(self.held.iter().map(|&(key, member)| (key, member, true)))
    }

    /// When time alone may change which realservers of the service serve.
    fn timeout(&self, now: Instant, policy: &Policy) -> Option<Instant> {
        let waiting = if self.has_retiring { &[] } else { self.waiting.as_slice() };
        let grace_ends =
            waiting.iter().map(|(_, member)| member.since?.checked_add(policy.first_check_grace));
        let unproven = self.regular.iter().filter(|(_, member)| {
            !self.held.is_empty() && member.health == Health::Up && !member.is_proven(policy, now)
        });
        let proven_at = unproven.map(|(_, member)| member.since?.checked_add(policy.release_delay));
        grace_ends.chain(proven_at).flatten().min()
    }
}
