//! Witnesses and authentication keys.

use std::{fs, process::Output};

use harness::three_directors::{NAMES, ThreeDirectors, VIPS, config, with_witness};
use harness::wait::until;
use nix::sys::signal::Signal;

#[test]
fn a_witness_votes_but_never_owns_a_vip() {
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&config(&with_witness(), VIPS));
    cluster.until_owner(0);
    assert_eq!(cluster.nodes[2].run(["ipvsadm", "-S", "-n"]), "", "a witness must have no services");

    cluster.cut_off(0);
    cluster.until_owner(1);
    let failover = " ago, and web moved to litsha22. One more failure stops all VIPs.";
    for (index, start, part) in [
        (0, "The service http is not served by this director. ", "litsha22 and litsha23 are not heard."),
        (1, "The service http is served. litsha21 died ", failover),
        (2, "The VIP web is on litsha22. ", failover),
    ] {
        until(start, || {
            let output = cluster.directors[index].lvsd(["status"]);
            let text = String::from_utf8_lossy(&output.stdout);
            text.lines().nth(1).is_some_and(|title| title.starts_with(start) && title.contains(part))
        });
    }
    cluster.run(1, ["node", "standby"]);
    until("nobody who can be reached has the VIP", || cluster.owners() == [0] || cluster.owners().is_empty());
    assert!(!cluster.has_vip(2));
    cluster.run(1, ["node", "online"]);
    cluster.until_owner(1);
    cluster.reconnect(0);
    cluster.until_owner(0);

    let nothing = |plan: Output| {
        assert_eq!(String::from_utf8_lossy(&plan.stdout), "nothing to change\n", "{plan:?}");
        assert_eq!(plan.status.code(), Some(0));
    };
    nothing(cluster.directors[2].plan());
    cluster.stop(2, Signal::SIGKILL);
    let file = cluster.directors[2].config();
    nothing(cluster.directors[2].lvsd(["--node", NAMES[2], "plan", file.to_str().expect("a UTF-8 path")]));
}

#[test]
fn keys_are_rotated_without_interruption() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    let watcher = cluster.watch_arp();
    let (old, new) = ("1 sha1 the laboratory's own secret", "2 sha256 another secret of the laboratory");
    let steps = [
        format!("auth 1\n1 sha256 the laboratory's own secret\n{new}\n"),
        format!("auth 2\n1 sha256 the laboratory's own secret\n{new}\n"),
        format!("auth 2\n{new}\n"),
    ];
    for step in &steps {
        for index in 0..3 {
            fs::write(cluster.nodes[index].directory().join("authkeys"), step).expect("a file");
            cluster.run(index, ["reload"]);
        }
    }
    assert!(cluster.has_vip(0));
    cluster.until_settled();
    let expired = cluster.directors[0].events().into_iter().any(|event| event.kind == "lease_expired");
    assert!(!expired, "{:?}", cluster.directors[0].events());
    watcher.assert_one_owner();

    // A director without a common key is ignored.
    fs::write(cluster.nodes[0].directory().join("authkeys"), format!("auth 1\n{old}\n")).expect("a file");
    cluster.run(0, ["reload"]);
    until("another director has the VIP", || cluster.has_vip(1) || cluster.has_vip(2));
    until("the unknown key is counted", || {
        let rejected = cluster.status(1).cluster.expect("a cluster").rejected;
        rejected.get("unknown_key").is_some_and(|count| *count > 0)
    });
}
