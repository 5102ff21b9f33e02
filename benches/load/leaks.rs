//! Whether lvsd's memory, descriptors and state directory stop growing over 500 reloads and 200 moves.

use std::fs;
use std::path::Path;

use common::{Outcome, process};
use harness::three_directors::NAMES;

use crate::clients::Sessions;
use crate::report;
use crate::site::{DIRECTORS, FIRST, SECOND, Site, lvsd_file};

/// In each round, the VIP moves away and back.
const ROUNDS: usize = 100;
const RELOADS_PER_ROUND: usize = 5;
const ROUNDS_PER_REPORT: usize = 10;

pub(crate) fn run(site: &Site) -> Outcome<()> {
    let sessions = Sessions::open(&site.client());
    report_usage(site, 0)?;
    for round in 1..=ROUNDS {
        for reload in 0..RELOADS_PER_ROUND {
            replace_service(site, 1000 + round * RELOADS_PER_ROUND + reload);
        }
        for index in [SECOND, FIRST] {
            site.network.run(FIRST, ["vip", "move", "web", NAMES[index]]);
            site.until_owner(index)?;
        }
        if round % ROUNDS_PER_REPORT == 0 {
            report_usage(site, round)?;
        }
    }
    sessions.finish();
    Ok(())
}

/// Reloads all nodes with a further service that no earlier file had.
fn replace_service(site: &Site, port: usize) {
    let file = format!(
        "{}[[service]]\nname = 'port{port}'\nvip = 'web'\nport = {port}\nforward = '{}'\n\
         realservers = ['192.168.71.220']\nmonitor = 'none'\n",
        lvsd_file(&site.row),
        site.row.forwarding
    );
    for director in &site.network.directors {
        director.write(&file);
        director.request_reload();
    }
}

fn report_usage(site: &Site, rounds: usize) -> Outcome<()> {
    let mut parts = Vec::new();
    for index in DIRECTORS {
        let daemon = site.network.directors[index].id();
        let node = &site.network.nodes[index];
        let memory = process::anonymous(daemon)? / 1024;
        let descriptors = fs::read_dir(format!("/proc/{daemon}/fd"))?.count();
        let state = size(node.directory(), &node.log("lvsd")) / 1024;
        parts.push(format!(
            "{}: memory {memory} KiB, {descriptors} descriptors, state {state} KiB",
            node.name()
        ));
    }
    report(&format!("{} reloads, {} moves", rounds * RELOADS_PER_ROUND, rounds * 2), parts.join("; "));
    Ok(())
}

/// Returns the bytes of a file or a directory, without the log. Temporary files can disappear meanwhile.
fn size(path: &Path, log: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size(&entry.path(), log)).sum(),
        Err(_) if path == log => 0,
        Err(_) => fs::metadata(path).map_or(0, |metadata| metadata.len()),
    }
}
