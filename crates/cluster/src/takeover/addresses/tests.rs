use kernel::address::FOREVER;

use super::super::interfaces::fake::{Call, Fake, lease};
use super::*;

const WEB: VipId = VipId::from_bits(1);
const MAIL: VipId = VipId::from_bits(2);
const DEADTIME: Duration = Duration::from_secs(10);

fn at(milliseconds: u64) -> BootTime {
    BootTime::from_origin(Duration::from_millis(milliseconds))
}

fn on_eth0(net: &str) -> InterfaceAddress {
    InterfaceAddress { interface: Interface::new("eth0").unwrap(), net: net.parse().unwrap() }
}

fn vip(id: VipId, nets: &[&str]) -> (VipId, Vec<InterfaceAddress>) {
    (id, nets.iter().copied().map(on_eth0).collect())
}

/// A node that has acquired some of `vips` and has no more events.
fn owner(vips: &[(VipId, Vec<InterfaceAddress>)], acquired: &[VipId]) -> (Fake, VipAddresses<Fake>) {
    let fake = Fake::default();
    let mut addresses = VipAddresses::new(fake.clone(), vips, BTreeSet::new(), DEADTIME).unwrap();
    for id in acquired {
        addresses.set_lease(*id, lease(BootTime::MAX));
        addresses.acquire(*id, at(0));
    }
    run(&mut addresses, 0, 1);
    assert_eq!(events(&mut addresses), [""; 0]);
    assert_eq!(addresses.take_outcomes(), []);
    (fake, addresses)
}

fn update(addresses: &mut VipAddresses<Fake>, now: BootTime) -> Result<LinkChange, Error> {
    addresses.update(now)
}

/// Calls `update` whenever it is due between `start` and `end`, in milliseconds.
fn run(addresses: &mut VipAddresses<Fake>, start: u64, end: u64) {
    let mut now = at(start);
    while now < at(end) {
        let _ = update(addresses, now);
        let next = addresses.poll_timeout().unwrap_or_else(|| at(end));
        now = next.max(now + Duration::from_millis(1));
    }
}

fn events(addresses: &mut VipAddresses<Fake>) -> Vec<String> {
    addresses.take_events().iter().map(|event| format!("{event:?}")).collect()
}

#[test]
fn links_that_cannot_be_read_stay_as_they_were_until_a_retry() {
    let (fake, mut addresses) = owner(&[vip(WEB, &["192.0.2.1/24"])], &[WEB]);
    fake.state().links.values_mut().for_each(|link| link.carrier = false);
    fake.state().changes.links = true;
    fake.state().failing = [Call::Links].into();
    assert!(update(&mut addresses, at(1)).is_err());
    assert_eq!(addresses.faults().collect::<Vec<_>>(), []);
    fake.state().failing.clear();
    run(&mut addresses, 2, 1000);
    assert_eq!(addresses.faults().collect::<Vec<_>>(), [(WEB, VipFault::LinkDown)]);
}

#[test]
fn an_address_that_came_before_this_machines_own_is_added_again() {
    let (fake, mut addresses) = owner(&[vip(WEB, &["192.0.2.1/24", "192.0.2.2/24"])], &[WEB]);
    fake.add_address(&on_eth0("192.0.2.7/24"));
    fake.state().secondary = [on_eth0("192.0.2.2/24"), on_eth0("192.0.2.7/24")].into();
    let before = fake.state().writes;
    run(&mut addresses, 1, 1000);
    assert_eq!(fake.state().writes, before + 2, "both are replaced");
    assert_eq!(fake.state().addresses.len(), 3);
    assert_eq!((addresses.take_outcomes(), events(&mut addresses)), (vec![], vec![]));
}

#[test]
fn a_slow_replacement_adds_no_address_after_the_lease() {
    let (fake, mut addresses) = owner(&[vip(WEB, &["2001:db8::1/64"])], &[WEB]);
    let lease = addresses.valid_lease(WEB).unwrap();
    fake.state().expires_in_replacement = Some(lease);
    addresses.configure(&[vip(WEB, &["2001:db8::1/128"])]);
    run(&mut addresses, 1, 1000);
    assert_eq!(fake.state().addresses, [].into());

    lease.set_end(BootTime::MAX);
    run(&mut addresses, 1000, 2000);
    assert_eq!(fake.state().addresses, [on_eth0("2001:db8::1/128")].into());
}

#[test]
fn the_removal_of_an_address_by_a_reload_is_retried() {
    let (fake, mut addresses) = owner(&[vip(WEB, &["192.0.2.1/24", "2001:db8::1/64"])], &[WEB]);
    fake.state().failing = [Call::Remove].into();
    addresses.configure(&[vip(WEB, &["192.0.2.1/24"])]);
    run(&mut addresses, 1, 1000);
    assert_eq!(
        events(&mut addresses),
        ["InterfaceError(\"cannot remove 2001:db8::1/64 from eth0: refused\")"]
    );
    fake.state().failing.clear();
    run(&mut addresses, 1000, 2000);
    assert_eq!(fake.state().addresses, [on_eth0("192.0.2.1/24")].into());
    assert_eq!((addresses.take_outcomes(), events(&mut addresses)), (vec![], vec![]));
}

#[test]
fn an_address_stays_until_it_has_its_new_prefix_length() {
    for (old, new) in [("192.0.2.1/24", "192.0.2.1/32"), ("192.0.2.1/32", "192.0.2.1/24")] {
        let (fake, mut addresses) = owner(&[vip(WEB, &[old])], &[WEB]);
        fake.state().failing = [Call::Add].into();
        addresses.configure(&[vip(WEB, &[new])]);
        run(&mut addresses, 1, 1000);
        assert_eq!(fake.state().addresses, [on_eth0(old)].into());
        assert_eq!(addresses.missing(WEB).count(), 0, "{new} needs no probe");
        assert_eq!(events(&mut addresses).len(), 1, "one event for the failure");
        assert!(addresses.is_serving(WEB));

        fake.state().failing.clear();
        run(&mut addresses, 1000, 2000);
        assert_eq!(fake.state().addresses, [on_eth0(new)].into());
        assert_eq!((addresses.take_outcomes(), events(&mut addresses)), (vec![], vec![]));

        run(&mut addresses, 2000, 60_000);
        let announcements = addresses.announcements(WEB);
        run(&mut addresses, 60_000, 120_000);
        assert!(addresses.announcements(WEB) > announcements, "the periodic announcements continue");
    }
}

/// The owner of `old`, after a reload has moved the address to `eth1`. Also returns the new address.
fn owner_with_another_interface(old: &InterfaceAddress) -> (Fake, VipAddresses<Fake>, InterfaceAddress) {
    let (fake, mut addresses) = owner(&[(WEB, vec![old.clone()])], &[WEB]);
    let new = InterfaceAddress { interface: Interface::new("eth1").unwrap(), net: old.net };
    let link = fake.state().links[&old.interface];
    fake.state().links.insert(new.interface.clone(), Link { index: link.index + 1, ..link });
    fake.state().changes.links = true;
    addresses.configure(&[(WEB, vec![new.clone()])]);
    run(&mut addresses, 1, 1000);
    (fake, addresses, new)
}

#[test]
fn an_address_stays_until_its_new_interface_has_it() {
    let old = on_eth0("192.0.2.1/24");
    let (fake, mut addresses, new) = owner_with_another_interface(&old);
    assert_eq!(addresses.missing(WEB).collect::<Vec<_>>(), [&new], "the new interface needs a probe");
    addresses.acquire(WEB, at(1000));
    assert_eq!(fake.state().addresses, [old, new.clone()].into());
    run(&mut addresses, 1000, 5000);
    assert_eq!(fake.state().addresses, [new].into());
    assert_eq!((addresses.take_outcomes(), events(&mut addresses)), (vec![], vec![]));
}

#[test]
fn a_release_removes_the_address_from_its_former_interface() {
    let (fake, mut addresses, _) = owner_with_another_interface(&on_eth0("192.0.2.1/24"));
    addresses.release(WEB, at(1000));
    assert_eq!(fake.state().addresses, [].into());
    assert_eq!(addresses.take_outcomes(), [Outcome::Released(WEB)]);
}

#[test]
fn a_restart_with_another_prefix_length_resumes_the_vip() {
    let (fake, _) = owner(&[vip(WEB, &["192.0.2.1/24", "2001:db8::1/64"])], &[WEB]);
    let changed = ["192.0.2.1/32", "2001:db8::1/128"];
    let mut restarted =
        VipAddresses::new(fake.clone(), &[vip(WEB, &changed)], BTreeSet::new(), DEADTIME).unwrap();
    run(&mut restarted, 1, 1000);
    assert_eq!(restarted.acquired().collect::<Vec<_>>(), [WEB]);
    assert_eq!(fake.state().addresses, changed.map(on_eth0).into());
    assert_eq!(events(&mut restarted), [""; 0]);
}

#[test]
fn a_vip_is_released_once_the_kernel_lists_none_of_its_addresses() {
    // (name, VIPs after a reload)
    let kept = vip(WEB, &["192.0.2.1/24", "192.0.2.2/24"]);
    let cases = [
        ("nothing changed", vec![kept]),
        ("an address was removed", vec![vip(WEB, &["192.0.2.1/24"])]),
        ("the VIP was removed", vec![]),
    ];
    for (name, vips) in cases {
        let (fake, mut addresses) = owner(&[vip(WEB, &["192.0.2.1/24", "192.0.2.2/24"])], &[WEB]);
        fake.state().failing = [Call::Remove].into();
        addresses.configure(&vips);
        addresses.release(WEB, at(1));
        // Another program may have changed the prefix length, without which the kernel does not remove an address.
        fake.remove_address(&on_eth0("192.0.2.2/24"));
        fake.add_address(&on_eth0("192.0.2.2/32"));
        fake.remove_address(&on_eth0("192.0.2.1/24"));
        run(&mut addresses, 1, 1000);
        assert_eq!(addresses.take_outcomes(), [], "{name}");
        fake.state().failing.clear();
        run(&mut addresses, 1000, 1100);
        assert_eq!(addresses.take_outcomes(), [Outcome::Released(WEB)], "{name}");
        assert!(fake.state().addresses.is_empty(), "{name}");
        assert!(!fake.state().leased.is_empty(), "{name}: neighbours may still send packets for the VIP");
        run(&mut addresses, 1100, 2200);
        assert!(fake.state().leased.is_empty(), "{name}");
        assert_eq!(addresses.poll_timeout(), None, "{name}");
    }
}

#[test]
fn an_address_that_moves_between_acquired_vips_stays() {
    let before = [vip(WEB, &["192.0.2.1/24", "192.0.2.2/24"]), vip(MAIL, &["192.0.2.3/24"])];
    let (fake, mut addresses) = owner(&before, &[WEB, MAIL]);
    let writes = fake.state().writes;
    addresses.configure(&[vip(WEB, &["192.0.2.1/24"]), vip(MAIL, &["192.0.2.2/24", "192.0.2.3/24"])]);
    run(&mut addresses, 1, 1000);
    assert_eq!((fake.state().writes, events(&mut addresses)), (writes, vec![]));
    addresses.release(WEB, at(1000));
    assert_eq!(addresses.take_outcomes(), [Outcome::Released(WEB)]);
    assert_eq!(fake.state().addresses, [on_eth0("192.0.2.2/24"), on_eth0("192.0.2.3/24")].into());
}

#[test]
fn a_restart_resumes_a_vip_with_a_yielded_address() {
    let vips = [vip(WEB, &["192.0.2.1/24", "192.0.2.2/24"])];
    let (fake, mut before) = owner(&vips, &[WEB]);
    before.set_yielded([IpAddr::from([192, 0, 2, 1])].into());
    before.configure(&vips);
    run(&mut before, 1, 1000);

    let mut restarted = VipAddresses::new(fake.clone(), &vips, BTreeSet::new(), DEADTIME).unwrap();
    run(&mut restarted, 1000, 2000);
    assert!(restarted.is_serving(WEB));
    assert_eq!(fake.state().addresses, [on_eth0("192.0.2.2/24")].into());
}

#[test]
fn the_lease_of_a_moved_address_stays_with_the_complete_vip() {
    let (fake, _) = owner(&[vip(MAIL, &["192.0.2.1/24", "192.0.2.2/24"])], &[MAIL]);
    let after = [vip(WEB, &["192.0.2.1/24", "192.0.2.3/24"]), vip(MAIL, &["192.0.2.2/24"])];
    let addresses = VipAddresses::new(fake, &after, BTreeSet::new(), DEADTIME).unwrap();
    assert_eq!(addresses.acquired().collect::<Vec<_>>(), [MAIL]);
}

#[test]
fn two_vips_never_resume_the_same_lease() {
    let (fake, before) = owner(&[vip(WEB, &["192.0.2.1/24", "192.0.2.2/24"])], &[WEB]);
    drop(before);
    let after = [vip(WEB, &["192.0.2.1/24"]), vip(MAIL, &["192.0.2.2/24"])];
    let addresses = VipAddresses::new(fake.clone(), &after, BTreeSet::new(), DEADTIME).unwrap();
    assert_eq!(addresses.acquired().collect::<Vec<_>>(), [WEB]);
    assert_eq!(fake.state().addresses, [on_eth0("192.0.2.1/24")].into());
}

#[test]
fn without_enforced_leases_addresses_expire_before_the_lease() {
    let fake = Fake::default();
    let vips = [vip(WEB, &["192.0.2.1/24", "2001:db8::1/64"])];
    fake.state().failing = [Call::EnforceLease].into();
    let mut addresses = VipAddresses::new(fake.clone(), &vips, BTreeSet::new(), DEADTIME).unwrap();
    let lease = lease(now() + Duration::from_secs(1000));
    addresses.set_lease(WEB, lease);
    addresses.acquire(WEB, at(0));

    let lifetimes = || std::mem::take(&mut fake.state().lifetimes).into_values().collect::<Vec<_>>();
    let end_before = |lease: u32, lifetimes: &[u32]| {
        lifetimes.len() == 2 && lifetimes.iter().all(|it| (lease - 100..lease - 1).contains(it))
    };
    let added = lifetimes();
    assert!(end_before(1000, &added), "{added:?}");

    lease.set_end(now() + Duration::from_secs(2000));
    run(&mut addresses, 1, 2000);
    let renewed = lifetimes();
    assert!(end_before(2000, &renewed), "{renewed:?}");

    lease.set_end(BootTime::MAX);
    run(&mut addresses, 2000, 4000);
    assert_eq!(lifetimes(), [FOREVER - 1; 2], "an unmanaged VIP");

    lease.set_end(BootTime::default());
    run(&mut addresses, 4000, 6000);
    assert_eq!(lifetimes(), [0; 0], "the lease has ended");

    lease.set_end(now() + Duration::from_secs(1000));
    run(&mut addresses, 6000, 8000);
    let again = lifetimes();
    assert!(end_before(1000, &again), "{again:?}");
}

#[test]
fn addresses_have_no_lifetime_if_leases_are_enforced_or_short() {
    // (deadtime, the operations that fail)
    for (deadtime, failing) in [(DEADTIME, vec![]), (Duration::from_secs(4), vec![Call::EnforceLease])] {
        let fake = Fake::default();
        let vips = [vip(WEB, &["192.0.2.1/24"])];
        fake.state().failing = failing.into_iter().collect();
        let mut addresses = VipAddresses::new(fake.clone(), &vips, BTreeSet::new(), deadtime).unwrap();
        addresses.set_lease(WEB, lease(now() + Duration::from_secs(1000)));
        addresses.acquire(WEB, at(0));
        run(&mut addresses, 1, 2000);
        assert_eq!(fake.state().lifetimes.values().collect::<Vec<_>>(), [&FOREVER], "{deadtime:?}");
        assert_eq!(fake.state().writes, 1, "{deadtime:?}");
    }
}

#[test]
fn a_former_owner_serves_all_hosts_only_after_the_vip_has_been_elsewhere_for_a_while() {
    let (fake, mut addresses) = owner(&[vip(WEB, &["192.0.2.1/24"])], &[WEB]);
    addresses.release(WEB, at(1));
    run(&mut addresses, 1, 10_000);
    addresses.set_elsewhere([WEB].into());
    run(&mut addresses, 10_000, 13_999);
    assert!(fake.state().unrestricted.is_empty());
    run(&mut addresses, 13_999, 20_000);
    assert_eq!(fake.state().unrestricted, [IpAddr::from([192, 0, 2, 1])]);
}
