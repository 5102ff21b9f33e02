//! The holder and the grantors of a lease.

use std::collections::BTreeMap;

use super::*;
use crate::cib::{Cib, Declaration};
use crate::core::Settings;
use crate::core::quorum::Electorate;
use crate::types::{NodeSet, Placement, PlacementReason, PlacementRevision, Role};

const VIP: VipId = VipId::from_bits(1);
const LEASE: Duration = Duration::from_secs(1);
const MAJORITY: Quorum = Quorum { voters: NodeSet::from_bits(0b111), acquire: 2, keep: 2, partner: None };

fn node(index: usize) -> NodeId {
    NodeId::new(index).unwrap()
}

/// Three nodes; this one is the first.
fn env(milliseconds: u64) -> Env {
    let nodes = ["a", "b", "c"].map(|name| (name.to_owned(), Role::Director)).to_vec();
    let settings = Settings {
        ids: Vec::new(),
        me: node(0),
        links: 1,
        keepalive: LEASE / 5,
        warntime: LEASE / 2,
        deadtime: LEASE,
        initdead: LEASE * 5,
        declaration: Declaration { nodes, ..Declaration::default() },
        tie_break: None,
        pings: false,
        dampen: LEASE * 2,
        dampens_lost_network: false,
    };
    let now = at(milliseconds);
    let voters = Electorate::new(&Cib::default(), &settings);
    Env { now, started: BootTime::default(), settings, voters, disabled: None }
}

fn at(milliseconds: u64) -> BootTime {
    BootTime::from_origin(Duration::from_millis(milliseconds))
}

fn placed_at(owner: usize) -> Placements {
    let placement = Placement { vip: VIP, owner: Some(node(owner)), reason: PlacementReason::Unowned };
    Placements { revision: PlacementRevision::default(), vips: vec![placement] }
}

fn outputs(out: &mut Outbox) -> Vec<String> {
    let outputs = std::iter::from_fn(|| out.pop()).filter(|output| !matches!(output, Output::Notice(_)));
    outputs.map(|output| format!("{output:?}").split('(').next().unwrap().to_owned()).collect()
}

/// A lease that this node and another one granted for heartbeat 1, sent at 0 ms.
fn held(out: &mut Outbox) -> Leases {
    let mut leases = Leases::default();
    leases.request(&[VIP], 0, out);
    let env = env(10);
    for by in [0, 1] {
        leases.granted(&env, node(by), 1, &[VIP], at(0) + usable(&env, LEASE));
    }
    leases.update(&env, &[VIP], MAJORITY, out);
    assert_eq!(outputs(out), ["Acquire"]);
    leases
}

#[test]
fn a_lease_needs_a_majority_of_grants() {
    let mut out = Outbox::new();
    let mut leases = Leases::default();
    leases.request(&[VIP], 0, &mut out);
    leases.granted(&env(10), node(1), 1, &[VIP], at(890));
    leases.update(&env(10), &[VIP], MAJORITY, &mut out);
    assert_eq!((outputs(&mut out), leases.end(VIP, MAJORITY)), (vec![], None));
}

#[test]
fn a_vip_is_released_before_it_is_granted_to_another_node() {
    let mut out = Outbox::new();
    let mut leases = held(&mut out);
    assert_eq!(leases.end(VIP, MAJORITY), Some(at(890)));
    leases.expire(&env(889), MAJORITY, &mut out);
    assert_eq!(outputs(&mut out), Vec::<String>::new());
    leases.expire(&env(890), MAJORITY, &mut out);
    assert_eq!(outputs(&mut out), ["Release"]);

    let mut grantor = Grantor::new(at(0));
    grantor.grant(at(1), node(0), &[VIP], LEASE);
    let grantable = |milliseconds| grantor.grantable(&env(milliseconds), node(2), &[VIP], &placed_at(2));
    assert_eq!((grantable(1_010), grantable(1_011)), (vec![], vec![VIP]));
}

#[test]
fn a_lease_is_requested_until_the_addresses_are_removed() {
    let mut out = Outbox::new();
    let mut leases = held(&mut out);
    leases.update(&env(20), &[], MAJORITY, &mut out);
    assert_eq!(outputs(&mut out), ["Release"]);
    assert_eq!((leases.requests(), leases.end(VIP, MAJORITY)), (vec![VIP], None));
    leases.released(VIP, &mut out);
    assert_eq!(leases.requests(), []);
}

#[test]
fn grants_before_a_release_do_not_count_for_the_next_lease() {
    let mut out = Outbox::new();
    let mut leases = held(&mut out);
    leases.update(&env(20), &[], MAJORITY, &mut out);
    leases.released(VIP, &mut out);
    leases.request(&[VIP], 5, &mut out);
    for (heartbeat, end) in [(4, None), (5, Some(at(900)))] {
        for by in [0, 1] {
            leases.granted(&env(30), node(by), heartbeat, &[VIP], at(900));
        }
        leases.update(&env(30), &[VIP], MAJORITY, &mut out);
        assert_eq!(leases.end(VIP, MAJORITY), end, "heartbeat {heartbeat}");
    }
}

#[test]
fn a_grantor_frees_a_vip_that_its_holder_no_longer_requests() {
    let mut grantor = Grantor::new(at(0));
    grantor.grant(at(0), node(1), &[VIP], LEASE);
    grantor.retain_requested(node(2), &[]);
    assert_eq!(grantor.grantable(&env(10), node(2), &[VIP], &placed_at(2)), []);
    grantor.retain_requested(node(1), &[]);
    assert_eq!(grantor.grantable(&env(10), node(2), &[VIP], &placed_at(2)), [VIP]);
}

#[test]
fn a_renamed_vip_waits_for_the_lease_on_its_former_name() {
    let former_name = VipId::from_bits(2);
    let mut grantor = Grantor::new(at(0));
    grantor.grant(at(0), node(1), &[former_name], LEASE);
    assert_eq!(grantor.grantable(&env(1_009), node(2), &[VIP], &placed_at(2)), []);
    assert_eq!(grantor.grantable(&env(1_010), node(2), &[VIP], &placed_at(2)), [VIP]);
    assert_eq!(grantor.timeouts(&placed_at(2)).max(), Some(at(1_010)));
    assert_eq!(grantor.grantable(&env(10), node(1), &[VIP], &placed_at(1)), [VIP], "the same owner");

    grantor.grant(at(0), node(2), &[VIP], LEASE);
    assert_eq!(grantor.grantable(&env(10), node(2), &[VIP], &placed_at(2)), [VIP], "a renewal");
}

#[test]
fn a_shorter_lease_does_not_shorten_an_earlier_grant() {
    let mut grantor = Grantor::new(at(0));
    grantor.grant(at(0), node(1), &[VIP], LEASE * 3);
    grantor.grant(at(0), node(1), &[VIP], LEASE);
    assert_eq!(grantor.grantable(&env(2_000), node(2), &[VIP], &placed_at(2)), []);
}

#[test]
fn a_restarted_node_waits_for_the_end_of_earlier_grants() {
    let grantor = Grantor::new(at(1_000));
    let grantable = |milliseconds| grantor.grantable(&env(milliseconds), node(1), &[VIP], &placed_at(1));
    assert_eq!((grantable(999), grantable(1_000)), (vec![], vec![VIP]));
}

#[test]
fn a_majority_ends_with_the_earliest_of_its_grants() {
    let ends = BTreeMap::from([(0, 300), (1, 100), (2, 200)]);
    let mut grants = Grants::default();
    for (index, end) in ends {
        grants[index] = Some(at(end));
    }
    let majorities = [0, 1, 2, 3, 4].map(|votes| granted_by(&grants, MAJORITY.voters, votes));
    assert_eq!(majorities, [None, Some(at(300)), Some(at(200)), Some(at(100)), None]);
}
