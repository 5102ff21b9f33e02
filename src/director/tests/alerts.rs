//! The problems that keep the incidents of a former daemon open.

use failover::NodeState;
use failover::core::LinkView;

use super::*;
use crate::support::object::Object;

#[tokio::test]
async fn the_standby_of_a_standalone_director_lasts_until_it_ends() {
    let machine = Machine::new();
    let mut director = machine.start_with(routed_vips::FILE).await.unwrap();
    director.set_standby(true).unwrap();
    assert_eq!(director.lasting_problems(), [(Kind::NodeStandby, Object::from("lb1"))]);
    director.set_standby(false).unwrap();
    assert_eq!(director.lasting_problems(), []);
}

#[tokio::test]
async fn silence_lasts_until_the_cluster_is_heard() {
    let silent = cluster_state(TEXT, |view| {
        view.quorate = false;
        view.nodes[1].state = NodeState::Unknown;
        view.nodes[1].links = vec![LinkView { up: false, received: 0, lost: 0 }];
    });
    let machine = Machine::new();
    let (director, reports) = machine.join_as_a(ClusterReport::clone(&silent.report)).await;
    let expected = [
        (Kind::QuorumLost, Object::from("cluster")),
        (Kind::NodeDead, Object::Node("b".into())),
        (Kind::LinkDown, Object::Link(1, "b".into())),
    ];
    assert_eq!(director.lasting_problems(), expected);
    reports.send_replace(cluster_state(TEXT, |_| {}).report);
    assert_eq!(director.lasting_problems(), []);
}
