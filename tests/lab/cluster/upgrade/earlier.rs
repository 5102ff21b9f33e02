//! Nodes with 0.2.0, which knows neither versions of the file nor monitors of VIPs. `scripts/test --long` adds the releases before it.

use harness::director::LVSD;
use harness::is_long_run;
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIPS, config, with_witness};
use harness::wait::until;
use nix::sys::signal::Signal;

use super::{RELEASES, Release, change_release_within_lease, deliver_alerts, upgrade_and_downgrade};
use crate::cluster::vip_monitors::{monitor, program, until_printed};

pub(super) const RELEASE: Release = Release { commit: "4222e03", drain_answer: "on all directors" };

#[test]
fn an_upgrade_and_a_downgrade_lose_nothing() {
    if is_long_run() {
        RELEASES[2..].iter().for_each(upgrade_and_downgrade);
    } else {
        upgrade_and_downgrade(&RELEASE);
    }
}

#[test]
fn directors_of_two_releases_deliver_alerts_for_each_other() {
    deliver_alerts(&RELEASE);
}

#[test]
fn an_owner_that_changes_its_release_within_its_lease_keeps_the_vip() {
    change_release_within_lease(&RELEASE);
}

#[test]
fn an_earlier_release_ignores_neither_wait_nor_keep() {
    let mut cluster = ThreeDirectors::new();
    cluster.prepare(NAMES.len(), &config(CLUSTER, VIPS));
    cluster.directors[1].install(&RELEASE.program());
    cluster.launch();
    cluster.until_settled();
    let changed = config(CLUSTER, VIPS).replace("\"rr\"", "\"wrr\"");
    cluster.directors[0].fail_to_apply(&changed, &["earlier release", "nothing was changed"]);
    for command in ["cluster token", "cluster remove litsha23 --force", "cluster rotate-key"] {
        assert!(cluster.directors[0].expect_exit(1, command).contains("earlier release"), "{command}");
    }
    cluster.directors[2].expect_exit(0, "realserver drain 192.168.71.220 --keep 5 --wait --timeout 30s");
    cluster.run(0, ["vip", "move", "web", NAMES[1]]);
    until("the owner is asked in vain", || {
        let (_, usage) =
            cluster.directors[0].request("GET", "/v1/realserver/usage?realserver=192.168.71.221").unwrap();
        usage.contains(NAMES[1])
    });
    assert!(
        cluster.directors[0]
            .expect_exit(1, "realserver drain 192.168.71.221 --wait")
            .contains("earlier release")
    );
    // After the installation of a package, the new command talks to the old daemon.
    cluster.directors[1].install(LVSD.as_ref());
    for option in ["--wait", "--keep=1"] {
        let error = cluster.directors[1].expect_exit(1, &format!("realserver drain 192.168.71.221 {option}"));
        assert!(error.contains("another version"), "{error}");
    }
    assert_eq!(cluster.status(1).services[0].serving, 5);
    assert!(!cluster.has_event(1, "alert_failed", ""));
}

#[test]
fn a_required_monitor_works_beside_a_witness_that_awaits_its_upgrade() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let primary = program(&cluster, 1, 80);
    let former = with_witness() + VIPS;
    cluster.prepare(3, &(former.clone() + &monitor(80, "required = true")));
    cluster.directors[2].install(&RELEASE.program());
    cluster.directors[2].write(&former);
    cluster.launch();
    cluster.until_owner(1);
    until_printed(&cluster, 0, "status", "a node has an earlier version of lvsd");
    drop(primary);
    let _primary = program(&cluster, 0, 80);
    cluster.until_owner(0);
    // This change needs the witness to accept the document.
    cluster.stop(1, Signal::SIGTERM);
    until("the document is changed", || {
        cluster.directors[0].lvsd(["node", "standby", NAMES[1]]).status.success()
    });
}
