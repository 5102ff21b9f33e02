//! Directors that reach different realservers decide together where a VIP belongs, and when connections end.

use std::time::Duration;

use harness::client::Connection;
use harness::responder::Responder;
use harness::three_directors::{ThreeDirectors, VIPS, accept_all, drop_packets, with_witness};
use harness::wait::{throughout, until};
use lvsd::status::Health;
use nix::sys::signal::Signal;

use crate::alert::webhooks::Webhook;
use crate::realservers::dead_realservers::{FAST, connection_to, service, time_of_reset, times};

const DB: &str = "192.168.71.205:81";
const HTTP_SERVERS: &str = "192.168.71.220-192.168.71.221";
const DB_SERVERS: &str = "192.168.71.222-192.168.71.223";
const ALERT: &str = "[[alert]]\nwebhook = 'http://192.168.71.99:8000/lvsd'\non = ['down', 'up']\n";
/// Longer than a move takes after a failure is noticed.
const SETTLING: Duration = Duration::from_secs(4);

/// Two directors and a witness. `http` has `rs1` and `rs2`, and `db` has `rs3` and `rs4`.
fn start(pace: &str, rest: &str) -> ThreeDirectors {
    let services = [("http", 80, [220, 221]), ("db", 81, [222, 223])].map(|(name, port, hosts)| {
        let keys = format!("vip = 'web'\nport = {port}\nscheduler = 'rr'\nforward = 'nat'\nmonitor = {{ type = 'tcp', {pace} }}");
        service(name, &keys, &hosts.map(|host| format!("'192.168.71.{host}:80'")))
    });
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&[&with_witness(), VIPS, &services.concat(), rest].concat());
    cluster.until_settled();
    cluster
}

fn cut(cluster: &ThreeDirectors, director: usize, realservers: &str) {
    drop_packets(&cluster.nodes[director], "postrouting", &format!("ip daddr {realservers}"));
}

fn until_down(cluster: &ThreeDirectors, director: usize, service: &str, count: usize) {
    until("realservers are down", || {
        times(&cluster.directors[director], "realserver_down", service).len() >= count
    });
}

fn open(cluster: &ThreeDirectors) -> [Connection; 10] {
    [(); 10].map(|()| cluster.client.connect(DB).unwrap())
}

fn assert_alive(connections: &mut [Connection]) {
    let lost = connections.iter_mut().position(|it| it.request().is_err());
    assert!(lost.is_none(), "connection {lost:?} was lost");
}

#[test]
fn a_vip_moves_with_its_connections_to_a_director_that_serves_more() {
    let cluster = start(FAST, "");
    let mut connections = open(&cluster);
    cut(&cluster, 0, DB_SERVERS);
    cluster.until_owner(1);
    assert_alive(&mut connections);
    let explanation = String::from_utf8(cluster.directors[2].lvsd(["vip", "explain", "web"]).stdout).unwrap();
    assert!(explanation.contains("litsha22 serves a service that litsha21 does not"), "{explanation}");

    cut(&cluster, 1, HTTP_SERVERS);
    until_down(&cluster, 1, "http", 2);
    throughout(SETTLING, "different gaps move nothing", || cluster.has_vip(1));
    accept_all(&cluster.nodes[0]);
    cluster.until_owner(0);
    assert_alive(&mut connections);
}

#[test]
fn directors_compare_their_checks_on_the_link_that_is_left() {
    let cluster = start(FAST, "");
    let mut connections = open(&cluster);
    // The streams can be on either link. The first fault moves them to the second link.
    for peer in ["192.168.68.201", "192.168.71.21"] {
        accept_all(&cluster.nodes[1]);
        cluster.until_settled();
        let failures = || cluster.directors[1].log().matches("link_down").count();
        let before = failures();
        drop_packets(&cluster.nodes[1], "input", &format!("ip saddr {peer}"));
        cut(&cluster, 1, peer);
        until("the link is down", || failures() > before);
    }
    cut(&cluster, 0, DB_SERVERS);
    cluster.until_owner(1);
    assert_alive(&mut connections);
}

#[test]
fn a_vip_returns_only_to_a_director_that_lacks_nothing() {
    let mut cluster = start(FAST, "");
    cluster.stop(0, Signal::SIGTERM);
    cluster.until_owner(1);
    let mut connections = open(&cluster);
    cut(&cluster, 0, DB_SERVERS);
    cluster.start_again(0);
    until_down(&cluster, 0, "db", 2);
    throughout(SETTLING, "a service is missing", || cluster.has_vip(1));
    cluster.nodes[0].run(["nft", "insert rule inet lab postrouting ip daddr 192.168.71.222 accept"]);
    until("one realserver is up", || !times(&cluster.directors[0], "realserver_up", "db").is_empty());
    throughout(SETTLING, "a realserver is missing", || cluster.has_vip(1));
    // The kernel does not bind the copies of these connections to the missing realserver.
    let mut later = open(&cluster);
    let copies = || cluster.nodes[0].run(["ipvsadm", "-Lcn"]).matches(DB).count();
    until("the copies arrive", || copies() == connections.len() + later.len());
    accept_all(&cluster.nodes[0]);
    cluster.until_owner(0);
    assert_alive(&mut connections);
    assert_alive(&mut later);
    cluster.run(0, ["realserver", "disable", "192.168.71.223"]);
    until("the new owner can end the copies", || copies() == later.len());
}

#[test]
fn a_frozen_director_catches_up_before_its_vip_returns() {
    let cluster = start(FAST, "");
    cluster.directors[0].signal(Signal::SIGSTOP);
    until("the stream to the frozen director has ended", || cluster.has_event(1, "sync_failed", "silent"));
    throughout(SETTLING, "the standby has taken over", || cluster.has_vip(1));
    let mut connections = open(&cluster);
    cluster.directors[0].signal(Signal::SIGCONT);
    until("the VIP returns", || {
        assert_alive(&mut connections);
        !cluster.has_vip(1)
    });
    cluster.until_owner(0);
    assert_alive(&mut connections);
    until("the move is reported", || cluster.has_event(1, "connections_moved", ""));
    assert!(cluster.has_event(1, "connections_moved", "10 of 10"));
    assert!(!cluster.has_event(0, "vip_conflict", ""));
}

/// The cable is back before the realserver passes its checks, and a repair would come after the VIP.
#[test]
fn a_director_that_was_cut_off_has_the_udp_flows_before_its_vip_returns() {
    let keys = "vip = 'web'\nport = 82\nprotocol = 'udp'\nforward = 'nat'\n\
                monitor = { type = 'tcp', interval = '1s', fast_interval = '1s', timeout = '1s', rise = 3, fall = 1 }";
    let cluster = start(FAST, &service("udp", keys, &["'192.168.71.224:80'".to_owned()]));
    cluster.cut_off(0);
    cluster.until_owner(1);
    until_down(&cluster, 0, "udp", 1);
    until("the stream has ended", || cluster.has_event(0, "sync_failed", "silent"));
    cluster.client.datagrams_to("192.168.71.205:82").request().unwrap();
    cluster.reconnect(0);
    until("the flow is copied", || cluster.nodes[0].run(["ipvsadm", "-Lcn"]).contains("192.168.71.205:82"));
    assert!(cluster.has_vip(1));
}

/// The standby's kernel still has the flow with its first realserver, of which the new daemon knows nothing.
#[test]
fn a_udp_flow_keeps_the_realserver_that_it_got_while_the_standby_was_down() {
    const UDP: &str = "192.168.71.205:82";
    let keys = format!(
        "vip = 'web'\nport = 82\nprotocol = 'udp'\nforward = 'nat'\nmonitor = {{ type = 'tcp', {FAST} }}"
    );
    let realservers = [224, 225].map(|host| format!("'192.168.71.{host}:80'"));
    let mut cluster = start(FAST, &service("udp", &keys, &realservers));
    let realserver_at = |cluster: &ThreeDirectors, director: usize| {
        let table = cluster.nodes[director].run(["ipvsadm", "-Lcn"]);
        let entry = table.lines().find(|line| line.contains(UDP))?;
        entry.split_whitespace().last().map(str::to_owned)
    };
    let flow = cluster.client.datagrams_to(UDP);
    let first_answer = flow.request().unwrap();
    until("the flow is copied", || realserver_at(&cluster, 1).is_some());
    let first = realserver_at(&cluster, 1).unwrap();

    cluster.stop(1, Signal::SIGKILL);
    until("the realserver is disabled", || {
        cluster.directors[0].lvsd(["realserver", "disable", &first]).status.success()
    });
    until("the flow has the other realserver", || flow.request().is_ok_and(|answer| answer != first_answer));
    let second_answer = flow.request().unwrap();
    cluster.run(0, ["realserver", "enable", &first]);
    cluster.start_again(1);
    cluster.until_settled();

    cluster.run(0, ["vip", "move", "web", "litsha22"]);
    cluster.until_owner(1);
    until("the move is reported", || cluster.has_event(0, "connections_moved", ""));
    assert!(cluster.has_event(0, "connections_moved", "1 of 1"), "{}", cluster.directors[0].log());
    assert_eq!(flow.request().unwrap(), second_answer);
}

#[test]
fn a_director_with_only_the_fallback_withdraws_a_routed_vip() {
    let vip = "[[vip]]\nname = 'routed'\nrouted = true\naddresses = ['192.0.2.1']\n";
    let keys = format!(
        "vip = 'routed'\nport = 80\nforward = 'dr'\nfallback = '192.168.71.225'\nmonitor = {{ type = 'tcp', {FAST} }}"
    );
    let cluster =
        start(FAST, &[ALERT, vip, &service("routed", &keys, &["'192.168.71.224'".to_owned()])].concat());
    let webhook = Webhook::start(&cluster.station, 8000, None);
    let advertisers = || [0, 1].map(|it| cluster.nodes[it].has_address("lvsd-vips", "192.0.2.1"));
    until("both advertise it", || advertisers() == [true, true]);
    cut(&cluster, 1, "192.168.71.224");
    until("the second director withdraws it", || advertisers() == [true, false]);
    until("the status says why", || {
        cluster.status(0).routed_vips[0].directors[1].reason.contains("lacks realservers")
    });
    until("its own status says why", || {
        cluster.status(1).routed_vips[0].reason.contains("only at another director")
    });

    cluster.run(0, ["node", "standby"]);
    until("the standby shows the outage", || {
        cluster.status(0).problems.iter().any(|it| it.what.contains("litsha22, which advertises"))
    });
    until("the standby reports the outage", || {
        webhook.messages().iter().any(|it| it["service"] == "routed" && it["node"] == "litsha21")
    });
    cut(&cluster, 0, "192.168.71.224");
    cluster.run(0, ["node", "online"]);
    until("both serve the fallback", || advertisers() == [true, true]);
    cluster.cut_off(1);
    until("a director without a carrier withdraws it", || advertisers() == [true, false]);
}

#[test]
fn a_standby_keeps_its_copies_while_it_misses_a_realserver() {
    let cluster = start(FAST, "");
    let mut connections = open(&cluster);
    let copies = || cluster.nodes[1].run(["ipvsadm", "-Lcn"]).matches(DB).count();
    until("the standby has the connections", || copies() == connections.len());
    cut(&cluster, 1, "192.168.71.222");
    until_down(&cluster, 1, "db", 1);
    throughout(2 * SETTLING, "the standby ends nothing", || !cluster.has_event(1, "connections_expired", ""));
    accept_all(&cluster.nodes[1]);
    cluster.until_settled();
    cluster.cut_off(0);
    cluster.until_owner(1);
    assert_alive(&mut connections);
}

/// The owner checks at once after its reload, and the standby not for a minute.
#[test]
fn realservers_that_die_for_everybody_move_nothing_and_end_their_connections() {
    let mut cluster = start("interval = '60s', fast_interval = '200ms', timeout = '1s', fall = 2", "");
    let reset = time_of_reset(connection_to(&cluster.client, DB, "rs3"));
    cluster.realservers[1..4].iter().for_each(|it| it.eth(0).cut());
    let owner = &mut cluster.directors[0];
    owner.write(&std::fs::read_to_string(owner.config()).unwrap().replace("'60s'", "'1s'"));
    owner.request_reload();
    let waited =
        reset.join().unwrap().duration_since(times(owner, "realserver_down", "db/192.168.71.222")[0]);
    println!("the reset came {waited:#} after the event");
    until("the standby follows", || cluster.has_event(1, "connections_expired", "192.168.71.222"));
    throughout(SETTLING, "the VIP stays", || cluster.has_vip(0));
}

/// The heartbeats use IPv4, so the owner knows no other IPv6 address in that network.
#[test]
fn the_clients_of_the_only_realserver_with_ipv6_get_a_reset() {
    const VIP6: &str = "fd00:71::205";
    let mut cluster = ThreeDirectors::with_realservers(0);
    let realserver = cluster.add_host("rs1", 220).gateway(VIP6);
    let _responder = Responder::start(&realserver, ["[fd00:71::220]:80"]);
    let vips = VIPS.replace("/24\"]", &format!("/24\", '{VIP6}/64']"));
    let keys =
        format!("address = '{VIP6}'\nport = 80\nforward = 'nat'\nmonitor = {{ type = 'tcp', {FAST} }}");
    let service = service("http", &keys, &["'fd00:71::220'".to_owned()]);
    cluster.start_with(&[with_witness(), vips, service].concat());
    cluster.until_settled();

    let reset = time_of_reset(connection_to(&cluster.client, &format!("[{VIP6}]:80"), "rs1"));
    realserver.eth(0).cut();
    reset.join().unwrap();
}

#[test]
fn the_next_owner_tells_the_waiting_clients_that_the_former_owner_has_missed() {
    let cluster = start(FAST, "");
    let reset = time_of_reset(connection_to(&cluster.client, DB, "rs3"));
    let mut other = connection_to(&cluster.client, DB, "rs4");
    until("the standby has the connections", || {
        cluster.nodes[1]
            .run(["ipvsadm", "-Lcn"])
            .lines()
            .filter(|line| line.contains(DB) && line.contains("ESTABLISHED"))
            .count()
            == 2
    });
    drop_packets(&cluster.nodes[0], "postrouting", "tcp sport 81");
    cluster.realservers[2].eth(0).cut();
    until("the standby has ended its copy", || cluster.has_event(1, "connections_expired", "192.168.71.222"));
    assert!(!reset.is_finished());

    cluster.run(0, ["vip", "move", "web", "litsha22"]);
    reset.join().unwrap();
    assert_eq!(other.request().unwrap(), "rs4");
}

#[test]
fn an_outage_is_reported_as_the_owner_sees_it() {
    let cluster = start(FAST, ALERT);
    let webhook = Webhook::start(&cluster.station, 8000, None);
    cut(&cluster, 1, DB_SERVERS);
    until_down(&cluster, 1, "db", 2);
    let output =
        String::from_utf8(cluster.directors[0].lvsd(["vip", "move", "web", "litsha22"]).stdout).unwrap();
    cluster.until_owner(1);
    until("the outage is reported", || !webhook.messages().is_empty());
    until("the first director shows it", || cluster.status(0).health == Health::Critical);
    assert!(output.contains("warning: litsha22 does not serve a service of web"), "{output}");
    assert!(cluster.has_event(0, "warned", "litsha22 does not serve"));

    cluster.run(0, ["vip", "release", "web"]);
    until("its end is reported", || webhook.messages().len() > 1);
    until("the first director is well", || cluster.status(0).health == Health::Ok);
    let messages = webhook.messages();
    assert!(messages.len() == 2 && messages.iter().all(|it| it["service"] == "db"), "{messages:?}");

    for realserver in ["192.168.71.220", "192.168.71.221"] {
        cluster.run(0, ["realserver", "drain", realserver]);
    }
    until("a service without realservers is an outage", || {
        webhook.messages().iter().any(|it| it["service"] == "http")
    });
}

#[test]
fn a_failure_of_the_standby_is_no_outage_while_the_files_differ() {
    let cluster = start(FAST, ALERT);
    let webhook = Webhook::start(&cluster.station, 8000, None);
    cut(&cluster, 0, DB_SERVERS);
    cluster.until_owner(1);
    let count = |service: &str| webhook.messages().iter().filter(|it| it["service"] == service).count();
    cluster.realservers[0].eth(0).cut();
    until("a real outage is reported", || count("http") == 1);
    let (before, sender) = (count("db"), &cluster.directors[0]);
    sender.write(&std::fs::read_to_string(sender.config()).unwrap().replace("'rr'", "'wrr'"));
    sender.request_reload();
    throughout(SETTLING, "no further message", || count("db") == before);
    cluster.realservers[0].eth(0).restore();
    until("the end of the real outage is reported", || count("http") == 2);
    assert_eq!(count("db"), before);
}
