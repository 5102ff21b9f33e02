mod lookup_table;

use std::collections::BTreeMap;
use std::time::Duration;

use config::Interface;
use ipvs::{Forward, Protocol, Scheduler, Service};
use kernel::Link;
use kernel::fake::make_change;
use kernel::sysctl::{Sysctl, Value};

use super::super::describe::{differences, summary};
use super::*;
use crate::reconcile::desired::ServiceInfo;

pub(in crate::reconcile) const TIMEOUT: Duration = Duration::from_secs(60);

pub(in crate::reconcile) fn id(text: &str) -> ServiceId {
    text.parse().unwrap()
}

pub(in crate::reconcile) fn endpoint(text: &str) -> Endpoint {
    text.parse().unwrap()
}

fn table(services: &[(&str, &[(&str, u32)])]) -> Table {
    let destinations = |list: &[(&str, u32)]| {
        let destination = |weight| Destination {
            weight: Weight::new(weight).unwrap(),
            ..Destination::new(Forward::Masquerade)
        };
        list.iter().map(|(text, weight)| (endpoint(text), destination(*weight))).collect()
    };
    let service = || Service::new(Scheduler::new("rr").unwrap());
    services
        .iter()
        .map(|(text, list)| (id(text), ServiceEntry { service: service(), destinations: destinations(list) }))
        .collect()
}

pub(in crate::reconcile) fn wanted(services: &[(&str, &[(&str, u32)])]) -> Desired {
    let table = table(services);
    let about = |bound: &ServiceEntry| ServiceInfo {
        name: Name::new("web").unwrap(),
        drain_timeout: TIMEOUT,
        expires_at_once: false,
        members: Arc::new(bound.destinations.keys().copied().collect()),
    };
    let services = table.iter().map(|(id, bound)| (*id, about(bound))).collect();
    Desired { table, services, ..Desired::default() }
}

pub(in crate::reconcile) fn kernel_state(services: &[(&str, &[(&str, u32)])]) -> KernelState {
    KernelState { table: table(services), ..KernelState::default() }
}

/// Applies the steps as the kernel would.
pub(in crate::reconcile) fn apply_changes(actual: &KernelState, steps: &[KernelChange]) -> KernelState {
    let mut actual = actual.clone();
    for step in steps {
        make_change(&mut actual, step);
    }
    actual
}

pub(in crate::reconcile) fn state_for(desired: &Desired, now: BootTime) -> State {
    let mut state = State::default();
    retarget(&mut state, desired, &KernelState::default(), now, false);
    state
}

pub(in crate::reconcile) const WEB: &str = "tcp 192.0.2.10:80";
pub(in crate::reconcile) const MAIL: &str = "tcp 192.0.2.10:25";
pub(in crate::reconcile) const ONE: &str = "10.0.0.1:80";
pub(in crate::reconcile) const TWO: &str = "10.0.0.2:80";

#[test]
fn a_correct_table_needs_no_changes() {
    let now = BootTime::now();
    let desired = wanted(&[(WEB, &[(ONE, 1)])]);
    assert_eq!(changes(&desired, &state_for(&desired, now), &kernel_state(&[(WEB, &[(ONE, 1)])]), now), []);
}

#[test]
fn foreign_services_are_kept() {
    let now = BootTime::now();
    let desired = wanted(&[(WEB, &[(ONE, 1)])]);
    let actual = kernel_state(&[(MAIL, &[(TWO, 3)])]);
    let after = apply_changes(&actual, &changes(&desired, &state_for(&desired, now), &actual, now));
    assert_eq!(after.table, table(&[(WEB, &[(ONE, 1)]), (MAIL, &[(TWO, 3)])]));
}

#[test]
fn a_removed_realserver_drains_until_its_last_connection_ends() {
    let now = BootTime::now();
    let mut state = state_for(&wanted(&[(WEB, &[(ONE, 1), (TWO, 1)])]), now);
    let desired = wanted(&[(WEB, &[(ONE, 1)])]);
    retarget(&mut state, &desired, &KernelState::default(), now, false);

    let mut actual = kernel_state(&[(WEB, &[(ONE, 1), (TWO, 1)])]);
    actual.connections.insert((id(WEB), endpoint(TWO)), 1);
    let mut actual = apply_changes(&actual, &changes(&desired, &state, &actual, now));
    assert_eq!(actual.table, table(&[(WEB, &[(ONE, 1), (TWO, 0)])]), "quiesced");
    assert_eq!(changes(&desired, &state, &actual, now), [], "it must not be removed");

    actual.connections.clear();
    let actual = apply_changes(&actual, &changes(&desired, &state, &actual, now));
    assert_eq!(actual.table, desired.table, "removed");
    disown(&mut state, &desired, &actual);
    assert_eq!(state, state_for(&desired, now), "the state must not contain it any more");
}

#[test]
fn an_idle_realserver_is_quiesced_before_its_removal() {
    let now = BootTime::now();
    let mut state = state_for(&wanted(&[(WEB, &[(ONE, 1), (TWO, 1)])]), now);
    let desired = wanted(&[(WEB, &[(ONE, 1)])]);
    retarget(&mut state, &desired, &KernelState::default(), now, false);

    let actual = kernel_state(&[(WEB, &[(ONE, 1), (TWO, 1)])]);
    let actual = apply_changes(&actual, &changes(&desired, &state, &actual, now));
    assert_eq!(
        actual.table,
        table(&[(WEB, &[(ONE, 1), (TWO, 0)])]),
        "a connection may have begun in the meantime"
    );
    assert_eq!(apply_changes(&actual, &changes(&desired, &state, &actual, now)).table, desired.table);
}

#[test]
fn a_drain_ends_at_its_timeout_or_on_request() {
    let now = BootTime::now();
    for (name, cut, wait) in [("timeout", false, TIMEOUT), ("cut", true, Duration::ZERO)] {
        let mut state = state_for(&wanted(&[(WEB, &[(ONE, 1), (TWO, 1)])]), now);
        let desired = wanted(&[(WEB, &[(ONE, 1)])]);
        retarget(&mut state, &desired, &KernelState::default(), now, cut);
        let mut actual = kernel_state(&[(WEB, &[(ONE, 1), (TWO, 0)])]);
        actual.connections.insert((id(WEB), endpoint(TWO)), 7);
        let steps = changes(&desired, &state, &actual, now + wait);
        assert_eq!(apply_changes(&actual, &steps).table, desired.table, "{name}");
    }
}

#[test]
fn a_reload_does_not_prolong_a_drain() {
    let now = BootTime::now();
    let mut state = state_for(&wanted(&[(WEB, &[(ONE, 1), (TWO, 1)])]), now);
    let desired = wanted(&[(WEB, &[(ONE, 1)])]);
    retarget(&mut state, &desired, &KernelState::default(), now, false);
    let first = state.clone();
    retarget(&mut state, &desired, &KernelState::default(), now + TIMEOUT / 2, false);
    assert_eq!(state, first);
}

#[test]
fn a_draining_realserver_that_returns_regains_its_weight() {
    let now = BootTime::now();
    let both = wanted(&[(WEB, &[(ONE, 1), (TWO, 5)])]);
    let mut state = state_for(&both, now);
    retarget(&mut state, &wanted(&[(WEB, &[(ONE, 1)])]), &KernelState::default(), now, false);
    retarget(&mut state, &both, &KernelState::default(), now, false);
    let actual = kernel_state(&[(WEB, &[(ONE, 1), (TWO, 0)])]);
    assert_eq!(apply_changes(&actual, &changes(&both, &state, &actual, now)).table, both.table);
    assert_eq!(state, state_for(&both, now));
}

#[test]
fn a_service_removed_while_the_daemon_was_stopped_is_drained() {
    let now = BootTime::now();
    let mut state = state_for(&wanted(&[(WEB, &[(ONE, 1)]), (MAIL, &[(TWO, 1)])]), now);
    let desired = wanted(&[(WEB, &[(ONE, 1)])]);
    retarget(&mut state, &desired, &KernelState::default(), now, false);

    let mut actual = kernel_state(&[(WEB, &[(ONE, 1)]), (MAIL, &[(TWO, 1)])]);
    for expected in [table(&[(WEB, &[(ONE, 1)]), (MAIL, &[(TWO, 0)])]), desired.table.clone()] {
        actual = apply_changes(&actual, &changes(&desired, &state, &actual, now));
        assert_eq!(actual.table, expected);
    }
    disown(&mut state, &desired, &actual);
    assert_eq!(state, state_for(&desired, now));
}

#[test]
fn a_foreign_realserver_in_our_service_is_removed_at_once() {
    let now = BootTime::now();
    let desired = wanted(&[(WEB, &[(ONE, 1)])]);
    let mut actual = kernel_state(&[(WEB, &[(ONE, 1), (TWO, 1)])]);
    actual.connections.insert((id(WEB), endpoint(TWO)), 7);
    let steps = changes(&desired, &state_for(&desired, now), &actual, now);
    assert_eq!(apply_changes(&actual, &steps).table, desired.table);
}

#[test]
fn objects_with_unknown_settings_are_edited_not_added() {
    let now = BootTime::now();
    let desired = wanted(&[(WEB, &[(ONE, 1)])]);
    let mut actual = KernelState::default();
    actual.insert_placeholder(id(WEB), Some(endpoint(ONE)));
    let steps = changes(&desired, &state_for(&desired, now), &actual, now);
    assert_eq!(apply_changes(&actual, &steps).table, desired.table);
}

#[test]
fn only_a_different_foreign_service_is_a_conflict() {
    let desired = wanted(&[(WEB, &[(ONE, 1)])]);
    let rows: [(&str, KernelState, usize); 3] = [
        ("absent", kernel_state(&[]), 0),
        ("equal", kernel_state(&[(WEB, &[(ONE, 1)])]), 0),
        ("different", kernel_state(&[(WEB, &[(TWO, 1)])]), 1),
    ];
    for (name, actual, expected) in rows {
        assert_eq!(conflicts(&desired, &State::default(), &actual).len(), expected, "{name}");
        assert_eq!(conflicts(&desired, &state_for(&desired, BootTime::now()), &actual), [], "{name}, ours");
    }
}

fn assignment(text: &str) -> InterfaceAddress {
    InterfaceAddress { interface: Interface::new("eth0").unwrap(), net: text.parse().unwrap() }
}

fn with_eth0(mut state: KernelState) -> KernelState {
    let link = Link {
        index: 2,
        mac: None,
        up: true,
        carrier: true,
        loopback: false,
        mtu: 1500,
        macvlan_parent: None,
    };
    state.links.insert(Interface::new("eth0").unwrap(), link);
    state
}

#[test]
fn a_vip_comes_after_the_addresses_of_this_machine() {
    let set = |list: &[&str]| list.iter().copied().map(assignment).collect::<BTreeSet<_>>();
    // (name, the addresses in the order in which they were added, the VIPs that are added again)
    let cases: [(&str, &[&str], &[&str]); 6] = [
        ("after it", &["192.0.2.1/24", "192.0.2.10/24"], &[]),
        ("before it", &["192.0.2.10/24", "192.0.2.1/24"], &["192.0.2.10/24"]),
        ("alone", &["192.0.2.10/24", "192.0.2.11/24"], &[]),
        (
            "two before it",
            &["192.0.2.10/24", "192.0.2.11/24", "192.0.2.1/24"],
            &["192.0.2.11/24", "192.0.2.10/24"],
        ),
        ("in another network", &["192.0.2.10/24", "198.51.100.1/24", "198.51.100.2/24"], &[]),
        ("with another prefix length", &["192.0.2.10/25", "192.0.2.1/24"], &[]),
    ];
    for (name, order, moved) in cases {
        let network = |text: &str| assignment(text).net.trunc();
        let is_secondary = |at: usize| order[..at].iter().any(|other| network(other) == network(order[at]));
        let secondary = (0..order.len()).filter(|at| is_secondary(*at)).map(|at| assignment(order[at]));
        let addresses = set(order);
        let secondary = secondary.collect();
        let vips = &set(&["192.0.2.10/24", "192.0.2.11/24", "192.0.2.10/25"]) & &addresses;
        let actual = with_eth0(KernelState { addresses, secondary, ..KernelState::default() });
        let state = State { addresses: vips.clone(), ..State::default() };
        let desired = Desired { addresses: vips, ..Desired::default() };
        let replaced =
            |text: &&str| KernelChange::ReplaceAddress { old: assignment(text), new: assignment(text) };
        let planned = changes(&desired, &state, &actual, BootTime::now());
        assert_eq!(planned, moved.iter().map(replaced).collect::<Vec<_>>(), "{name}");
        let found = differences(&planned, &actual);
        assert_eq!(found.len(), moved.len(), "{name}: one difference for each address: {found:?}");
    }
}

#[test]
fn an_address_waits_for_its_interface() {
    let desired = Desired { addresses: [assignment("192.0.2.10/24")].into(), ..Desired::default() };
    let state = State::default();
    let now = BootTime::now();
    assert_eq!(changes(&desired, &state, &KernelState::default(), now), []);
    let planned = changes(&desired, &state, &with_eth0(KernelState::default()), now);
    assert_eq!(planned, [KernelChange::AddAddress(assignment("192.0.2.10/24"))]);
}

#[test]
fn another_prefix_length_and_its_undo_replace_the_address() {
    for nets in [["192.0.2.10/24", "192.0.2.10/32"], ["2001:db8::1/128", "2001:db8::1/64"]] {
        let [old, new] = nets.map(assignment);
        let desired = Desired { addresses: [new.clone()].into(), ..Desired::default() };
        let state = State { addresses: [old.clone(), new.clone()].into(), ..State::default() };
        let before = with_eth0(KernelState { addresses: [old.clone()].into(), ..KernelState::default() });

        let planned = changes(&desired, &state, &before, BootTime::now());
        assert_eq!(planned, [KernelChange::ReplaceAddress { old: old.clone(), new: new.clone() }]);
        assert_eq!(summary(&planned), "1 address added, 1 address removed");
        let undone = undo(&desired, &state, &before, &apply_changes(&before, &planned));
        assert_eq!(undone, [KernelChange::ReplaceAddress { old: new, new: old }]);
    }
}

#[test]
fn addresses_are_added_last_and_removed_first() {
    let now = BootTime::now();
    let mut desired = wanted(&[(WEB, &[(ONE, 1)])]);
    desired.addresses.insert(assignment("192.0.2.10/24"));
    desired.sysctls.insert(Sysctl::Ipv4Forward, true.into());
    let mut state = state_for(&desired, now);
    let mut actual = with_eth0(KernelState::default());
    actual.sysctls.insert(Sysctl::Ipv4Forward, false.into());
    claim(&mut state, &desired, &actual);

    let steps = changes(&desired, &state, &actual, now);
    assert!(
        matches!(steps[..], [KernelChange::Sysctl(..), KernelChange::Table(_), KernelChange::AddAddress(_)]),
        "{steps:?}"
    );
    let actual = apply_changes(&actual, &steps);

    let nothing = Desired::default();
    retarget(&mut state, &nothing, &KernelState::default(), now, true);
    let steps = changes(&nothing, &state, &actual, now);
    assert!(
        matches!(
            steps[..],
            [
                KernelChange::RemoveAddress(_),
                KernelChange::Table(_),
                KernelChange::Sysctl(_, Value::Switch(false))
            ]
        ),
        "{steps:?}"
    );
    disown(&mut state, &nothing, &apply_changes(&actual, &steps));
    assert_eq!(state, State::default(), "the state must be empty");
}

#[test]
fn an_address_that_existed_before_is_not_removed() {
    let now = BootTime::now();
    let mut desired = Desired::default();
    desired.addresses.insert(assignment("192.0.2.10/24"));
    let actual = KernelState { addresses: desired.addresses.clone(), ..KernelState::default() };
    let mut state = State::default();
    claim(&mut state, &desired, &actual);
    assert_eq!(changes(&Desired::default(), &state, &actual, now), []);
}

#[test]
fn ipv6_addresses_are_compared_without_their_prefix() {
    let rows = [
        ("same", "192.0.2.10/24", "192.0.2.10/24", true),
        ("IPv4, other prefix", "192.0.2.10/24", "192.0.2.10/32", false),
        ("IPv6, other prefix", "2001:db8::10/64", "2001:db8::10/128", true),
        ("IPv6, other address", "2001:db8::10/64", "2001:db8::11/64", false),
    ];
    for (name, wanted, present, held) in rows {
        let actual =
            KernelState { addresses: BTreeSet::from([assignment(present)]), ..KernelState::default() };
        assert_eq!(actual.has_address(&assignment(wanted)), held, "{name}");
    }
}

#[test]
fn a_cluster_address_can_become_a_standalone_address() {
    let vip = assignment("192.0.2.10/24");
    let mut state = State { cluster_addresses: [vip.clone()].into(), ..State::default() };
    let actual = KernelState { addresses: [vip.clone()].into(), ..KernelState::default() };
    disown(&mut state, &Desired::default(), &actual);
    assert_eq!(state.cluster_addresses, [vip.clone()].into(), "a later start must remove it");

    let desired = Desired { addresses: [vip].into(), ..Desired::default() };
    disown(&mut state, &desired, &actual);
    assert!(state.cluster_addresses.is_empty(), "a later start must not remove it");
}

#[test]
fn undo_reverts_a_partially_applied_plan() {
    let now = BootTime::now();
    let before = {
        let mut actual = kernel_state(&[(WEB, &[(ONE, 1), (TWO, 2)]), ("udp 192.0.2.99:53", &[(ONE, 1)])]);
        actual.sysctls.insert(Sysctl::Ipv4Forward, false.into());
        actual
    };
    let mut desired = wanted(&[(WEB, &[(ONE, 9)]), (MAIL, &[(TWO, 1)])]);
    desired.addresses.insert(assignment("192.0.2.10/24"));
    desired.sysctls.insert(Sysctl::Ipv4Forward, true.into());
    let mut state = state_for(&wanted(&[(WEB, &[(ONE, 1), (TWO, 2)])]), now);
    retarget(&mut state, &desired, &KernelState::default(), now, true);
    claim(&mut state, &desired, &before);

    let steps = changes(&desired, &state, &before, now);
    for done in 0..=steps.len() {
        let halfway = apply_changes(&before, &steps[..done]);
        assert_eq!(
            apply_changes(&halfway, &undo(&desired, &state, &before, &halfway)),
            before,
            "after {done} steps"
        );
    }
}

#[test]
fn differences_from_the_file_are_described() {
    let now = BootTime::now();
    let desired = wanted(&[(WEB, &[(ONE, 1), (TWO, 1)]), (MAIL, &[(ONE, 1)])]);
    let actual = kernel_state(&[(WEB, &[(ONE, 5), ("10.0.0.3:80", 1)])]);
    let steps = changes(&desired, &state_for(&desired, now), &actual, now);
    let found: Vec<_> = differences(&steps, &actual).into_iter().map(|difference| difference.found).collect();
    assert_eq!(
        found,
        [
            "the service was missing; the service lacked 10.0.0.1:80",
            "the service lacked 10.0.0.2:80; the configuration does not have 10.0.0.3:80; 10.0.0.1:80 \
             had weight 5, not 1",
        ]
    );
    assert_eq!(
        summary(&steps),
        "2 realservers added, 1 service added, 1 realserver changed, 1 realserver removed"
    );
}

#[test]
fn services_with_different_protocols_are_distinct() {
    let Ok(ServiceId::Address { protocol, .. }) = "udp 192.0.2.10:80".parse() else { unreachable!() };
    assert_eq!(protocol, Protocol::Udp);
    let now = BootTime::now();
    let desired = wanted(&[(WEB, &[(ONE, 1)])]);
    let actual = kernel_state(&[("udp 192.0.2.10:80", &[(ONE, 1)])]);
    let after = apply_changes(&actual, &changes(&desired, &state_for(&desired, now), &actual, now));
    assert_eq!(after.table.len(), 2);
}

#[test]
fn routes_are_advertised_after_the_table_and_withdrawn_before_it() {
    let address = "192.0.2.10".parse().unwrap();
    let now = BootTime::now();
    let mut desired = wanted(&[(WEB, &[(ONE, 1)])]);
    desired.routes.accepted.insert(address);
    desired.routes.advertised.insert(address);
    let empty = KernelState::default();
    let steps = changes(&desired, &state_for(&desired, now), &empty, now);
    let [KernelChange::Table(_), routes @ ..] = &steps[..] else { panic!("{steps:?}") };
    assert_eq!(routes, [KernelChange::AddLocalRoute(address), KernelChange::Advertise(address)]);

    let full = apply_changes(&empty, &steps);
    assert_eq!(changes(&desired, &state_for(&desired, now), &full, now), []);
    let mut state = state_for(&desired, now);
    retarget(&mut state, &Desired::default(), &KernelState::default(), now, true);
    let steps = changes(&Desired::default(), &state, &full, now);
    let [KernelChange::Withdraw(_), KernelChange::Table(_), KernelChange::RemoveLocalRoute(_)] = &steps[..]
    else {
        panic!("{steps:?}")
    };

    // A reload that fails restores them.
    let undone = apply_changes(&empty, &undo(&desired, &State::default(), &full, &empty));
    assert_eq!(undone.routes(), full.routes());
    let undone = apply_changes(&full, &undo(&desired, &State::default(), &empty, &full));
    assert_eq!(undone, empty);
}

#[test]
fn checks_through_the_vip_are_not_counted_as_services() {
    let delete = |mark: u32| {
        Op::DeleteService(ServiceId::Mark { mark: mark.try_into().unwrap(), family: ipvs::Family::V4 })
    };
    let change = KernelChange::Table(vec![delete(1_819_672_576), delete(1_819_672_577)]);
    assert_eq!(summary(&[change]), "2 checks through the VIP removed");
}
