//! The answered requests and the time with two owners after faults of a floating address, for lvsd with a witness, lvsd as a pair, and
//! keepalived: `./scripts/bench faults [ROW...]`.

mod disks;
mod faults;
mod joining;
mod machine;
mod measurement;
mod network;
mod pairs;
mod setup;
mod shared;
mod site;

use common::Outcome;
use common::rows;

use measurement::{Figures, LAST_REQUESTS, measure};
use setup::{Setup, TIMING};

fn main() -> Outcome<()> {
    let rows = rows::selected(&[&faults::FAULTS, pairs::FAULTS, shared::FAULTS, disks::FAULTS].concat())?;
    if !rows::counts_instructions() {
        return Err("this benchmark needs the guest: ./scripts/bench faults".into());
    }
    println!("Heartbeats every {:?}; a node is dead after {:?}.", TIMING.heartbeat, TIMING.deadtime);
    println!("Answers to the requests from the start of the fault, and the time with two owners.");
    println!("\"down\": not all of the last {LAST_REQUESTS} requests were answered.\n");
    print_line("row", "requests", &Setup::ALL.map(|setup| setup.name().to_owned()), "fault");
    for (name, fault) in rows {
        let figures = Setup::ALL.map(|setup| measure(setup, fault));
        print_line(name, &fault.requests().to_string(), &figures.each_ref().map(cell), fault.description);
    }
    Ok(())
}

fn cell(figures: &Figures) -> String {
    let state = if figures.has_recovered { "" } else { "down" };
    format!("{:>3} {state:<4} {:>6.3} s", figures.answered, figures.two_owners.as_secs_f64())
}

fn print_line(row: &str, requests: &str, [witness, pair, keepalived]: &[String; 3], fault: &str) {
    println!("{row:<15}{requests:<10}{witness:<21}{pair:<21}{keepalived:<21}{fault}");
}
