//! People are notified once of each event in a cluster, by mail, by a webhook and by a program.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use harness::mail_server::MailServer;
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIPS, accept_all, config, drop_packets};
use harness::wait::until;
use lvsd::status::cluster::NodeState;
use nix::sys::signal::Signal;

use super::webhooks::Webhook;
use crate::realservers::monitors::programs::Programs;

/// The station's address, at which notifications arrive.
pub(crate) const STATION: &str = "192.168.71.99";

/// Writes the object and the summary of each event.
const PROGRAM: &str = r#"#!/bin/sh
read -r summary
echo "$2: $summary" >>"${0%/*}/results/events"
"#;

/// How long a director must have been online before it reports for others, with a reserve.
const SETTLE_TIME: Duration = Duration::from_secs(15);

/// How long a director needs to count itself as cut off, with a reserve. The other directors decide 3 s earlier, and a return in between
/// causes the duplicates that `docs/guides/alerts.md` describes.
const CUT_OFF_TIME: Duration = Duration::from_secs(16);

#[test]
fn each_event_is_reported_once_by_mail_webhook_and_program() {
    let mut cluster = ThreeDirectors::new();
    let mails = MailServer::start(&cluster.station, 9025);
    let webhook = Webhook::start(&cluster.station, 9001, None);
    let programs = Programs::new();
    let program = programs.add("record", PROGRAM);
    let good = format!(
        "{}[[alert]]\nmail = 'ops@example.com'\nsmtp = 'smtp://{STATION}:9025'\n\
         [[alert]]\nwebhook = 'http://{STATION}:9001/lvsd'\n[[alert]]\nrun = '{}'\n",
        // A restarted director must not get the VIP back while it is not known who reports that.
        config(CLUSTER, &VIPS.replace("prefer = { litsha21 = 200 }", "")),
        program.display()
    );
    start(&mut cluster, &good);

    let by_program = || -> Vec<String> {
        let lines = fs::read_to_string(programs.result("events")).unwrap_or_default();
        lines.lines().map(str::to_owned).collect()
    };
    let by_webhook = || -> Vec<String> {
        let text = |key: &serde_json::Value| key.as_str().unwrap().to_owned();
        let messages = webhook.messages();
        messages.iter().map(|it| format!("{}: {}", text(&it["service"]), text(&it["summary"]))).collect()
    };
    let count = |events: &[String], what: &str| events.iter().filter(|event| event.contains(what)).count();
    let mut expected: Vec<String> = Vec::new();
    let mut until_reported = |events: Vec<String>| {
        expected.extend(events.iter().cloned());
        for event in &events {
            until(&format!("{event:?} is reported"), || {
                let received = [mails.subjects(), by_program(), by_webhook()];
                received.iter().all(|received| count(received, event) >= count(&expected, event))
            });
        }
    };
    let is_dead = |index: usize| format!("node {}: the node counts as dead", NAMES[index]);
    let is_back = |index: usize| format!("node {}: the node has restarted", NAMES[index]);
    let wait_until_settled = |cluster: &ThreeDirectors| {
        until("all directors are online", || {
            (0..3).all(|index| {
                let nodes = cluster.status(index).cluster.unwrap().nodes;
                nodes.iter().all(|node| node.state == NodeState::Online)
            })
        });
        let start = Instant::now();
        until("the directors report for each other", || start.elapsed() > SETTLE_TIME);
    };

    until("the VIP has an owner", || !cluster.owners().is_empty());
    wait_until_settled(&cluster);
    assert!(!cluster.directors[1].reload("nonsense").status.success());
    cluster.nodes[2].run(["ipvsadm", "-C"]);
    until_reported(vec![
        format!("{}/lvsd.toml: ", NAMES[1]),
        "http (tcp 192.168.71.205:80): the service was missing".to_owned(),
    ]);
    assert!(cluster.directors[1].reload(&good).status.success());

    let owner = cluster.owners()[0];
    cluster.stop(owner, Signal::SIGKILL);
    until_reported(vec![is_dead(owner), format!("vip web: the VIP moved from {} to ", NAMES[owner])]);
    cluster.start_again(owner);
    until_reported(vec![is_back(owner)]);

    wait_until_settled(&cluster);
    let owner = cluster.owners()[0];
    let others: Vec<usize> = (0..3).filter(|index| *index != owner).collect();
    for index in &others {
        cluster.stop(*index, Signal::SIGKILL);
    }
    until_reported(others.iter().map(|index| is_dead(*index)).collect());
    until_reported(vec![
        "cluster: this node has lost the quorum, because it hears no majority with a leader; \
         `lvsd status` names the silent nodes"
            .to_owned(),
        format!(
            "vip web: {} has released the VIP, because no majority of the nodes renewed its lease in time",
            NAMES[owner]
        ),
    ]);
    for index in &others {
        cluster.start_again(*index);
    }
    until_reported(others.iter().map(|index| is_back(*index)).collect());
    until_reported(vec!["cluster: the cluster has a quorum".to_owned()]);

    wait_until_settled(&cluster);
    let sorted = |mut events: Vec<String>| {
        events.sort();
        events
    };
    let events = sorted(by_webhook());
    assert_eq!(sorted(by_program()), events);
    assert_eq!(sorted(mails.subjects()), events);
    for event in &expected {
        assert_eq!(count(&events, event), count(&expected, event), "{event}: {events:#?}");
    }
}

/// Starts the directors without this machine's certificates. No recipient uses TLS, and lvsd reads all certificates for each alert.
fn start(cluster: &mut ThreeDirectors, config: &str) {
    cluster.prepare(3, config);
    cluster.directors.iter_mut().for_each(|director| director.set_env("SSL_CERT_FILE", "/dev/null".as_ref()));
    cluster.launch();
}

/// A cluster that sends these occasions by mail and to a webhook, and has settled.
fn start_with_alerts(on: &str) -> (ThreeDirectors, MailServer, Webhook) {
    let mut cluster = ThreeDirectors::new();
    let (mails, webhook) =
        (MailServer::start(&cluster.station, 9025), Webhook::start(&cluster.station, 9001, None));
    start(
        &mut cluster,
        &format!(
            "{}[[alert]]\non = {on}\nmail = 'ops@example.com'\nsmtp = 'smtp://{STATION}:9025'\n\
         [[alert]]\non = {on}\nwebhook = 'http://{STATION}:9001/lvsd'\n",
            config(CLUSTER, VIPS)
        ),
    );
    cluster.until_settled();
    thread::sleep(SETTLE_TIME);
    (cluster, mails, webhook)
}

/// Waits until the mail server and the webhook have this number of messages.
#[track_caller]
fn until_received(mails: &MailServer, webhook: &Webhook, count: usize) {
    until(&format!("{count} alerts have arrived"), || {
        mails.mails().len().min(webhook.messages().len()) >= count
    });
}

/// The node and the occasion of each message.
fn received(webhook: &Webhook) -> Vec<String> {
    let text = |it: &serde_json::Value| format!("{} {}", it["node"], it["occasion"]).replace('"', "");
    webhook.messages().iter().map(text).collect()
}

#[test]
fn each_alert_arrives_once_whichever_director_cannot_deliver_it() {
    let (cluster, mails, webhook) = start_with_alerts("['down', 'up', 'refused']");
    let mut expected = Vec::new();
    for (index, name) in NAMES.iter().enumerate() {
        drop_packets(&cluster.nodes[index], "output", &format!("ip daddr {STATION}"));
        let mut expect = |message: String| {
            expected.push(message);
            until_received(&mails, &webhook, expected.len());
        };
        drop_packets(&cluster.realservers[0], "input", "tcp dport 80");
        expect("litsha21 down".to_owned());
        accept_all(&cluster.realservers[0]);
        expect("litsha21 up".to_owned());
        // Only this director knows of it.
        assert!(!cluster.directors[index].reload("nonsense").status.success());
        expect(format!("{name} refused"));
        assert!(cluster.has_event(
            index,
            "alert_failed",
            &format!("{} has delivered it", NAMES[(index + 1) % 3])
        ));
        assert!(cluster.has_event((index + 1) % 3, "alert_relayed", &format!("refused) for {name}")));
        accept_all(&cluster.nodes[index]);
    }
    // A director that believes in a failure would try again within this time.
    thread::sleep(Duration::from_secs(15));
    assert_eq!(received(&webhook), expected);
    assert_eq!(mails.mails().len(), expected.len(), "{:#?}", mails.subjects());

    // A test shows what this director reaches, so no other director helps.
    cluster.run(0, ["alert", "test"]);
    until_received(&mails, &webhook, expected.len() + 1);
    drop_packets(&cluster.nodes[0], "output", "tcp dport 9001");
    let output = cluster.directors[0].lvsd(["alert", "test"]);
    let results = format!("alert 1, ops@example.com: delivered\nalert 2, the webhook at {STATION}: failed: ");
    assert!(output.status.code() == Some(1) && output.stderr.starts_with(results.as_bytes()), "{output:?}");
}

#[test]
fn a_disconnected_first_director_neither_hides_nor_invents_an_outage() {
    let (cluster, mails, webhook) = start_with_alerts("['down', 'up', 'vip_moved']");
    cluster.nodes[0].eth(0).cut();
    let cut_at = Instant::now();
    until_received(&mails, &webhook, 1);
    drop_packets(&cluster.realservers[0], "input", "tcp dport 80");
    until_received(&mails, &webhook, 2);
    accept_all(&cluster.realservers[0]);
    until_received(&mails, &webhook, 3);
    thread::sleep(CUT_OFF_TIME.saturating_sub(cut_at.elapsed()));
    cluster.nodes[0].eth(0).restore();
    until_received(&mails, &webhook, 4);
    thread::sleep(SETTLE_TIME);
    assert_eq!(
        received(&webhook),
        ["litsha21 vip_moved", "litsha22 down", "litsha22 up", "litsha21 vip_moved"]
    );
    assert_eq!(mails.mails().len(), 4, "{:#?}", mails.subjects());
}
