//! Keeps groups of addresses on one director if the source program did so without a directive. By itself, lvsd spreads VIPs.

use std::collections::BTreeSet;

use config::VipNetworks;
use failover::MAX_VIPS;
use ipvs::Forward;

use super::merge::Part;
use super::{Draft, Group};

/// What the source program does with groups that rank the directors alike.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::import) enum Affinity {
    /// Pacemaker spreads them, as lvsd does.
    #[default]
    None,
    /// VRRP elects the same master for them. Only a failed interface or a tracked object separates them.
    Interface,
    /// Heartbeat moves all resources of a node at once.
    Node,
}

impl Draft {
    /// Returns a number for each group. Groups with the same number always have the same owner.
    pub(super) fn keep_together(&mut self) -> Vec<usize> {
        let mut sets: Vec<usize> = (0..self.groups.len()).collect();
        // lvsd refuses more VIPs anyway, and the limit bounds the comparison of all pairs.
        if !self.is_cluster() || self.affinity == Affinity::None || self.groups.len() > MAX_VIPS {
            return sets;
        }

        let directors = self.directors();
        let ranks: Vec<_> = self.groups.iter().map(|group| ranks(group, &directors)).collect();
        let interfaces: Vec<_> = self.groups.iter().map(Group::interfaces).collect();
        let settings: Vec<_> = self.groups.iter().map(|group| (&group.keys, &group.monitors)).collect();
        let are_alike = |one: usize, other: usize| {
            ranks.get(one) == ranks.get(other) && settings.get(one) == settings.get(other)
        };
        for later in 0..sets.len() {
            for earlier in 0..later {
                let fail_together =
                    self.affinity == Affinity::Node || interfaces.get(earlier) == interfaces.get(later);
                if fail_together && are_alike(earlier, later) {
                    join(&mut sets, earlier, later);
                }
            }
        }

        for NatPair { vip, gateway } in self.nat_pairs() {
            if sets.get(vip) == sets.get(gateway) || !are_alike(vip, gateway) {
                continue;
            }
            join(&mut sets, vip, gateway);
            if let Some((vip, gateway)) = self.groups.get(vip).zip(self.groups.get(gateway)) {
                let advice = format!(
                    "as the gateway for NAT, it now stays with {} also when only one of their interfaces fails; take `with` out if \
                     the realservers have another gateway",
                    vip.title()
                );
                self.notes.add(&gateway.at, gateway.title(), advice);
            }
        }

        for ((group, own_ranks), own_set) in self.groups.iter_mut().zip(&ranks).zip(&sets) {
            group.is_colocated =
                ranks.iter().zip(&sets).any(|(ranks, set)| ranks == own_ranks && set != own_set);
        }
        sets
    }

    fn nat_pairs(&self) -> BTreeSet<NatPair> {
        let networks = VipNetworks::new(
            self.groups.iter().map(|group| group.addresses.iter().map(|address| address.net)),
        );
        let mut pairs = BTreeSet::new();
        for service in &self.services {
            let Some(vip) = service.address().and_then(|address| networks.vip_at(address)) else { continue };
            let by_nat =
                service.realservers.iter().filter(|server| server.destination.forward == Forward::Masquerade);
            let gateways = by_nat.flat_map(|server| networks.gateways_of(server.endpoint.address()));
            pairs.extend(gateways.map(|gateway| NatPair { vip, gateway }));
        }
        pairs
    }
}

/// The positions of a group with a NAT service, and of a group in the network of its realservers.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NatPair {
    vip: usize,
    gateway: usize,
}

/// Groups with equal values elect the same director.
#[derive(PartialEq, Eq)]
enum Ranks {
    /// For each director, how many others the group prefers to it.
    Known(Vec<usize>),
    /// The files of other directors are missing. Instances that differ in the given file can have different masters.
    Assumed { scores: Vec<i32>, starts_as_master: bool },
}

fn ranks(group: &Group, directors: &[String]) -> Ranks {
    let scores: Vec<i32> = directors.iter().map(|director| group.score(director)).collect();
    if group.has_assumed_scores {
        return Ranks::Assumed { scores, starts_as_master: group.starts_as_master };
    }
    let mut sorted = scores.clone();
    sorted.sort_unstable();
    let ranks = scores.iter().map(|own| sorted.len() - sorted.partition_point(|score| score <= own));
    Ranks::Known(ranks.collect())
}

/// Unites the sets of the groups at two positions.
fn join(sets: &mut [usize], one: usize, other: usize) {
    let Some((&kept, &replaced)) = sets.get(one).zip(sets.get(other)) else { return };
    for set in sets.iter_mut().filter(|set| **set == replaced) {
        *set = kept;
    }
}
