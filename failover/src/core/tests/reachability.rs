//! A VIP is where its network and its provider's assignment are.

use super::LONG;
use super::net::{Net, VIP, ms, node, three};
use crate::core::Settings;
use crate::reachability::{Assignment, Evidence, Network, Reachability};
use crate::types::{PlacementReason, VipFault};

use Network::{Lost, Reached, Recovering, Silent, Unknown};

fn set_networks(net: &mut Net, networks: [Network; 3]) {
    for (id, network) in networks.into_iter().enumerate() {
        net.change_status(id, |status| status.reachability.usual.network = network);
    }
}

fn settled() -> Net {
    let mut net = Net::new(&three());
    set_networks(&mut net, [Reached; 3]);
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net
}

#[test]
fn an_isolated_owner_gives_way_only_to_a_director_that_reaches_the_network() {
    for (networks, owner) in [
        ([Lost, Reached, Reached], 1),
        ([Silent, Reached, Reached], 1),
        ([Lost, Unknown, Reached], 2),
        ([Lost, Silent, Reached], 2),
        ([Lost, Unknown, Unknown], 0),
        ([Lost, Silent, Lost], 0),
        ([Unknown, Reached, Reached], 0),
    ] {
        let mut net = settled();
        set_networks(&mut net, networks);
        net.run(ms(1_900));
        assert_eq!(net.owners(), [0], "{networks:?} within dampen");
        net.run(LONG);
        assert_eq!(net.owners(), [owner], "{networks:?}");
    }
}

#[test]
fn a_proven_loss_waits_only_for_a_dampen_that_the_file_sets() {
    for (dampens_lost_network, owner) in [(false, 1), (true, 0)] {
        let mut net = Net::new(&Settings { dampens_lost_network, ..three() });
        set_networks(&mut net, [Reached; 3]);
        net.run(LONG);
        let cut_off = Reachability { network: Lost, evidence: Evidence::CutOff, ..Reachability::default() };
        net.change_status(0, |status| status.reachability.usual = cut_off);
        net.run(ms(50));
        assert_eq!(net.owners(), [owner]);
        net.run(LONG);
        assert_eq!(net.owners(), [1]);
    }
}

#[test]
fn a_shared_loss_moves_no_vip_to_the_preferred_director() {
    let mut net = settled();
    set_networks(&mut net, [Lost, Reached, Reached]);
    net.run(LONG);
    assert_eq!(net.view(2).vips[0].reason, Some(PlacementReason::Connectivity(node(0))));
    for networks in [
        [Lost, Unknown, Unknown],
        [Lost, Lost, Lost],
        [Silent, Lost, Lost],
        [Recovering, Recovering, Recovering],
        [Recovering, Reached, Reached],
    ] {
        set_networks(&mut net, networks);
        net.run(LONG);
        assert_eq!(net.owners(), [1], "{networks:?}");
    }
    set_networks(&mut net, [Reached; 3]);
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
}

#[test]
fn a_network_in_which_no_host_ever_answers_allows_a_return() {
    let mut net = Net::new(&three());
    set_networks(&mut net, [Silent; 3]);
    net.run(LONG);
    for (standby, owner) in [(true, 1), (false, 0)] {
        net.standby(0, standby);
        net.run(LONG);
        assert_eq!(net.owners(), [owner]);
    }
}

#[test]
fn an_isolated_director_takes_a_vip_that_has_no_other_candidate() {
    let mut net = settled();
    set_networks(&mut net, [Reached, Lost, Lost]);
    net.kill(0);
    net.run(LONG);
    assert_eq!(net.owners(), [1]);
}

#[test]
fn failed_assignments_lower_the_rank_and_leave_an_owner() {
    let fail = |net: &mut Net, id| {
        let failed =
            Reachability { network: Reached, assignment: Assignment::Failed, ..Reachability::default() };
        net.change_status(id, |status| status.reachability.exceptions = vec![(VIP, failed)]);
        net.run(LONG);
    };
    let mut net = settled();
    fail(&mut net, 0);
    assert_eq!(net.owners(), [1]);
    assert_eq!(net.view(2).vips[0].reason, Some(PlacementReason::Fault(node(0), VipFault::FailedTooOften)));
    fail(&mut net, 1);
    fail(&mut net, 2);
    assert_eq!(net.owners().len(), 1);
}
