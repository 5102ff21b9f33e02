//! VIPs follow the programs of the directors, and each other.

use std::time::Duration;

use harness::client::Load;
use harness::director::error_message;
use harness::responder::Responder;
use harness::three_directors::{
    NAMES, ThreeDirectors, VIP, VIPS, accept_all, config, drop_packets, with_witness,
};
use harness::wait::{throughout, until};
use lvsd::status::Health;
use nix::sys::signal::Signal;

use crate::alert::webhooks::Webhook;

const SECOND: &str = "192.168.71.206";
const GATEWAY: &str =
    "[[vip]]\nname = 'gateway'\naddresses = ['192.168.68.1/24']\ninterface = 'eth1'\nwith = 'web'\n";
/// Longer than a VIP needs to return to its preferred director.
const STAY: Duration = Duration::from_secs(4);

pub(super) fn monitor(port: u16, keys: &str) -> String {
    format!(
        "monitor = {{ type = 'tcp', address = '127.0.0.1', port = {port}, interval = '500ms', {keys} }}\n"
    )
}

pub(super) fn program(cluster: &ThreeDirectors, index: usize, port: u16) -> Responder {
    Responder::start(&cluster.nodes[index], [format!("127.0.0.1:{port}")])
}

fn holders(cluster: &ThreeDirectors, interface: &str, address: &str) -> Vec<usize> {
    (0..NAMES.len()).filter(|it| cluster.nodes[*it].has_address(interface, address)).collect()
}

/// Whether exactly these directors have `web` and `gateway`.
fn have_group(cluster: &ThreeDirectors, owners: &[usize]) -> bool {
    cluster.owners() == owners && holders(cluster, "eth1", "192.168.68.1") == owners
}

#[track_caller]
pub(super) fn until_printed(cluster: &ThreeDirectors, index: usize, command: &str, expected: &str) {
    until(&format!("`lvsd {command}` prints {expected:?}"), || {
        String::from_utf8_lossy(&cluster.directors[index].lvsd(command.split(' ')).stdout).contains(expected)
    });
}

#[track_caller]
fn assert_refused(cluster: &ThreeDirectors, command: &str, expected: &str) {
    let message = error_message(&cluster.directors[0].lvsd(command.split(' ')));
    assert!(message.contains(expected), "{message}");
}

#[test]
fn two_vips_follow_two_programs() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let webhook = Webhook::start(&cluster.client, 8080, None);
    let [proxy, second_proxy, dns, _second_dns] =
        [(0, 80), (1, 80), (0, 53), (1, 53)].map(|(index, port)| program(&cluster, index, port));
    let second = VIPS.replace("web", "dns").replace(VIP, SECOND);
    let alert = "[[alert]]\nwebhook = 'http://192.168.4.100:8080/lvsd'\n";
    cluster.start_with(
        &[&with_witness(), VIPS, &monitor(80, "fall = 2"), &second, &monitor(53, "fall = 2"), alert].concat(),
    );
    cluster.until_settled();
    let watcher = cluster.watch_arp();
    let are_on = |web, dns| cluster.owners() == [web] && holders(&cluster, "eth0", SECOND) == [dns];

    // Directors send no alerts about events of the cluster in their first 10 s.
    throughout(Duration::from_secs(10), "both VIPs stay", || are_on(0, 0));
    drop(proxy);
    until("only web has moved", || are_on(1, 0));
    until_printed(&cluster, 2, "vip explain web", "because the monitor tcp 127.0.0.1:80 fails on litsha21");
    until_printed(
        &cluster,
        0,
        "explain vip web",
        "passes on litsha22; fails on litsha21; last check here: L4CON",
    );
    assert_eq!(cluster.status(0).health, Health::Degraded);
    assert_refused(&cluster, "vip move web litsha21", "the monitor tcp 127.0.0.1:80 fails");
    for text in ["the monitor tcp 127.0.0.1:80 failed on litsha21", "monitor tcp 127.0.0.1:80 of vip web"] {
        until(&format!("an alert says {text:?}"), || {
            webhook.messages().iter().any(|it| it.to_string().contains(text))
        });
    }

    drop(second_proxy);
    until("the status is critical", || cluster.status(0).health == Health::Critical);
    until("web has an owner nevertheless", || cluster.owners().len() == 1);

    let _proxy = program(&cluster, 0, 80);
    drop(dns);
    until("the VIPs have changed places", || are_on(0, 1));
    watcher.assert_one_owner();
}

#[test]
fn a_required_monitor_holds_its_group_through_restarts_and_reloads_until_it_expires() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let primary = program(&cluster, 1, 80);
    // Ten timeouts take 20 s, and a pass expires after 7 s.
    let file = [
        &with_witness().replace("\"1s\"", "\"4s\""),
        VIPS,
        &monitor(80, "required = true, fall = 10, timeout = '2s'"),
        GATEWAY,
    ]
    .concat();
    cluster.start_with(&file);
    until("the group is where the program runs", || have_group(&cluster, &[1]));
    until_printed(&cluster, 0, "explain vip web", "fails on litsha21");
    until("the status is OK", || cluster.status(0).health == Health::Ok);
    assert_refused(&cluster, "vip move web litsha21", "the required monitor tcp 127.0.0.1:80 fails");

    let _stale = program(&cluster, 0, 80);
    until_printed(&cluster, 2, "vip explain web", "an owner keeps it while its required monitors pass");
    cluster.stop(1, Signal::SIGKILL);
    cluster.start_again(1);
    throughout(STAY, "the owner keeps the group after a restart", || have_group(&cluster, &[1]));
    for director in &cluster.directors {
        assert!(director.reload(&file.replace("fall = 10", "fall = 10, rise = 1")).status.success());
    }
    throughout(STAY, "the owner keeps the group after a reload", || have_group(&cluster, &[1]));
    assert!(
        !cluster.has_event(0, "vip_acquired", "") && !cluster.has_event(1, "vip_released", ""),
        "the group has moved"
    );

    cluster.stop(1, Signal::SIGTERM);
    until_printed(&cluster, 0, "status", "the vip waits for lvsd on litsha22 to restart");
    cluster.start_again(1);
    until("the owner has the group again", || have_group(&cluster, &[1]));
    assert!(!cluster.has_event(0, "vip_acquired", ""), "a restart has moved the group");
    for owner in [0, 1] {
        cluster.run(2, ["vip", "move", "web", NAMES[owner]]);
        until("an operator has moved the group", || have_group(&cluster, &[owner]));
    }

    drop(primary);
    until("the group has moved", || have_group(&cluster, &[0]));
    drop_packets(&cluster.nodes[0], "input", "tcp dport 80");
    until("the pass has expired", || have_group(&cluster, &[]));
    assert!(!cluster.has_event(0, "vip_monitor_failed", "in a row"), "fewer than `fall` checks have failed");
    until("an event reports the expiry", || cluster.has_event(0, "vip_monitor_failed", "counts as failed"));
    until_printed(
        &cluster,
        1,
        "status",
        "no owner: litsha21 cannot own it, because the required monitor tcp 127.0.0.1:80 fails",
    );
    accept_all(&cluster.nodes[0]);
    until("the group has an owner again", || have_group(&cluster, &[0]));

    cluster.run(0, ["node", "standby"]);
    throughout(STAY, "standby moves nothing to a director whose monitor fails", || !cluster.has_vip(1));
}

#[test]
fn a_group_with_a_required_monitor_stays_during_a_restart_and_moves_at_a_stop() {
    let mut cluster = ThreeDirectors::new();
    let _programs = [0, 1].map(|index| program(&cluster, index, 5432));
    let other = VIPS.replace("web", "other").replace(VIP, SECOND);
    let vips = [
        VIPS,
        &monitor(5432, "required = true"),
        GATEWAY,
        &other,
        "on_release = { run = '/bin/sleep', args = ['2'] }\n",
    ]
    .concat();
    cluster.prepare(NAMES.len(), &config(&with_witness(), &vips));
    cluster.directors[0].set_env("LVSD_RESTART_SIGNAL", "SIGINT".as_ref());
    cluster.launch();
    cluster.until_settled();
    let watcher = cluster.watch_arp();
    let load = Load::start(&cluster.client, &format!("{VIP}:80"), 3);

    cluster.stop(0, Signal::SIGINT);
    assert!(have_group(&cluster, &[0]));
    assert_eq!(holders(&cluster, "eth0", SECOND), [1]);
    cluster.start_again(0);
    throughout(STAY, "the owner keeps the group", || have_group(&cluster, &[0]));

    cluster.stop(0, Signal::SIGTERM);
    until("the group has moved", || have_group(&cluster, &[1]));
    load.stop().assert_no_failures();
    watcher.assert_one_owner();
}

#[test]
fn vips_stay_together_in_moves_faults_and_maintenance() {
    let mut cluster = ThreeDirectors::new();
    // The services are on the follower.
    let leader = VIPS.replace("web", "gateway").replace(VIP, "192.168.68.1").replace("eth0", "eth1");
    let follower = VIPS.replace("prefer = { litsha21 = 200 }", "with = 'gateway'");
    cluster.start_with(&config(&with_witness(), &(follower + &leader)));
    cluster.until_settled();
    let until_on =
        |owner| until(&format!("{} has both VIPs", NAMES[owner]), || have_group(&cluster, &[owner]));

    assert_refused(&cluster, "vip move web litsha22", "`lvsd vip move gateway` moves both");
    cluster.run(0, ["vip", "move", "gateway", NAMES[1]]);
    until_on(1);
    until_printed(&cluster, 2, "vip explain web", "because it stays with gateway");
    cluster.nodes[1].eth(0).cut();
    until_on(0);
    assert!(cluster.has_event(0, "vip_moved", "a vip of the same group has a fault"));
    cluster.run(0, ["vip", "release", "gateway"]);
    cluster.nodes[1].eth(0).restore();
    cluster.until_settled();

    drop_packets(&cluster.nodes[0], "output", "tcp dport 80");
    until_on(1);
    accept_all(&cluster.nodes[0]);
    cluster.until_settled();

    cluster.run(0, ["vip", "unmanage", "gateway"]);
    cluster.stop(0, Signal::SIGTERM);
    throughout(STAY, "both VIPs are unmanaged", || have_group(&cluster, &[0]));
    cluster.start_again(0);
    cluster.run(0, ["vip", "manage", "web"]);
    cluster.run(0, ["node", "standby"]);
    until("both VIPs have moved", || have_group(&cluster, &[1]));
}
