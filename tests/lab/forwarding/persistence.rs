//! Persistence: requests of one client, or of one network, go to the same realserver.

use harness::director::Director;
use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, service};

const SERVER: &str = "192.168.71.205:80";
const NEIGHBOUR: &str = "192.168.4.101";
const OTHER_NETWORK: &str = "192.168.5.100";

/// A client with three addresses: its own, one in the same /24 and one in another.
struct Persistent {
    topology: Topology,
    _realservers: [Realserver; 2],
    _director: Director,
}

impl Persistent {
    fn new(keys: &str) -> Self {
        let topology = Topology::new();
        topology.client.add_address("eth0", &format!("{NEIGHBOUR}/24"));
        topology.client.add_address("eth0", &format!("{OTHER_NETWORK}/24"));
        topology.router.add_address("eth0", "192.168.5.1/24");
        let realservers = topology.realservers(Forward::Nat);
        let keys = format!("vip = 'web'\nport = 80\nscheduler = 'rr'\npersistent = '300s'\n{keys}");
        let director = topology.start_director(&service(&keys, realservers.iter().map(Realserver::toml)));
        Self { topology, _realservers: realservers, _director: director }
    }

    fn request(&self) -> String {
        self.topology.client.request(SERVER).unwrap()
    }

    fn request_from(&self, address: &str) -> String {
        self.topology.client.connect_from(&format!("{address}:0"), SERVER).unwrap().realserver
    }
}

#[test]
fn each_client_address_stays_at_one_realserver() {
    let persistent = Persistent::new("");
    let mine = persistent.request();
    let neighbours = persistent.request_from(NEIGHBOUR);
    assert_ne!(neighbours, mine);

    for _ in 0..3 {
        assert_eq!(persistent.request(), mine);
        assert_eq!(persistent.request_from(NEIGHBOUR), neighbours);
    }
}

#[test]
fn a_netmask_keeps_a_network_at_one_realserver() {
    let persistent = Persistent::new("netmask = '255.255.255.0'");
    let mine = persistent.request();
    assert_eq!(persistent.request_from(NEIGHBOUR), mine);
    assert_ne!(persistent.request_from(OTHER_NETWORK), mine);
    assert_eq!(persistent.request_from(NEIGHBOUR), mine);
}
