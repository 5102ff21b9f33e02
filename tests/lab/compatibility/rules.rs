//! The rules of a release are replaced while clients are connected.

use std::path::Path;

use harness::director::{Director, LVSD, release_program};
use harness::realserver::Forward;
use harness::topology::{Topology, config, service};
use nix::sys::signal::Signal;

use crate::forwarding::ftp::{Session, vsftpd};
use crate::forwarding::saved_rules::listing;

#[test]
fn an_upgrade_renames_the_chain_for_ftp_and_keeps_sessions() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Nat);
    let _vsftpd = vsftpd(&realserver.node);
    topology.director.run(["modprobe", "nf_nat_ftp"]);
    topology.client.set_sysctl("ipv4/tcp_rmem", "4096 16384 16384");
    let keys = "vip = 'web'\nport = 21\nftp = true\nforward = 'nat'";
    let mut director =
        Director::new(&topology.director, &config(&service(keys, [format!("'{}'", realserver.address)])));
    let release = release_program("928e853");
    director.install(&release);
    director.start_again();
    assert!(listing(&topology.director).contains("chain helpers"));
    let mut session = Session::open(&topology.client, 21, true);

    for program in [Path::new(LVSD), &release] {
        let download = session.begin_download();
        director.stop(Signal::SIGINT);
        director.install(program);
        director.start_again();
        let rules = listing(&topology.director);
        assert!(rules.contains("chain ftp_control") && !rules.contains("chain helpers"), "{rules}");
        session.end_download(download);

        for session in [&mut session, &mut Session::open(&topology.client, 21, true)] {
            let download = session.begin_download();
            session.end_download(download);
        }
    }
}
