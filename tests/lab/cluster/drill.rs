//! `lvsd vip drill`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixListener;
use std::thread;
use std::time::Duration;

use harness::network::Node;
use harness::three_directors::{
    CLUSTER, NAMES, ThreeDirectors, VIPS, accept_all, config, drop_packets, without_third,
};
use harness::wait::until;
use serde_json::Value;

use super::combined::Combined;

/// Runs a drill on a director. Returns the exit status and the two moves.
#[track_caller]
fn drill(cluster: &ThreeDirectors, index: usize, arguments: &str) -> (i32, [Value; 2]) {
    let output =
        cluster.directors[index].lvsd(format!("vip drill web --json {arguments}").split_whitespace());
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    (output.status.code().unwrap(), [0, 1].map(|index| report["moves"][index].clone()))
}

#[track_caller]
fn assert_lossless((status, moves): (i32, [Value; 2]), nodes: [usize; 2]) {
    assert_eq!(status, 0, "{moves:?}");
    for (it, [from, to]) in moves.iter().zip([nodes, [nodes[1], nodes[0]]]) {
        assert_eq!([&it["from"], &it["to"]], [NAMES[from], NAMES[to]]);
        assert!(it["open"] == 8 && it["all_lost"] == 0 && it["new"].as_u64() > Some(0), "{it}");
    }
}

#[track_caller]
fn assert_refused(cluster: &ThreeDirectors, arguments: &str, reason: &str) {
    let moves = cluster.status(0).vips[0].moves_total;
    let output = cluster.directors[0].lvsd(format!("vip drill {arguments}").split_whitespace());
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(reason), "{output:?}");
    assert!(cluster.has_vip(0) && cluster.status(0).vips[0].moves_total == moves);
}

#[test]
fn a_drill_moves_a_vip_away_and_back_and_leaves_nothing() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    // On the former owner, the next one, and a third one.
    for index in 0..3 {
        assert_lossless(drill(&cluster, index, "litsha22"), [0, 1]);
        assert_eq!(cluster.nodes[index].namespace().sysctl("ipv4/conf/eth0/accept_local").unwrap(), "0");
        until("the move has ended", || cluster.status(0).vips[0].moved_to.is_none());
    }
    let has_connections = |node: &Node| node.run(["cat", "/proc/net/tcp"]).contains(" 01 0");
    until("the servers have no connections left", || !cluster.realservers.iter().any(has_connections));

    cluster.run(0, ["vip", "move", "web", "litsha23"]);
    until("the third director owns the VIP", || cluster.status(2).vips[0].mine);
    assert_lossless(drill(&cluster, 2, ""), [2, 0]);
    assert_eq!(cluster.status(2).vips[0].moved_to.as_deref(), Some("litsha23"));
}

#[test]
fn a_drill_leaves_no_connection_if_its_first_resets_are_lost() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    for node in &cluster.realservers {
        node.run(["nft", "table inet lab { set seen { type inet_service; flags dynamic; }; }"]);
        let first_resets = "tcp sport 16384-32767 tcp flags rst tcp sport != @seen add @seen { tcp sport }";
        drop_packets(node, "input", first_resets);
    }
    // This fault ends the drill before its moves.
    drop_packets(&cluster.realservers[0], "input", "tcp sport 16384-32767");
    assert_refused(&cluster, "web --force", "even without a move");
    let has_connections = |node: &Node| node.run(["cat", "/proc/net/tcp"]).contains(" 01 0");
    until("the servers have no connections left", || !cluster.realservers.iter().any(has_connections));
}

/// A proxy stands in for a busy daemon: after each command, the first status is the previous one.
#[test]
fn a_drill_ignores_a_status_from_before_its_move() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    let director = &cluster.directors[0];
    let path = director.socket().with_extension("proxy");
    let proxy = UnixListener::bind(&path).unwrap();
    proxy.set_nonblocking(true).unwrap();
    let (mut previous, mut outdated_answers) = (None, 0);
    thread::scope(|scope| {
        let command =
            scope.spawn(|| drill(&cluster, 0, &format!("litsha22 --force --socket {}", path.display())));
        until("the drill has ended", || {
            let Ok((mut stream, _)) = proxy.accept() else { return command.is_finished() };
            let head: Vec<_> =
                BufReader::new(&stream).lines().map(Result::unwrap).take_while(|it| !it.is_empty()).collect();
            let words: Vec<_> = head[0].split(' ').collect();
            let outdated = if words[0] == "POST" {
                previous = director.request("GET", "/v1/status").ok();
                None
            } else {
                previous.take().inspect(|_| outdated_answers += 1)
            };
            let (code, body) = outdated.unwrap_or_else(|| director.request(words[0], words[1]).unwrap());
            write!(stream, "HTTP/1.0 {code} -\r\n\r\n{body}").unwrap();
            false
        });
        assert_lossless(command.join().unwrap(), [0, 1]);
    });
    assert_eq!(outdated_answers, 2);
}

#[test]
fn a_drill_runs_on_directors_that_are_realservers() {
    let pair = Combined::start(&without_third(), 2, 2);
    for (index, server) in [(0, "192.168.71.205:80"), (1, "[fd00:71::205]:80")] {
        assert_lossless(drill(&pair.cluster, index, &format!("--to {server}")), [0, 1]);
    }
}

/// The answers of the distant realservers are under way during each move.
#[test]
fn a_drill_with_source_nat_loses_no_handshake_and_delays_no_drain() {
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&(config(CLUSTER, VIPS) + "source_nat = true\n"));
    cluster.until_settled();
    drop_packets(&cluster.nodes[0], "input", "ct state invalid");
    for node in &cluster.realservers {
        node.eth(0).delay(Duration::from_millis(40));
    }
    for index in 0..2 {
        assert_lossless(drill(&cluster, index, "litsha22"), [0, 1]);
        until("the move has ended", || cluster.status(1).vips[0].moved_to.is_none());
    }
    for host in 220..226 {
        cluster.run(0, ["realserver", "drain", &format!("192.168.71.{host}"), "--wait", "--timeout", "20s"]);
    }
}

#[test]
fn a_drill_reports_what_clients_lose() {
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&(config(CLUSTER, VIPS) + "[sync]\nenabled = false\n"));
    cluster.until_settled();
    assert_refused(&cluster, "web", "not synchronised");

    // The announcements of the next owner are late.
    let delay = Duration::from_millis(150);
    cluster.nodes[1].eth(0).delay(delay);
    let mut client = cluster.client.connect("192.168.71.205:80").unwrap();
    let (status, [away, back]) = drill(&cluster, 0, "litsha22 --force");
    assert_eq!(
        (status, away["open_lost"].as_u64(), back["open_lost"].as_u64()),
        (2, Some(8), Some(8)),
        "{away} {back}"
    );
    assert!(away["gap_seconds"].as_f64().unwrap() >= delay.as_secs_f64(), "{away}");
    assert!(cluster.has_vip(0) && client.request().is_ok());
}

#[test]
fn a_drill_that_would_hurt_moves_nothing() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    for (arguments, reason) in [
        ("mail", "the file has: web"),
        ("web litsha21", "on litsha21 already"),
        ("web nobody", "litsha22"),
        ("web --to 192.168.71.1:80", "not an address of vip web"),
        ("web --to 192.168.71.205:9", "even without a move"),
    ] {
        assert_refused(&cluster, arguments, reason);
    }
    drop_packets(&cluster.realservers[0], "input", "tcp sport 16384-32767");
    assert_refused(&cluster, "web", "even without a move");
    accept_all(&cluster.realservers[0]);

    cluster.realservers[0].run(["ip", "route", "replace", "default", "via", "192.168.71.1"]);
    assert_refused(&cluster, "web", "nat_bypass");
}

#[test]
fn a_drill_predicts_and_counts_the_losses_of_other_clients() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    let _clients = [(); 12].map(|()| cluster.client.connect("192.168.71.205:80").unwrap());
    // The drill's own client does not get the realserver that the next owner lacks.
    cluster.run(0, ["realserver", "drain", "192.168.71.220"]);
    cluster.run(1, ["realserver", "disable", "--local", "192.168.71.220"]);
    let has_problem =
        |index| cluster.status(index).problems.iter().any(|it| it.what.contains("lacks 2 connections"));
    until("the owner and a third director report the difference", || has_problem(0) && has_problem(2));
    assert_refused(&cluster, "web litsha22", "litsha22 lacks 2 connections");

    let (status, [away, _]) = drill(&cluster, 0, "litsha22 --force");
    assert_eq!(
        (status, away["open_lost"].as_u64(), away["all_lost"].as_u64()),
        (2, Some(0), Some(2)),
        "{away}"
    );
}
