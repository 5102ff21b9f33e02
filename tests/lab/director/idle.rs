//! A director without traffic and checks saves work, but misses nothing.

use std::thread::sleep;

use harness::realserver::Forward;
use harness::topology::{Topology, service};
use harness::wait::until;
use lvsd::status::Status;
use lvsd::status::history::{History, INTERVAL, Range};
use nix::sys::signal::Signal;

#[test]
fn the_history_continues_without_a_new_status_until_a_client_connects() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let mut director = topology.start_director(&service("vip = 'web'\nport = 80", [realserver.toml()]));
    let status =
        || serde_json::from_str::<Status>(&director.request("GET", "/v1/status").unwrap().1).unwrap();
    let first = status();
    sleep(9 * INTERVAL);
    let built = status().snapshot - first.snapshot;
    assert!(built < 4, "{built} in nine steps of the history");

    // After a request, the next step has a new status.
    sleep(2 * INTERVAL);
    let mut connection = topology.client.connect("192.168.71.205:80").unwrap();
    connection.request().unwrap();
    sleep(3 * INTERVAL);
    let busy = status();
    connection.reset();
    until("the connection has ended", || status().services[0].realservers[0].active == 0);
    director.stop(Signal::SIGTERM);

    let history =
        History::decode(&std::fs::read(director.state().with_file_name("history")).unwrap()).unwrap();
    let name = format!("web/{}", busy.services[0].realservers[0].name);
    let series = history.series(&name, Range::QuarterHour, busy.generated_at);
    // The client connected in the fourth step from the end, and the last one may not be recorded yet.
    let [idle @ .., _, connected, still_connected, _] = *series[0].values.last_chunk::<13>().unwrap();
    assert_eq!((idle, connected, still_connected), ([Some(0.0); 9], Some(1.0), Some(1.0)));
}
