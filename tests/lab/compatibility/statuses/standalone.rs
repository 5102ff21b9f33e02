//! The situations of a director without a cluster.

use std::fs;

use harness::members::Machine;
use harness::three_directors::{ThreeDirectors, VIP};
use harness::wait::until;
use lvsd::status::{RealserverState, ServiceState};

use super::{CONFIG, MONITORING, Table, file, until_healthy, until_realservers, write_new_file};

pub(super) fn record(table: &mut Table) {
    let mut network = ThreeDirectors::with_realservers(2);
    let mut director = Machine::new(&network, 1);
    without_daemon(table, &director);
    lists(table, &director);
    director.start();
    until_healthy(&director);
    healthy(table, &director);
    mistakes(table, &director);
    new_files(table, &director);
    edited_files(table, &director);
    overrides(table, &director);
    connections(table, &director, &network);
    failures(table, &director, &mut network);
    table.record(&director, "running daemon", &["lvsd release --vips", "lvsd release"]);
}

fn without_daemon(table: &mut Table, director: &Machine) {
    let loading = ["lvsd check ./lvsd.toml", "lvsd plan ./lvsd.toml"];
    table.record(director, "no daemon, no file", &loading);
    table.record(director, "no daemon, no file", &["lvsd run -c ./lvsd.toml"]);
    director.lvsd.write("nonsense");
    table.record(director, "no daemon, invalid file", &loading);
    director.lvsd.write(CONFIG);
    table.record(
        director,
        "no daemon",
        &[
            "lvsd --version",
            "lvsd --help",
            "lvsd check ./lvsd.toml",
            "lvsd plan ./lvsd.toml",
            "lvsd status",
            "lvsd doctor",
            "lvsd events",
            "lvsd reload",
            "lvsd apply ./lvsd.toml",
            "lvsd realserver drain rs1",
            "lvsd node standby",
            "lvsd release",
        ],
    );
}

fn lists(table: &mut Table, director: &Machine) {
    let (service, _) = CONFIG.split_once("realservers").unwrap();
    fs::write(file(director, "new.toml"), format!("{service}realservers = [{{ file = 'list' }}]")).unwrap();
    table.record(director, "missing list", &["lvsd check ./new.toml"]);
    for (situation, list) in [("empty list", ""), ("invalid list", "not an address!\n")] {
        fs::write(file(director, "list"), list).unwrap();
        table.record(director, situation, &["lvsd check ./new.toml"]);
    }
}

fn healthy(table: &mut Table, director: &Machine) {
    table.record(director, "healthy", MONITORING);
    table.record(
        director,
        "healthy",
        &[
            "lvsd status --json",
            "lvsd plan ./lvsd.toml",
            "lvsd reload",
            "lvsd apply ./lvsd.toml",
            "lvsd history",
            "lvsd confirm",
            "lvsd events",
            "lvsd connections",
            "lvsd explain service http",
            "lvsd log-level",
            "GET /service/http",
            "GET /?service=http",
            "GET /v1/events",
            "GET /v1/history",
            "POST /v1/reload",
        ],
    );
    table.record(
        director,
        "no cluster",
        &["lvsd vip move web", "lvsd cib query", "lvsd cluster token", "POST /v1/vip/move?vip=web"],
    );
}

fn mistakes(table: &mut Table, director: &Machine) {
    table.record(
        director,
        "unknown name",
        &[
            "lvsd nonsense",
            "lvsd status --nonsense",
            "lvsd explain service nonsense",
            "lvsd doctor nonsense",
            "lvsd connections --service nonsense",
            "lvsd realserver drain nonsense",
            "lvsd realserver drain nonsense rs1",
            "lvsd rollback 99",
            "GET /nonsense",
            "GET /service/nonsense",
            "GET /realserver/http/nonsense",
            "POST /v1/realserver?realserver=nonsense&override=drain",
            "POST /v1/realserver?realserver=rs1&override=nonsense",
            "POST /v1/realserver?realserver=rs1&nonsense=true",
        ],
    );
    table.record(director, "missing argument", &["lvsd realserver drain", "POST /v1/realserver"]);
    table.record(director, "wrong method", &["GET /v1/reload", "POST /v1/status"]);
}

fn new_files(table: &mut Table, director: &Machine) {
    for (situation, replacement) in [
        ("new comment", "'rr' # in turn"),
        ("written default", "'rr'\nprotocol = 'tcp'"),
        ("new scheduler", "'wrr'"),
        ("invalid new file", "'rr'\nnonsense = true"),
    ] {
        write_new_file(director, "'rr'", replacement);
        table.record(
            director,
            situation,
            &[
                "lvsd plan ./new.toml",
                "lvsd plan ./new.toml --kernel",
                "lvsd apply ./new.toml --dry-run",
                "POST /v1/plan?file=new.toml < ./new.toml",
                "POST /v1/apply?dry_run=true < ./new.toml",
            ],
        );
    }
    write_new_file(director, "type = 'tcp'", "type = 'tcp', port = 81");
    table.record(
        director,
        "new monitor that fails",
        &["lvsd plan ./new.toml --try", "lvsd apply ./new.toml", "POST /v1/apply < ./new.toml"],
    );
    write_new_file(director, "type = 'tcp'", "type = 'http'");
    table.record(
        director,
        "new monitor that passes",
        &[
            "lvsd plan ./new.toml --try",
            "lvsd apply ./new.toml --confirm 5m",
            "lvsd confirm",
            "lvsd rollback",
        ],
    );
    until_healthy(director);
}

fn edited_files(table: &mut Table, director: &Machine) {
    director.lvsd.write("nonsense");
    table.record(
        director,
        "invalid file",
        &["lvsd check ./lvsd.toml --json", "lvsd reload", "POST /v1/reload"],
    );
    table.record(director, "refused reload", MONITORING);
    director.lvsd.write(&CONFIG.replace("'rr'", "'wrr'"));
    table.record(director, "changed file", &["lvsd plan ./lvsd.toml --json", "lvsd reload", "lvsd status"]);
}

fn overrides(table: &mut Table, director: &Machine) {
    table.record(
        director,
        "healthy",
        &["lvsd realserver weight rs1 5", "lvsd realserver drain rs1 --keep 1 --wait"],
    );
    table.record(director, "one drained", MONITORING);
    table.record(
        director,
        "one drained",
        &[
            "lvsd realserver drain rs1",
            "lvsd realserver drain rs2 --keep 1",
            "POST /v1/realserver?realserver=rs2&override=drain&keep=1",
            "lvsd realserver drain rs2",
        ],
    );
    until_realservers(director, RealserverState::Draining, 2);
    table.record(director, "all drained", MONITORING);
    table.record(
        director,
        "all drained",
        &[
            "lvsd realserver disable rs1",
            "lvsd realserver enable rs1 --wait",
            "POST /v1/realserver?realserver=rs2",
        ],
    );
    until_healthy(director);
}

fn connections(table: &mut Table, director: &Machine, network: &ThreeDirectors) {
    director.lvsd.write(&CONFIG.replace("address =", "upper_threshold = 1, address ="));
    director.lvsd.request_reload();
    let _connections = [(); 2].map(|()| network.client.connect(&format!("{VIP}:80")).unwrap());
    until("lvsd has noticed the thresholds", || director.status().services[0].state != ServiceState::Up);
    table.record(director, "all at upper_threshold", MONITORING);

    director.lvsd.write(CONFIG);
    director.lvsd.request_reload();
    table.record(
        director,
        "open connection",
        &["lvsd realserver drain rs1 --wait --timeout 3s", "lvsd realserver enable rs1"],
    );
    until_healthy(director);
}

fn failures(table: &mut Table, director: &Machine, network: &mut ThreeDirectors) {
    for (situation, failed) in [("realserver down", 1), ("service down", 2)] {
        network.responders.pop();
        until_realservers(director, RealserverState::Down, failed);
        table.record(director, situation, MONITORING);
        table.record(
            director,
            situation,
            &[
                "lvsd status --json",
                "lvsd explain realserver rs2",
                "lvsd plan ./lvsd.toml",
                "lvsd reload",
                "lvsd realserver enable rs2 --wait --timeout 1s",
            ],
        );
    }
}
