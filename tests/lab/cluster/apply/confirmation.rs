//! A change with `--confirm` stays only if an operator confirms it.

use std::thread;
use std::time::Duration;

use harness::three_directors::ThreeDirectors;
use harness::wait::until;
use nix::sys::signal::Signal;

use super::{ALL, assert_all_use, file, start, until_used};

fn change(cluster: &ThreeDirectors, index: usize) {
    cluster.directors[index].apply(&file("wrr"), "--confirm 10s");
    assert_all_use(cluster, "wrr");
}

#[track_caller]
fn until_undone(cluster: &ThreeDirectors) {
    until_used(cluster, &ALL, "rr");
    until("the return is a version", || {
        cluster.directors.iter().all(|it| it.history()["versions"][0]["origin"] == "revert")
    });
    cluster.until_settled();
}

#[test]
fn an_unconfirmed_change_is_undone_without_its_node_and_after_a_restart() {
    let mut cluster = start(&file("rr"));
    let dc = cluster.until_dc(&ALL);
    change(&cluster, dc);
    cluster.directors[dc].fail_to_apply(&file("lc"), &["another change"]);
    cluster.stop(dc, Signal::SIGKILL);
    until_used(&cluster, &[(dc + 1) % 3, (dc + 2) % 3], "rr");
    cluster.start_again(dc);
    until_undone(&cluster);

    change(&cluster, 1);
    cluster.restart_all(Signal::SIGKILL);
    until_undone(&cluster);
}

#[test]
fn a_node_that_is_cut_off_returns_by_itself_until_it_learns_of_a_confirmation() {
    let cluster = start(&file("rr"));
    change(&cluster, 0);
    (1..3).for_each(|it| cluster.cut_off(it));
    until_used(&cluster, &ALL, "rr");
    (1..3).for_each(|it| cluster.reconnect(it));
    until_undone(&cluster);

    let dc = cluster.until_dc(&ALL);
    let (absent, other) = ((dc + 1) % 3, (dc + 2) % 3);
    change(&cluster, dc);
    cluster.cut_off(absent);
    cluster.run(other, ["confirm"]);
    until_used(&cluster, &[absent], "rr");
    cluster.reconnect(absent);
    until_used(&cluster, &ALL, "wrr");
}

#[test]
fn a_change_is_undone_if_its_node_dies_while_the_others_switch() {
    let mut cluster = start(&file("rr"));
    let director = &cluster.directors[1];
    let command = director.apply_command(&file("wrr"), "--confirm 5s");
    let output = thread::scope(|scope| {
        let applying = scope.spawn(|| director.lvsd(command.split(' ')));
        while cluster.directors.iter().all(|it| it.file() == file("rr")) && !applying.is_finished() {
            thread::sleep(Duration::from_millis(1));
        }
        director.signal(Signal::SIGKILL);
        applying.join().unwrap()
    });
    assert!(String::from_utf8_lossy(&output.stderr).contains("the result is unknown"), "{output:?}");
    until_used(&cluster, &[0, 2], "wrr");
    until_used(&cluster, &[0, 2], "rr");
    cluster.directors[1].wait();
    cluster.start_again(1);
    until_undone(&cluster);
}
