//! Two directors whose witness is the gateway. The simulation covers faults that meet each other.

use super::LONG;
use super::net::{Net, VIP, ms, two, with_ids};
use super::voters::{grown_from, run_until};
use crate::cib::{DeclaredMonitor, Reservation};
use crate::core::{PairView, Settings, TieBreak};
use crate::{BootTime, Verdicts};

fn settings() -> Settings {
    Settings { tie_break: Some(TieBreak::Gateway), ..two() }
}

/// A pair whose first director owns the VIP.
fn pair(settings: &Settings) -> Net {
    let mut net = Net::new(settings);
    net.plugged = [0, 1].into();
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net
}

fn view(net: &Net, id: usize) -> PairView {
    net.view(id).pair.unwrap()
}

#[test]
fn a_failover_takes_at_most_two_keepalive_longer_than_with_a_majority() {
    for (keepalive, deadtime) in [(ms(200), ms(1_000)), (ms(250), ms(900)), (ms(100), ms(1_000))] {
        for phase in [0, 70, 140] {
            let mut net = pair(&Settings { keepalive, deadtime, ..settings() });
            net.run(ms(phase));
            net.kill(0);
            let killed = net.now();
            run_until(&mut net, |net| net.owners() == [1]);
            let gap = net.now().since(killed);
            assert!(gap <= deadtime * 101 / 100 + keepalive * 2, "{gap:?} with {keepalive:?}, {phase}");
        }
    }
}

#[test]
fn the_owner_keeps_the_vip_without_heartbeats_and_both_directors_know_why() {
    let mut net = pair(&settings());
    let since = net.held_since(0);
    net.cut(0, 1);
    net.run(LONG);
    assert!(view(&net, 0).is_divided && view(&net, 1).is_divided);
    assert_eq!(net.view(1).vips[0].owner, net.view(0).vips[0].owner);
    net.restore_links();
    net.run(LONG);
    assert!(!view(&net, 1).is_divided);
    assert_eq!(net.held_since(0), since);
}

#[test]
fn a_pair_with_heartbeats_needs_no_gateway_but_reports_what_it_lacks() {
    let mut net = pair(&settings());
    let since = net.held_since(0);
    net.run(LONG);
    assert!(!view(&net, 0).is_gateway_silent && !view(&net, 0).are_broadcasts_lost);
    net.plugged.remove(&1);
    net.run(LONG * 2);
    assert!(view(&net, 1).is_gateway_silent && !view(&net, 0).is_gateway_silent);
    assert!(view(&net, 0).are_broadcasts_lost);
    assert_eq!(net.held_since(0), since);

    net.plugged.insert(1);
    net.change_status(1, |status| status.enforces_leases = false);
    net.run(LONG);
    assert!(!view(&net, 0).are_broadcasts_lost);
    assert!(view(&net, 0).is_partner_unenforced);
}

#[test]
fn a_stateless_vip_fails_over_by_the_gateway() {
    let mut settings = settings();
    settings.declaration.vips[0].monitors =
        vec![DeclaredMonitor { name: "proxy".into(), required: true, stateless: true }];
    let mut net = Net::new(&settings);
    net.plugged = [0, 1].into();
    for id in 0..2 {
        net.change_status(id, |status| {
            status.verdicts = vec![Verdicts { vip: VIP, required: 1, failing: 0, unknown: 0 }]
        });
    }
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net.kill(0);
    net.run(LONG);
    assert_eq!(net.owners(), [1]);
}

#[test]
fn a_vip_with_a_required_monitor_stays_by_the_gateway_but_is_not_acquired() {
    let mut settings = settings();
    settings.declaration.vips[0].monitors =
        vec![DeclaredMonitor { name: "primary".into(), required: true, stateless: false }];
    let mut net = Net::new(&settings);
    net.plugged = [0, 1].into();
    for id in 0..2 {
        net.change_status(id, |status| {
            status.verdicts = vec![Verdicts { vip: VIP, required: 1, failing: 0, unknown: 0 }]
        });
    }
    net.run(LONG);
    net.cut(0, 1);
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net.kill(0);
    net.run(LONG);
    assert!(net.owners().is_empty());
    net.restore_links();
    net.start(0);
    net.run(LONG);
    assert_eq!(net.owners().len(), 1);
}

#[test]
fn a_lease_is_endless_only_if_the_partner_knows_the_reservation() {
    let mut net = pair(&settings());
    net.cut(0, 1);
    net.run(LONG);
    net.edit(0, |cib| {
        drop(cib.reservations.insert("web".into(), Reservation { node: "a".into(), unmanaged: true }))
    });
    net.run(LONG);
    assert!(net.view(0).vips[0].unmanaged);
    assert!(net.lease(0) < Some(BootTime::MAX));

    let mut net = pair(&settings());
    net.edit(0, |cib| {
        drop(cib.reservations.insert("web".into(), Reservation { node: "a".into(), unmanaged: true }))
    });
    net.run(LONG);
    assert_eq!(net.lease(0), Some(BootTime::MAX));
}

/// `Net` asserts that there are never two owners.
#[test]
fn a_director_that_misses_the_third_vote_does_not_rely_on_the_gateway() {
    let mut net = grown_from(&Settings { tie_break: Some(TieBreak::Gateway), ..with_ids(&[1]) }, &[1, 2]);
    net.plugged = [0, 1].into();
    net.set_members(&[1, 2, 3]);
    run_until(&mut net, |net| net.view(0).voters == 3);
    net.cut(0, 1);
    net.cut(1, 2);
    net.run(LONG);
    assert_eq!(net.view(1).voters, 2);
    assert_eq!(net.owners(), [0]);
}

#[test]
fn with_ping_hosts_a_restart_of_the_switch_moves_no_vip() {
    let mut settings = Settings { tie_break: Some(TieBreak::Ping), pings: true, ..two() };
    settings.declaration.vips[0].prefer.clear();
    let set_pings = |net: &mut Net, pings| {
        (0..2).for_each(|id| net.change_status(id, |it| it.connectivity.pings = pings))
    };
    let mut net = Net::new(&settings);
    net.plugged = [0, 1].into();
    set_pings(&mut net, 1);
    net.run(LONG);
    let owners = net.owners();

    net.plugged.clear();
    net.cut(0, 1);
    net.run(ms(6_000));
    set_pings(&mut net, 0);
    net.run(LONG);
    net.plugged = [0, 1].into();
    net.restore_links();
    set_pings(&mut net, 1);
    net.run(LONG);
    assert_eq!(net.owners(), owners);

    // A ping host that stops answering ARP alone only delays a failover.
    net.plugged.clear();
    net.kill(owners[0]);
    net.run(LONG * 2);
    assert_eq!(net.owners(), [1 - owners[0]]);
}
