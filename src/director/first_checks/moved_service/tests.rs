//! A service moves from the VIP `web` to the VIP `mail`, which has no owner.

use failover::{Verdicts, VipFault};

use super::super::absent_addresses::absent_addresses;
use super::*;
use crate::cluster::cib::sample::{self, TEXT, cluster_state};
use crate::kernel::KernelState;

const FILE: &str = "
    vip = [
        { name = 'web', addresses = ['192.0.2.5/24', '192.0.2.7/24'], interface = 'eth0' },
        { name = 'mail', addresses = ['192.0.2.6/24'], interface = 'eth0' },
    ]
    service = [{ name = 's', address = '192.0.2.5', port = 80, forward = 'dr', monitor = 'none', realservers = ['192.0.2.31'] }]";

fn at_mail() -> String {
    FILE.replace("address = '192.0.2.5'", "vip = 'mail'")
}

fn add_fault(view: &mut View, fault: VipFault) {
    for node in &mut view.nodes {
        node.status.faults.push((VipId::of("mail"), fault));
    }
}

fn block(view: &mut View) {
    add_fault(view, VipFault::AddressInUse);
}

/// The verdict of node `b` after the grace period. `before` and `after` adjust the cluster before and after the change.
fn verdict(file: &str, before: fn(&mut View), after: fn(&mut View)) -> &'static str {
    let [active, config] =
        [FILE, file].map(|text| Config::parse("lvsd.toml".as_ref(), text.as_bytes()).unwrap());
    let document = format!("{TEXT}monitors = [{{ name = 'slow', required = true }}]\n");
    let absent = |config, state| absent_addresses(config, state, sample::id(1), &KernelState::default());
    let before = cluster_state(&document, before);
    let after = cluster_state(&document, |view| {
        view.vips[1].owner = None;
        after(view);
    });

    let mut moved = MovedService::all(&config, &active, &HealthTracker::default(), &absent(&active, &before));
    let Some(service) = moved.first_mut() else { return "unwatched" };
    let absent = absent(&config, &after);
    let start = Instant::now();
    assert!(!matches!(service.first_checks(&absent, after.view(), start), Some(FirstChecks::Failed(_))));
    match service.first_checks(&absent, after.view(), start + GRACE) {
        None => "undecided",
        Some(FirstChecks::Running) => "running",
        Some(FirstChecks::Passed) => "passed",
        Some(FirstChecks::Failed(_)) => "failed",
    }
}

#[test]
fn only_a_known_obstacle_fails_a_move() {
    let after = |change| verdict(&at_mail(), |_| {}, change);
    assert_eq!(after(block), "failed");
    let fail_monitor = |view: &mut View| {
        for node in &mut view.nodes {
            node.status.verdicts.push(Verdicts {
                vip: VipId::of("mail"),
                required: 1,
                failing: 1,
                unknown: 0,
            });
        }
    };
    assert_eq!(verdict(&at_mail(), |_| {}, fail_monitor), "failed");
    assert_eq!(after(|_| {}), "undecided", "the monitor has no result");
    assert_eq!(after(|view| add_fault(view, VipFault::NotConfigured)), "undecided");
    assert_eq!(after(|view| view.vips[1].owner = Some(sample::id(0))), "passed");
    assert_eq!(after(|view| view.quorate = false), "passed");
}

#[test]
fn an_outage_of_the_former_vip_is_not_held_against_the_move() {
    fn stop_web(view: &mut View) {
        view.vips[0].owner = None;
        block(view);
    }
    assert_eq!(verdict(&at_mail(), stop_web, block), "unwatched");
    assert_eq!(verdict(&at_mail(), |_| {}, stop_web), "passed");
}

#[test]
fn a_service_moves_with_its_address() {
    let file =
        FILE.replace("'192.0.2.5/24', ", "").replace("'192.0.2.6/24'", "'192.0.2.5/24', '192.0.2.6/24'");
    assert_eq!(verdict(&file, |_| {}, block), "failed");
    assert_eq!(verdict(FILE, |_| {}, block), "unwatched");
}
