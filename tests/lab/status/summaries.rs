//! What a director shows about the others.

use harness::client::Load;
use harness::three_directors::{CLUSTER, ThreeDirectors, VIP, VIPS, config};
use harness::wait::until;

#[test]
fn directors_show_the_traffic_and_the_problems_of_others_without_sync() {
    let mut cluster = ThreeDirectors::new();
    let config = format!("{}\n[sync]\nenabled = false\n", config(CLUSTER, VIPS));
    cluster.start_with(&config);
    cluster.until_settled();
    let load = Load::start(&cluster.client, &format!("{VIP}:80"), 4);
    until("the second director shows the traffic of the first", || {
        let status = cluster.status(1);
        let service = &status.services[0];
        let owner = status.cluster.as_ref().map_or_default(|cluster| cluster.nodes[0].traffic);
        let has_connections = |active: u32, own: u32| active > 0 && own == 0;
        owner.connections_per_second > 0.0
            && service.elsewhere == owner
            && service.traffic.connections_per_second == 0.0
            && service.realservers.iter().any(|it| has_connections(it.active_everywhere, it.active))
    });
    load.stop();

    assert!(!cluster.directors[0].reload("damaged").status.success());
    until("the second director shows the problem of the first", || {
        let output = cluster.directors[1].lvsd(["status"]);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.contains("PROBLEMS ON LITSHA21\n") && text.contains("  degraded  file  since ")
    });
    assert!(cluster.status(1).problems.iter().all(|problem| problem.object.to_string() != "file"));
}
