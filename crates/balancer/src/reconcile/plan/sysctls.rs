//! Sets sysctls, and restores their former values, also of those that the kernel [overwrites](Sysctl::overwritten_by) meanwhile.

use std::collections::BTreeMap;

use kernel::sysctl::{Sysctl, Value};
use kernel::{KernelChange, KernelState};

use crate::reconcile::desired::Desired;
use crate::reconcile::state::State;

type Values = BTreeMap<Sysctl, Value>;

fn differs(sysctl: &Sysctl, one: &Values, other: &Values) -> bool {
    one.get(sysctl).zip(other.get(sysctl)).is_some_and(|(one, other)| one != other)
}

/// Whether a sysctl must be written: its value is wrong, or writing another sysctl will overwrite it.
fn is_due(sysctl: &Sysctl, wanted: &Values, current: &Values) -> bool {
    let is_overwritten = sysctl.overwritten_by().is_some_and(|other| differs(&other, wanted, current));
    differs(sysctl, wanted, current) || (is_overwritten && current.contains_key(sysctl))
}

/// The sysctl writes that lead from the current to the wanted values. A sysctl comes after the one that overwrites it.
pub(super) fn changes(wanted: &Values, current: &Values) -> Vec<KernelChange> {
    let mut changed: Vec<_> = wanted.iter().filter(|(sysctl, _)| is_due(sysctl, wanted, current)).collect();
    // Switching IPv6 forwarding on deletes the advertised default routes of all interfaces whose `accept_ra` is not 2 yet.
    if wanted.get(&Sysctl::Ipv6Forward) == Some(&true.into()) {
        changed.sort_by_key(|(sysctl, _)| !matches!(sysctl, Sysctl::AcceptRa(_)));
    }
    changed.into_iter().map(|(sysctl, value)| KernelChange::Sysctl(sysctl.clone(), value.clone())).collect()
}

/// The changes that restore the original values of the sysctls that lvsd does not need any more.
pub(super) fn restoration(state: &State, desired: &Desired, observed: &KernelState) -> Vec<KernelChange> {
    let mut unneeded = state.sysctls.clone();
    unneeded.retain(|sysctl, _| !is_needed(sysctl, desired));
    changes(&unneeded, &observed.sysctls)
}

/// Records the original values of the sysctls that are about to be changed.
pub(super) fn claim(state: &mut State, desired: &Desired, observed: &KernelState) {
    let is_new = |sysctl: &Sysctl| {
        !state.sysctls.contains_key(sysctl) && differs(sysctl, &desired.sysctls, &observed.sysctls)
    };
    let mut former = observed.sysctls.clone();
    former.retain(|sysctl, _| is_new(sysctl.overwritten_by().as_ref().unwrap_or(sysctl)));
    state.sysctls.append(&mut former);
}

/// Forgets the original values of the sysctls that have been restored.
pub(super) fn disown(state: &mut State, desired: &Desired, observed: &KernelState) {
    let former = state.sysctls.clone();
    state
        .sysctls
        .retain(|sysctl, _| is_needed(sysctl, desired) || is_due(sysctl, &former, &observed.sysctls));
}

fn is_needed(sysctl: &Sysctl, desired: &Desired) -> bool {
    desired.sysctls.contains_key(sysctl.overwritten_by().as_ref().unwrap_or(sysctl))
}
