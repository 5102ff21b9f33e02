//! The situations of two directors and a witness that have joined.

use std::thread::sleep;
use std::time::Duration;

use harness::disk::Disk;
use harness::members::Machine;
use harness::three_directors::ThreeDirectors;
use harness::wait::until;
use lvsd::status::Health;
use lvsd::status::cluster::NodeState;
use nix::sys::signal::Signal;

use super::{CONFIG, MONITORING, Table, until_healthy, write_new_file};

pub(super) fn record(table: &mut Table) {
    let network = ThreeDirectors::with_realservers(2);
    let [mut director, mut peer, mut witness] = [1, 2, 3].map(|number| Machine::new(&network, number));
    director.lvsd.write(CONFIG);
    director.start();
    table.record(
        &director,
        "no cluster",
        &["lvsd cluster init --yes --link 192.168.68.211 --link 192.168.71.31"],
    );
    peer.join(&director.lvsd, "");
    let disk = Disk::new(&witness.node);
    disk.give_to(&mut witness.lvsd);
    witness.join(&director.lvsd, " --witness");
    until("all nodes vote, and are healthy", || {
        [&director, &peer, &witness].iter().all(|machine| {
            let status = machine.status();
            status.health == Health::Ok && status.cluster.unwrap().votes == 3
        })
    });
    until_healthy(&peer);
    table.record(&witness, "witness", MONITORING);
    table.record(&witness, "witness", &["lvsd realserver drain rs1", "lvsd history"]);
    healthy(table, &director);
    unknown_names(table, &director);
    standby(table, &peer);
    peer.lvsd.stop(Signal::SIGKILL);
    dead_peer(table, &director);
    unconfirmed_override(table, &director, &disk);
    witness.lvsd.stop(Signal::SIGKILL);
    no_majority(table, &director);
}

fn healthy(table: &mut Table, director: &Machine) {
    table.record(director, "healthy cluster", MONITORING);
    write_new_file(director, "'rr'", "'wrr'");
    table.record(
        director,
        "healthy cluster",
        &[
            "lvsd cib query",
            "lvsd cib verify",
            "lvsd vip explain web",
            "lvsd vip move web lb2",
            "lvsd vip release web",
            "lvsd vip cleanup web",
            "lvsd realserver drain rs1",
            "POST /v1/realserver?realserver=rs1",
            "lvsd apply ./new.toml --base 1",
            "lvsd apply ./new.toml",
            "lvsd rollback",
            "lvsd cluster token",
            "lvsd cluster remove lb3",
            "lvsd cluster recover --yes",
            "GET /v1/cib",
        ],
    );
}

fn unknown_names(table: &mut Table, director: &Machine) {
    table.record(
        director,
        "unknown name in a cluster",
        &[
            "lvsd node standby nonsense",
            "lvsd vip move nonsense",
            "lvsd vip move web nonsense",
            "lvsd cib delete nonsense",
            "lvsd cluster remove nonsense",
            "GET /node/nonsense",
            "POST /v1/node?node=nonsense&standby=true",
            "POST /v1/vip/move?vip=nonsense",
        ],
    );
}

fn standby(table: &mut Table, peer: &Machine) {
    until_healthy(peer);
    table.record(peer, "healthy cluster", &["lvsd node standby"]);
    until("the other director has the VIP", || peer.status().vips[0].owner.as_deref() == Some("lb1"));
    table.record(peer, "standby", MONITORING);
    table.record(
        peer,
        "standby",
        &["POST /v1/node?standby=true", "lvsd vip move web lb2", "lvsd node online"],
    );
}

/// `lvsd rollback` is left out: 0.3.0 refused it while a director was dead, but that refusal was no promise.
fn dead_peer(table: &mut Table, director: &Machine) {
    until("the director serves without its peer", || {
        let cluster = director.status().cluster.unwrap();
        cluster.quorate && cluster.node("lb2").unwrap().state == NodeState::Dead && director.has_vip()
    });
    table.record(director, "dead peer", MONITORING);
    table.record(
        director,
        "dead peer",
        &[
            "lvsd reload",
            "lvsd apply ./new.toml",
            "lvsd vip move web lb2",
            "lvsd realserver drain rs1",
            "POST /v1/realserver?realserver=rs1",
        ],
    );
}

/// With the peer dead and the witness's disk full, the director hears a majority, but no majority can store an override.
fn unconfirmed_override(table: &mut Table, director: &Machine, witness_disk: &Disk) {
    // A write that is still under way would free the space of the file that it replaces.
    sleep(Duration::from_secs(1));
    witness_disk.fill();
    table.record(
        director,
        "unconfirmed override",
        &["lvsd realserver weight rs1 2", "POST /v1/realserver?realserver=rs1&weight=3"],
    );
}

fn no_majority(table: &mut Table, director: &Machine) {
    until("the director has lost the majority and the VIP", || {
        !director.status().cluster.unwrap().quorate && !director.has_vip()
    });
    table.record(director, "no majority", MONITORING);
    table.record(
        director,
        "no majority",
        &[
            "lvsd cib query",
            "lvsd reload",
            "lvsd apply ./new.toml",
            "lvsd node standby lb2",
            "lvsd vip move web lb1",
            "POST /v1/vip/move?vip=web&node=lb1",
            "lvsd realserver weight rs2 5 --local",
        ],
    );
    table.record(
        director,
        "no majority",
        &["lvsd realserver drain rs1", "POST /v1/realserver?realserver=rs1&override=disable"],
    );
}
