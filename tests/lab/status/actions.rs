//! Actions with a token, through the status page of a director that does not own the VIP.

use std::io::Write;

use harness::three_directors::{CLUSTER, ThreeDirectors, VIP, VIPS, config};
use harness::tokens;
use harness::wait::until;

#[test]
fn actions_steer_traffic_and_wrong_tokens_delay_no_heartbeat() {
    let mut cluster = ThreeDirectors::new();
    cluster.nodes.iter().for_each(tokens::write_file);
    cluster.start_with(&(config(CLUSTER, VIPS) + tokens::STATUS));
    cluster.until_settled();
    let page = &cluster.nodes[1];
    let post = |path: &str, expected: &str| {
        let (status, answer) = tokens::post(page, path).unwrap();
        assert!(status == 200 && answer.contains(expected), "{path}: {status} {answer}");
    };
    let first_serves =
        || cluster.client.requests(&format!("{VIP}:80"), 6).iter().any(|it| it.contains("rs1"));

    let drain = "/v1/realserver?service=http&realserver=192.168.71.220&override=drain";
    post(&format!("{drain}&dry_run=true"), "5 of 6 realservers would serve");
    assert!(first_serves());

    let late = || {
        [0, 1, 2]
            .map(|it| cluster.status(it).cluster.unwrap().nodes.iter().map(|node| node.late).sum::<u64>())
    };
    let (late_before, wrong) = (late(), tokens::request(drain, "wrong"));
    // More connections than the server keeps, which do not wait for their answers.
    let flood = (0..500).map(|_| {
        let mut stream = tokens::connect(page).unwrap();
        drop(stream.write_all(wrong.as_bytes()));
        stream
    });
    let _flood: Vec<_> = flood.collect();
    post(drain, "on all directors");
    assert!(cluster.has_event(1, "warned", "wrong token (100 "));
    assert_eq!(late(), late_before);
    until("the realserver is drained", || !first_serves());

    // (action, prediction, owner before and after)
    let steps = [
        ("/v1/vip/move?vip=web&node=litsha23", "would move web from litsha21 to litsha23", [0, 2]),
        ("/v1/node?node=litsha23&standby=true", "would move web from litsha23 to litsha21", [2, 0]),
        ("/v1/vip/release?vip=web", "no VIP would move", [0, 0]),
    ];
    for (path, prediction, [before, after]) in steps {
        post(&format!("{path}&dry_run=true"), prediction);
        assert_eq!(cluster.owners(), [before]);
        post(path, "it took");
        until("the VIP has its owner", || cluster.owners() == [after]);
        assert!(!first_serves());
    }
    let commands: Vec<_> =
        cluster.directors[1].events().into_iter().filter(|it| it.what.ends_with("; by token lab")).collect();
    assert_eq!(commands.len(), 4, "{commands:?}");

    let submit = |form: &str| tokens::submit(page, "/action/realservers", form).unwrap().1;
    let names = "name=http/192.168.71.221&name=http/192.168.71.222";
    let prediction = submit(&format!("action=drain&{names}&token={}", tokens::SECRET));
    assert!(prediction.contains("3 of 6 realservers would serve (now 5)"), "{prediction}");
    let (_, rest) = prediction.split_once("name=\"ticket\" value=\"").unwrap();
    let (ticket, _) = rest.split_once('"').unwrap();
    let result = submit(&format!("ticket={ticket}"));
    assert_eq!(result.matches("on all directors").count(), 2, "{result}");
    until("the owner drains both realservers", || cluster.status(0).services[0].serving == 3);
    assert!(!cluster.directors[1].log().contains(tokens::SECRET));
}
