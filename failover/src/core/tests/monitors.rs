//! The monitors of a VIP, and VIPs that stay together.

use super::LONG;
use super::net::{Net, VIP, ms, node, three};
use crate::cib::{
    Colocation, Constraint, DeclaredMonitor, Expression, Location, LocationScore, Operation, Resource, Rule,
};
use crate::core::{Settings, Shutdown};
use crate::{PlacementReason, Score, Verdicts, VipFault, VipId};

const OPTIONAL: Verdicts = Verdicts { vip: VIP, required: 0, failing: 0, unknown: 0 };
const REQUIRED: Verdicts = Verdicts { required: 1, ..OPTIONAL };

/// `web` has one monitor, and `gateway` stays with it.
fn settings(monitor: Verdicts) -> Settings {
    let mut settings = three();
    let vips = &mut settings.declaration.vips;
    vips.push(Resource {
        name: "gateway".into(),
        with: Some("web".into()),
        prefer: [].into(),
        ..vips[0].clone()
    });
    vips[0].monitors = vec![DeclaredMonitor {
        name: "process db".into(),
        required: monitor.required != 0,
        stateless: false,
    }];
    settings
}

/// Sets the result on each node: `+` passes, `-` fails, and `?` is missing.
fn report(net: &mut Net, monitor: Verdicts, results: &str) {
    for (id, result) in results.chars().enumerate() {
        let verdicts =
            Verdicts { failing: (result == '-').into(), unknown: (result == '?').into(), ..monitor };
        net.change_status(id, |status| status.verdicts = vec![verdicts]);
    }
    net.run(LONG);
}

fn started(monitor: Verdicts, results: &str) -> Net {
    let mut net = Net::new(&settings(monitor));
    report(&mut net, monitor, results);
    net
}

#[track_caller]
fn assert_both_on(net: &Net, owner: Option<usize>) {
    assert_eq!(net.owners(), owner.as_slice());
    assert_eq!(net.view(2).vips.iter().map(|it| it.owner).collect::<Vec<_>>(), [owner.map(node); 2]);
}

#[test]
fn a_vip_prefers_nodes_on_which_its_monitor_passes() {
    let mut net = started(OPTIONAL, "+++");
    for (results, owner) in
        [("?++", 0), ("-+-", 1), ("?+-", 1), ("++-", 0), ("+--", 0), ("---", 0), ("--+", 2)]
    {
        report(&mut net, OPTIONAL, results);
        assert_both_on(&net, Some(owner));
    }
    let reason = Some(PlacementReason::Fault(node(0), VipFault::Monitor));
    assert!(net.view(1).vips.iter().all(|vip| vip.reason == reason));
}

#[test]
fn a_failing_monitor_outranks_an_operators_move() {
    let mut net = started(OPTIONAL, "+++");
    net.move_vip(0, Some(1));
    net.run(LONG);
    assert_both_on(&net, Some(1));
    report(&mut net, OPTIONAL, "+-+");
    assert_both_on(&net, Some(0));
}

#[test]
fn a_vip_is_only_where_its_required_monitor_passes_and_does_not_return() {
    let mut net = started(REQUIRED, "+--");
    net.move_vip(0, Some(0));
    for (results, owner) in
        [("+--", Some(0)), ("---", None), ("-?-", None), ("-+-", Some(1)), ("++-", Some(1))]
    {
        report(&mut net, REQUIRED, results);
        assert_both_on(&net, owner);
    }
    report(&mut net, REQUIRED, "+++");
    net.move_vip(0, Some(2));
    net.run(LONG);
    assert!(net.view(0).document.cib().moves.is_empty());
    assert_both_on(&net, Some(2));
}

#[test]
fn a_stateless_vip_returns_and_keeps_a_move_but_is_only_where_its_monitor_passes() {
    let mut settings = settings(REQUIRED);
    settings.declaration.vips[0].monitors[0].stateless = true;
    let mut net = Net::new(&settings);
    for (results, owner) in [("+++", Some(0)), ("---", None), ("-+-", Some(1)), ("++-", Some(0))] {
        report(&mut net, REQUIRED, results);
        assert_both_on(&net, owner);
    }
    net.move_vip(0, Some(1));
    net.run(LONG);
    assert_both_on(&net, Some(1));
    assert!(!net.view(0).document.cib().moves.is_empty());

    assert!(!settings.declaration.is_stateful("gateway"));
    assert!(settings.declaration.at_level(crate::FormatLevel(5)).is_stateful("gateway"));
}

#[test]
fn a_move_is_not_lost_on_a_node_that_has_just_regained_connectivity() {
    let mut net = started(REQUIRED, "+++");
    for realservers in [0, 2] {
        net.change_status(1, |status| status.connectivity.realservers = realservers);
        net.run(ms(50));
    }
    net.move_vip(0, Some(1));
    net.run(LONG);
    assert_both_on(&net, Some(1));
}

#[test]
fn a_node_that_reports_no_required_monitor_does_not_get_the_vip() {
    assert_both_on(&started(REQUIRED, "-"), None);
}

#[test]
fn an_owner_keeps_the_vip_during_a_restart_without_a_result() {
    let mut net = started(REQUIRED, "-+-");
    report(&mut net, REQUIRED, "+?+");
    let lease = net.lease(1);
    net.kill(1);
    net.start_with(1, lease);
    net.run(LONG);
    assert_both_on(&net, Some(1));
}

#[test]
fn an_owner_releases_the_vip_without_waiting_for_the_dc() {
    let mut net = started(REQUIRED, "+--");
    net.cut(0, 1);
    net.cut(0, 2);
    net.change_status(0, |status| status.verdicts[0].failing = 1);
    net.run(ms(5));
    assert!(net.owners().is_empty());
}

#[test]
fn a_followers_fault_moves_the_group_if_another_node_can_own_all_of_it() {
    let mut net = started(REQUIRED, "+--");
    net.change_status(0, |status| status.faults.extend([(VipId::of("gateway"), VipFault::LinkDown)]));
    net.run(LONG);
    assert_eq!((net.owners(), net.view(2).vips[1].owner), (vec![0], None));
    report(&mut net, REQUIRED, "++-");
    assert_both_on(&net, Some(1));
}

#[test]
fn a_colocation_in_the_opposite_direction_is_no_deadlock() {
    let mut net = started(OPTIONAL, "+++");
    let colocation = Colocation { vip: "web".into(), with: "gateway".into(), score: Score::INFINITY };
    net.edit(0, |cib| cib.constraints.extend([("both".into(), Constraint::Colocation(colocation))]));
    net.run(LONG);
    report(&mut net, OPTIONAL, "-+-");
    assert_both_on(&net, Some(1));
}

#[test]
fn an_earlier_release_can_read_the_document_and_learns_of_failures_as_faults() {
    let mut net = Net::new(&settings(REQUIRED));
    for id in [1, 2] {
        net.first_release.insert(id);
        net.start(id);
    }
    report(&mut net, REQUIRED, "-+-");
    assert_both_on(&net, Some(1));
    let view = net.view(2);
    assert!(!view.document.text().contains("with") && !view.document.text().contains("monitors"));
    assert!(view.nodes[0].status.faults.contains(&(VIP, VipFault::Monitor)));
}

#[test]
fn neither_lost_connectivity_nor_an_earlier_move_lead_to_a_former_primary() {
    let mut net = started(REQUIRED, "-+-");
    net.move_vip(0, Some(0));
    net.run(LONG);
    net.change_status(1, |status| status.connectivity.realservers = 0);
    report(&mut net, REQUIRED, "++-");
    assert_both_on(&net, Some(1));
}

#[test]
fn a_vip_with_a_required_monitor_waits_for_a_stopped_owner_but_not_for_ever() {
    let mut net = started(REQUIRED, "-+-");
    let stop = |net: &mut Net| {
        net.leave(1);
        net.run(ms(500));
        assert!(net.has_left(1));
        net.kill(1);
        net.run(ms(5_000));
        assert_both_on(net, None);
    };
    report(&mut net, REQUIRED, "+?-");
    stop(&mut net);
    net.start(1);
    net.run(LONG);
    report(&mut net, REQUIRED, "++-");
    assert_both_on(&net, Some(1));
    stop(&mut net);
    net.run(LONG);
    assert_both_on(&net, Some(0));
}

#[test]
fn an_owner_that_stops_for_good_hands_the_vip_over_at_once() {
    let mut net = started(REQUIRED, "-+-");
    report(&mut net, REQUIRED, "++-");
    net.shut_down(1, Shutdown::Stop);
    net.run(ms(100));
    assert_both_on(&net, Some(0));
}

#[test]
fn an_owner_keeps_its_lease_for_a_restart_and_is_awaited_if_that_takes_longer() {
    // One of the three owners is the DC.
    for (owner, results) in ["+--", "-+-", "--+"].into_iter().enumerate() {
        for pause in (0..1500).step_by(50).map(ms) {
            let mut net = started(REQUIRED, results);
            report(&mut net, REQUIRED, "+++");
            net.shut_down(owner, Shutdown::Restart);
            net.run(ms(50));
            assert!(net.has_left(owner));
            assert_both_on(&net, Some(owner));
            let lease = net.lease(owner);
            net.kill(owner);
            net.run(pause);
            net.start_with(owner, lease);
            for _ in 0..200 {
                net.run(ms(10));
                assert!(pause > ms(500) || net.owners() == [owner], "{owner}, {pause:?}");
            }
            net.run(LONG);
            assert_both_on(&net, Some(owner));
        }
    }
}

#[test]
fn a_file_without_the_required_monitor_holds_the_vip_only_for_a_minute() {
    let mut net = started(REQUIRED, "+--");
    report(&mut net, REQUIRED, "++-");
    report(&mut net, OPTIONAL, "-");
    assert_both_on(&net, Some(0));
    net.run(LONG * 6);
    assert_both_on(&net, Some(1));
    net.kill(1);
    net.run(LONG);
    assert_both_on(&net, None);
}

#[test]
fn a_node_that_does_not_run_the_monitor_takes_no_vip_from_a_failing_owner() {
    assert_both_on(&started(OPTIONAL, "-"), Some(0));
}

#[test]
fn a_location_constraint_of_a_follower_moves_the_group() {
    let mut net = started(OPTIONAL, "++-");
    let rule = Rule::All(vec![Expression {
        attribute: "#uname".into(),
        operation: Operation::Eq,
        value: "a".into(),
    }]);
    let location = Location { vip: "gateway".into(), score: LocationScore::Score(Score::NEG_INFINITY), rule };
    net.edit(0, |cib| cib.constraints.extend([("not-a".into(), Constraint::Location(location))]));
    net.run(LONG);
    assert_both_on(&net, Some(1));
}
