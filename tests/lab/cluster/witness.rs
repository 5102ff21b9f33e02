//! What a witness needs, and what it leaves alone.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use harness::three_directors::{ThreeDirectors, VIPS, config, with_witness};
use harness::unprivileged::{UNPRIVILEGED, give_to_nobody};
use harness::wait::until;
use lvsd::status::Health;
use nix::sys::signal::Signal;

#[test]
fn a_witness_without_privileges_votes_and_accepts_commands() {
    let mut cluster = ThreeDirectors::new();
    // Only root may use ports below 1024.
    cluster.prepare(3, &config(&format!("{}port = 1694\n", with_witness()), VIPS));
    let directory = cluster.nodes[2].directory().to_owned();
    let lab = directory.parent().expect("the directory of the lab");
    fs::set_permissions(lab, fs::Permissions::from_mode(0o755)).expect("a mode");
    give_to_nobody(&directory);
    cluster.directors[2].start_through(UNPRIVILEGED);
    cluster.launch();
    cluster.until_settled();
    until("the witness sees no problem", || {
        let status = cluster.status(2);
        status.health == Health::Ok && status.problems.is_empty()
    });

    cluster.run(2, ["reload"]);
    cluster.run(2, ["cib", "query"]);
    for command in ["cib query", "cib verify", "vip explain web", "explain node litsha21"] {
        let text = cluster.directors[2].expect_exit(0, &format!("{command} --json"));
        assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok(), "{command}: {text}");
    }
    cluster.run(2, ["vip", "move", "web", "litsha22"]);
    cluster.until_owner(1);
    cluster.run(2, ["vip", "release", "web"]);
    cluster.until_owner(0);
    cluster.run(2, ["node", "standby", "litsha21"]);
    cluster.until_owner(1);
    cluster.run(2, ["node", "online", "litsha21"]);
    cluster.until_owner(0);
    for path in ["/", "/metrics"] {
        let (status, text) = cluster.directors[2].request("GET", path).expect("lvsd answers");
        assert_eq!(status, 200, "{path}: {text}");
    }

    // Without the vote of the witness, the other director would have no majority.
    cluster.stop(0, Signal::SIGKILL);
    cluster.until_owner(1);

    let events = cluster.directors[2].events();
    let errors = ["warned", "kernel_error", "rules_error", "state_error", "sync_failed", "cluster_error"];
    let errors: Vec<_> = events.iter().filter(|event| errors.contains(&event.kind.as_str())).collect();
    assert!(errors.is_empty(), "{errors:?}");
    assert!(cluster.directors[2].stop(Signal::SIGTERM).success());
    cluster.start_again(2);
}

#[test]
fn a_director_that_becomes_a_witness_releases_everything() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    cluster.run(0, ["vip", "move", "web", "litsha23"]);
    cluster.until_owner(2);
    for director in &cluster.directors {
        director.write(&config(&with_witness(), VIPS));
    }
    cluster.restart_all(Signal::SIGKILL);
    assert!(!cluster.has_vip(2));
    cluster.until_owner(0);
    until("the witness has no services", || cluster.nodes[2].run(["ipvsadm", "-S", "-n"]).is_empty());
}
