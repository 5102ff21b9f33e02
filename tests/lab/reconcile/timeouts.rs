//! The timeouts of IPVS in `[host]`.

use std::thread::sleep;
use std::time::Duration;

use harness::realserver::Forward;
use harness::topology::{Topology, config, service};
use harness::wait::until;
use nix::sys::signal::Signal;

#[test]
fn timeouts_of_the_file_apply_until_a_release() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Dr);
    let web = service("vip = 'web'\nport = 80", [realserver.toml()]);
    let timeouts = || {
        let text = topology.director.run(["ipvsadm", "-L", "--timeout"]);
        text.split_once(": ").unwrap().1.trim().to_owned()
    };
    topology.director.run(["ipvsadm", "--set", "3", "50", "60"]);
    let mut director = topology.start_director(&web);
    assert_eq!(timeouts(), "3 50 60");

    assert!(
        director
            .reload(&config(&format!("{web}[host]\ntcp_timeout = '2h'\nudp_timeout = '10s'")))
            .status
            .success()
    );
    assert_eq!(timeouts(), "7200 50 10");
    topology.director.run(["ipvsadm", "--set", "4", "40", "0"]);
    until("the change is repaired", || timeouts() == "7200 40 10");
    let mut connection = topology.client.connect("192.168.71.205:80").unwrap();
    sleep(Duration::from_secs(6));
    assert_eq!(connection.request().unwrap(), "rs1");

    assert!(
        director
            .reload(&config(&format!("{web}[host]\ntcp_timeout = '2h'\ntcp_fin_timeout = '1m'")))
            .status
            .success()
    );
    assert_eq!(timeouts(), "7200 60 60");
    director.stop(Signal::SIGKILL);
    assert!(director.lvsd(["release"]).status.success());
    assert_eq!(timeouts(), "3 40 60");
    assert_eq!(topology.director.namespace().sysctl("ipv4/vs/conn_reuse_mode").unwrap(), "1");
}
