//! Two VIPs, each with its own preferred director.

use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIP, config};
use harness::wait::until;

const MAIL: &str = "192.168.71.206";

const VIPS: &str = r#"
[[vip]]
name = "web"
addresses = ["192.168.71.205/24"]
interface = "eth0"
prefer = { litsha21 = 200, litsha22 = 100 }

[[vip]]
name = "mail"
addresses = ["192.168.71.206/24"]
interface = "eth0"
prefer = { litsha22 = 200, litsha21 = 100 }
"#;

/// Returns the owners of both VIPs.
fn owners(cluster: &ThreeDirectors) -> [Vec<usize>; 2] {
    [VIP, MAIL].map(|vip| (0..NAMES.len()).filter(|index| cluster.has_address(*index, vip)).collect())
}

#[test]
fn each_vip_is_at_its_preferred_director_while_that_is_reachable() {
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&config(CLUSTER, VIPS));
    let home = [vec![0], vec![1]];
    until("each director has its own VIP", || owners(&cluster) == home);
    for (lost, left) in [(0, 1), (1, 0)] {
        cluster.cut_off(lost);
        until("the other director has both VIPs", || owners(&cluster) == [vec![left], vec![left]]);
        cluster.reconnect(lost);
        until("each director has its own VIP again", || owners(&cluster) == home);
    }
}
