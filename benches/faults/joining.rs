//! Forms a cluster with `lvsd cluster`, as the manual does. Its founder owns the VIP, and is the DC.

use std::fmt::Write as _;

use common::failover::daemon::write;
use harness::wait::until;
use serde_json::Value;

use crate::faults::Fault;
use crate::machine::Machine;
use crate::network::links;
use crate::setup::{DIRECTORS, Setup, lvsd_preference, lvsd_timers, lvsd_vip};
use crate::site::Site;

pub(crate) fn form_cluster(site: &mut Site, setup: Setup, fault: Fault) {
    let founder = &mut site.owner;
    write(&founder.node, "lvsd.toml", &lvsd_vip(fault));
    founder.start_daemon();
    founder.until_ready();
    run(founder, &format!("cluster init --yes {}", link_options(0)));
    founder.edit_file(|file| {
        let file = file.replace("[cluster]", &format!("[cluster]\n{}", lvsd_timers()));
        file.replace("[[vip]]", &format!("[[vip]]\n{}", lvsd_preference()))
    });
    founder.restart();

    for (index, peer) in (1..).zip(&mut site.peers) {
        let role = if index < DIRECTORS { "" } else { "--witness" };
        let token: Value =
            serde_json::from_str(&run(founder, &format!("cluster token --json {role}"))).expect("JSON");
        let [address, token] =
            ["address", "token"].map(|key| token.get(key).and_then(Value::as_str).expect("a text"));
        let mut join = format!("cluster join {address} {token} {role} {} --no-start", link_options(index));
        let _ = write!(join, " -c {}", peer.file().display());
        if setup == Setup::Pair {
            join.push_str(" --tie-break");
        }
        run(peer, &join);
        peer.start_daemon();
        peer.until_ready();
    }
    until("all nodes vote", || votes(founder) == Some(setup.nodes().count()));
}

fn link_options(index: usize) -> String {
    links(index).map(|link| format!("--link {link}")).join(" ")
}

fn votes(machine: &Machine) -> Option<usize> {
    let status: Value = serde_json::from_slice(&machine.lvsd("status --json").stdout).ok()?;
    status.pointer("/cluster/votes")?.as_u64()?.try_into().ok()
}

fn run(machine: &Machine, line: &str) -> String {
    let output = machine.lvsd(line);
    assert!(output.status.success(), "lvsd {line}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}
