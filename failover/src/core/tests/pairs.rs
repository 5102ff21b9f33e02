//! Two directors with a tie-break.

use super::LONG;
use super::net::{Net, VIP, node, two};
use crate::core::Settings;
use crate::core::TieBreak;
use crate::{Network, VipFault};

/// The owner and the standby, and the director that hears its partner first when the halves meet.
const ROLES: [(usize, usize, usize); 4] = [(0, 1, 0), (0, 1, 1), (1, 0, 0), (1, 0, 1)];

/// A pair whose VIP has no reason to leave its owner.
fn pair(owner: usize) -> Net {
    let mut settings = Settings { tie_break: Some(TieBreak::Ping), pings: true, ..two() };
    settings.declaration.vips[0].prefer.clear();
    let mut net = Net::new(&settings);
    (0..2).for_each(|id| set_pings(&mut net, id, 1));
    net.run(LONG);
    net.kill(1 - owner);
    net.run(LONG);
    net.start(1 - owner);
    net.run(LONG);
    assert_eq!(net.owners(), [owner]);
    net
}

fn set_pings(net: &mut Net, id: usize, pings: u8) {
    net.change_status(id, |status| status.connectivity.pings = pings);
}

fn set_carrier(net: &mut Net, id: usize, has_carrier: bool) {
    let faults = (!has_carrier).then_some((VIP, VipFault::LinkDown));
    net.change_status(id, |status| status.faults = faults.into_iter().collect());
}

/// Ends the split, and asserts that the `owner` has the VIP alone and without an interruption.
#[track_caller]
fn meet(net: &mut Net, first_to_hear: usize, owner: usize) {
    let since = net.held_since(owner);
    net.cut.retain(|(_, receiver)| *receiver != first_to_hear);
    net.run(two().keepalive * 5 / 4);
    net.restore_links();
    net.run(LONG);
    assert_eq!(net.owners(), [owner], "{first_to_hear} hears first");
    assert_eq!(net.held_since(owner), since, "{first_to_hear} hears first");
}

#[test]
fn a_director_whose_switch_port_forwards_late_leaves_the_vip_alone() {
    let mut net = pair(1);
    net.kill(0);
    net.cut(0, 1);
    set_pings(&mut net, 0, 0);
    net.start(0);
    net.run(LONG);

    // The router answers before the first heartbeat arrives.
    set_pings(&mut net, 0, 1);
    net.run(two().deadtime * 2 / 3);
    assert_eq!(net.view(0).leader, None);
    meet(&mut net, 0, 1);
}

#[test]
fn a_director_decides_alone_one_deadtime_after_its_network_has_returned() {
    let mut net = pair(1);
    set_pings(&mut net, 0, 0);
    net.kill(1);
    net.run(LONG);
    set_pings(&mut net, 0, 1);
    net.run(two().deadtime);
    assert_eq!(net.owners(), [0_usize; 0]);
    net.run(two().keepalive * 3);
    assert_eq!(net.owners(), [0]);
}

#[test]
fn the_owner_keeps_the_vip_after_the_standby_was_unplugged() {
    for (owner, standby, first_to_hear) in ROLES {
        let mut net = pair(owner);
        net.cut(0, 1);
        set_carrier(&mut net, standby, false);
        net.run(LONG);
        assert_eq!(net.view(standby).leader, Some(node(standby)), "it has not missed its ping host yet");
        set_carrier(&mut net, standby, true);
        meet(&mut net, first_to_hear, owner);
    }
}

#[test]
fn of_two_owners_the_one_whose_network_has_answered_keeps_the_vip_and_otherwise_the_earlier() {
    for (owner, successor, first_to_hear) in ROLES {
        for (network, keeper) in [(Network::Reached, successor), (Network::default(), owner)] {
            let mut net = pair(owner);
            net.allows_two_owners = true;
            net.change_status(successor, |status| status.reachability.usual.network = network);
            net.cut(0, 1);
            net.run(LONG);
            assert_eq!(net.owners(), [0, 1]);
            meet(&mut net, first_to_hear, keeper);
        }
    }
}

#[test]
fn the_successor_of_an_owner_that_was_cut_off_keeps_the_vip() {
    for (owner, successor, first_to_hear) in ROLES {
        let mut net = pair(owner);
        net.allows_two_owners = true;
        net.cut(0, 1);
        // These faults give the placements of the former owner the later revision.
        for has_carrier in [false, true, false, true] {
            net.run(LONG);
            set_carrier(&mut net, owner, has_carrier);
        }
        net.run(LONG);
        set_pings(&mut net, owner, 0);
        net.run(LONG);
        assert_eq!(net.owners(), [successor]);
        set_pings(&mut net, owner, 1);
        meet(&mut net, first_to_hear, successor);
    }
}

#[test]
fn the_earlier_owner_gives_way_to_a_partner_that_does_not_hear_it() {
    // With a heartbeat in between, the earlier owner has the later revision.
    for is_heard_once in [false, true] {
        let mut net = pair(0);
        net.allows_two_owners = true;
        net.cut(0, 1);
        net.run(LONG);
        if is_heard_once {
            net.cut.remove(&(0, 1));
            net.run(two().keepalive * 5 / 4);
            net.cut(0, 1);
        }
        net.cut.remove(&(1, 0));
        net.run(two().deadtime * 2);
        assert_eq!(net.owners(), [1], "{is_heard_once}");
        net.run(LONG);
        assert_eq!(net.owners(), [1], "{is_heard_once}");
    }
}
