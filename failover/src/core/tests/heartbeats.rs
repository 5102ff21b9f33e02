//! The numbers of heartbeats.

use super::LONG;
use super::net::{Net, node, three};
use crate::format_level::FormatLevel;

/// Runs for 50 keepalive intervals. Each of `expected` is a sender, a receiver and the heartbeats per interval.
#[track_caller]
fn assert_heartbeats(net: &mut Net, expected: &[(usize, usize, usize)]) {
    assert_eq!(LONG, three().keepalive * 50);
    net.heartbeats.clear();
    net.run(LONG);
    for &(from, to, expected) in expected {
        let count = net.heartbeats.iter().filter(|sent| **sent == (from, to)).count();
        assert!((50 * expected).abs_diff(count) <= 2, "{count} from {from} to {to}");
    }
}

#[test]
fn an_acknowledgement_replaces_a_heartbeat() {
    let mut net = Net::new(&three());
    net.run(LONG);
    for owner in 0..3 {
        net.move_vip(0, Some(owner));
        net.run(LONG);
        assert_eq!((net.owners(), net.view(1).leader), (vec![owner], Some(node(0))));
        assert_heartbeats(&mut net, &[(0, 1, 1), (0, 2, 1), (1, 0, 1), (1, 2, 1), (2, 0, 1), (2, 1, 1)]);
    }
}

#[test]
fn an_owner_acknowledges_at_once_if_the_dc_needs_its_vote() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.move_vip(0, Some(1));
    net.run(LONG);
    net.kill(2);
    net.run(LONG);
    assert_eq!((net.owners(), net.view(1).leader), (vec![1], Some(node(0))));
    assert_heartbeats(&mut net, &[(0, 1, 1), (0, 2, 1), (1, 0, 2), (1, 2, 1)]);
}

#[test]
fn nodes_can_be_upgraded_and_downgraded() {
    let mut net = Net::new(&three());
    net.run(LONG);
    let mut restart = |id: usize, first_release: &[usize]| {
        net.kill(id);
        net.run(LONG);
        net.first_release = first_release.iter().copied().collect();
        net.start(id);
        net.run(LONG);
        assert_eq!(net.owners().len(), 1);
        let views = [0, 1, 2].map(|id| net.view(id));
        assert!(views.iter().flat_map(|it| &it.nodes).flat_map(|it| &it.links).all(|link| link.lost == 0));
        views.map(|view| view.format_level.0)
    };
    // In the core of the first releases, the view has no format level.
    assert_eq!(restart(0, &[0])[1..], [0, 0]);
    assert_eq!(restart(1, &[0, 1])[2], 0);
    assert_eq!(restart(0, &[1])[2], 0);
    assert_eq!(restart(1, &[]), [FormatLevel::LATEST.0; 3]);
}
