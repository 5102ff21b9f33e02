//! The address for the writers of a database is only on its primary.

use std::fs;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::three_directors::{ThreeDirectors, VIP, VIPS, with_witness};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

use super::vip_monitors::until_printed;

pub(super) const NOBODY: u32 = 65_534;
const MONITOR: &str = "monitor = { type = 'postgresql', address = '127.0.0.1', port = 5432, user = 'postgres', role = 'primary', \
                       required = true, interval = '1s', fall = 2 }";

/// A shell command of a user other than root, as the server demands.
pub(super) fn command(directory: &Path, line: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", line]).current_dir(directory).uid(NOBODY).gid(NOBODY).env_clear();
    command.envs([
        ("PATH", fixtures::server_path().as_str()),
        ("PGUSER", "postgres"),
        ("PGCONNECT_TIMEOUT", "5"),
        ("TZ", "UTC"),
    ]);
    command
}

#[test]
fn the_vip_follows_a_promotion_of_postgresql_and_avoids_the_former_primary() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    chown(directory, Some(NOBODY), Some(NOBODY)).unwrap();
    let run = |line: &str| assert!(command(directory, line).status().unwrap().success(), "{line}");
    run("initdb --no-sync --wal-segsize=1 -A trust -U postgres 0");
    fs::write(directory.join("0/pg_hba.conf"), "host all,replication all all trust\n").unwrap();
    run("cp -a 0 1 && touch 1/standby.signal");
    let (nodes, station) = (cluster.nodes.clone(), cluster.station.clone());
    let start = |index: usize| {
        let line = format!(
            "exec postgres -D {index} -F -h 0.0.0.0 -k '' -B 128 --jit=off --primary-conninfo=host=192.168.71.21"
        );
        nodes[index].spawn("postgres", command(directory, &line))
    };
    let succeeds = |host: &str, sql: &str| {
        station
            .enter(|| command(directory, &format!("psql -h {host} -c '{sql}'")).status())
            .unwrap()
            .success()
    };
    let [mut primary, replica] = [0, 1].map(start);
    cluster.start_with(&[&with_witness(), VIPS, MONITOR].concat());
    cluster.until_owner(0);
    assert!(succeeds(VIP, "CREATE TABLE orders (id int)"));
    until("the replica has the table", || succeeds("192.168.71.22", "TABLE orders"));

    primary.signal(Signal::SIGQUIT);
    primary.wait();
    until("the VIP has no owner", || cluster.owners().is_empty());
    throughout(Duration::from_secs(3), "the replica does not get the VIP", || cluster.owners().is_empty());
    assert!(!cluster.has_event(1, "vip_acquired", ""));

    run("pg_ctl promote -D 1");
    cluster.until_owner(1);
    let stale = start(0);
    until_printed(
        &cluster,
        2,
        "status",
        "postgresql 127.0.0.1:5432 finds several primaries, on litsha21 and litsha22",
    );
    throughout(Duration::from_secs(3), "the VIP stays on the new primary", || cluster.owners() == [1]);
    assert!(succeeds(VIP, "INSERT INTO orders VALUES (1)"));
    for mut server in [stale, replica] {
        server.signal(Signal::SIGQUIT);
        server.wait();
    }
}
