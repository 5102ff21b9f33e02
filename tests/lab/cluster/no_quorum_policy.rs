//! `no_quorum_policy`: VIPs in partitions without a majority.

use harness::three_directors::{BOTH_WAYS, CLUSTER, ThreeDirectors, VIPS, config};
use harness::wait::until;

#[test]
fn without_quorum_freeze_keeps_the_vip_and_ignore_duplicates_it() {
    let mut cluster = ThreeDirectors::new();
    let file = |policy: &str| config(&format!("{CLUSTER}no_quorum_policy = \"{policy}\"\n"), VIPS);
    cluster.start_with(&file("freeze"));
    cluster.until_settled();

    // Each director is alone, and the owner was in every earlier majority. So the VIP stays, and nobody takes it over.
    (1..3).for_each(|index| cluster.drop_heartbeats(index, BOTH_WAYS));
    until("nobody has a majority", || {
        (0..3).all(|index| cluster.status(index).cluster.is_some_and(|cluster| !cluster.quorate))
    });
    assert_eq!(cluster.owners(), [0]);
    cluster.restore_heartbeats();
    cluster.until_settled();

    // The owner is alone, and the others have a majority. With `freeze` there are two owners.
    cluster.drop_heartbeats(0, BOTH_WAYS);
    until("two directors have the VIP", || cluster.owners() == [0, 1]);
    cluster.restore_heartbeats();
    cluster.until_settled();
    until("one director has the VIP", || cluster.owners() == [0]);

    for (director, index) in cluster.directors.iter().zip(0..) {
        let output = director.reload(&file("ignore"));
        assert!(output.status.success(), "{index}: {output:?}");
    }
    cluster.until_settled();
    (1..3).for_each(|index| cluster.drop_heartbeats(index, BOTH_WAYS));
    until("all directors have the VIP", || cluster.owners() == [0, 1, 2]);
    cluster.restore_heartbeats();
    cluster.until_settled();
    until("one director has the VIP", || cluster.owners() == [0]);
}
