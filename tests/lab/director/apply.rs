//! `lvsd apply` on a director without a cluster.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use harness::director::Director;
use harness::disk::Disk;
use harness::standalone_director::StandaloneDirector;
use harness::topology::config;
use harness::wait::until;
use nix::sys::signal::Signal;

fn file(scheduler: &str) -> String {
    config(&format!(
        "[[service]]\nname = 'web'\nvip = 'web'\nport = 80\nmonitor = 'none'\nforward = 'nat'\n\
         scheduler = '{scheduler}'\nrealservers = ['192.168.71.101']\n"
    ))
}

#[test]
fn only_root_applies_confirms_and_rolls_back() {
    let host = StandaloneDirector::new();
    let mut director = Director::start(&host.node, &file("rr"));
    let uses = |director: &Director, name: &str| {
        director.file() == file(name) && host.rules().contains(&format!("-s {name}\n"))
    };
    for path in director.socket().ancestors().take(3) {
        fs::set_permissions(path, Permissions::from_mode(0o777)).unwrap();
    }
    for route in ["apply", "rollback", "confirm", "history", "allow-apply"] {
        let mut curl = Command::new("curl");
        curl.uid(65534)
            .args(["-i", "--unix-socket"])
            .arg(director.socket())
            .arg(format!("http://lvsd/v1/{route}"));
        if route != "history" {
            curl.args(["--data-binary", &file("wrr")]);
        }
        let answer = String::from_utf8(curl.output().unwrap().stdout).unwrap();
        assert!(answer.contains(" 403 ") && answer.contains("only root"), "{route}: {answer}");
    }
    for path in director.socket().ancestors().take(3) {
        fs::set_permissions(path, Permissions::from_mode(0o700)).unwrap();
    }
    director.apply(&file("wrr"), "--dry-run");
    assert!(uses(&director, "rr"), "{}", director.history());
    director.apply(&file("wrr"), "--confirm 60s");
    director.expect_exit(0, "confirm");
    assert!(uses(&director, "wrr"), "{}", director.history());
    director.expect_exit(0, "rollback");
    assert!(uses(&director, "rr"), "{}", director.history());

    director.apply(&file("lc"), "--confirm 5s");
    director.stop(Signal::SIGKILL);
    assert!(uses(&director, "lc"), "{}", host.rules());
    director.start_again();
    until("the unconfirmed change is undone", || uses(&director, "rr"));
}

#[test]
fn a_full_disk_refuses_a_change_but_not_its_revert() {
    let host = StandaloneDirector::new();
    let (mut director, disk) = (Director::new(&host.node, ""), Disk::new(&host.node));
    disk.give_to(&mut director);
    fs::remove_file(director.config()).unwrap();
    std::os::unix::fs::symlink(disk.path.join("lvsd.toml"), director.config()).unwrap();
    director.write(&file("rr"));
    director.start_again();
    let other_port = file("wrr").replace("port = 80", "port = 81");
    disk.fill();
    director.fail_to_apply(&other_port, &["No space left", "nothing was changed"]);
    assert_eq!(director.file(), file("rr"));

    disk.make_space();
    director.apply(&other_port, "--confirm 5s");
    disk.fill();
    until("the change is undone", || director.file() == file("rr") && host.rules().contains(":80 -s rr\n"));
}

#[test]
fn reloads_become_versions_and_do_not_undo_a_change() {
    let host = StandaloneDirector::new();
    let director = Director::start(&host.node, &file("rr"));
    assert!(director.reload(&file("wrr")).status.success());
    let history = director.expect_exit(0, "history");
    assert!(
        history.contains("reload by root") && history.contains(r#"scheduler "rr" -> "wrr""#),
        "{history}"
    );
    std::thread::scope(|scope| {
        let applying = scope.spawn(|| director.apply(&file("lc"), "--confirm 60s"));
        while !applying.is_finished() {
            director.request_reload();
        }
    });
    assert_eq!(director.history()["current"], 3);
    assert!(director.file() == file("lc") && host.rules().contains("-s lc\n"));
    assert!(director.expect_exit(2, "status").contains("lvsd confirm"));
    // Its revert would make the unconfirmed file permanent.
    director.expect_exit(1, "rollback --confirm 5s");
    director.expect_exit(0, "rollback 1");
    assert_eq!(director.file(), file("rr"));
}
