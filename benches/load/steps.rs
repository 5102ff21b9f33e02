//! What happens to the directors in each row.

use std::thread::sleep;
use std::time::{Duration, Instant};

use common::Outcome;
use common::failover::daemon::Program;
use jiff::Timestamp;
use nix::sys::signal::Signal;

use crate::clients::{Arrivals, Recent, Sessions, Waiting};
use crate::rows::{Row, Step};
use crate::site::{FIRST, PATIENCE, SECOND, Site, holds_within};
use crate::{claims, kernel, leaks, report};

/// The time with short connections before a step. After it, entries expire.
const WARM_UP: Duration = Duration::from_secs(11);
/// The kernel sends new connections to other directors within this time.
const SYNC_DELAY: Duration = Duration::from_secs(3);
/// keepalived copies nothing, but the kernel repeats busy connections within this time.
const KEEPALIVED_PATIENCE: Duration = Duration::from_secs(12);

pub(crate) fn run(row: Row) -> Outcome<()> {
    let site = &mut Site::start(row)?;
    match row.step {
        Step::Move => observe(site, |site| site.request_move()),
        Step::Stop => observe(site, |site| {
            site.stop(FIRST, Signal::SIGTERM);
            Ok(())
        }),
        Step::Crash => observe(site, |site| {
            site.crash(FIRST);
            Ok(())
        }),
        Step::Restart => observe(site, restart),
        Step::Return => return_after_crash(site),
        Step::Join => join(site),
        Step::Dead | Step::DeadAlone => lose_realserver(site),
        Step::Leaks => leaks::run(site),
    }
}

/// Prints what clients and lvsd make of an action that moves the VIP.
fn observe(site: &mut Site, action: impl FnOnce(&mut Site) -> Outcome<()>) -> Outcome<()> {
    let step = site.row.step;
    let owner = if step == Step::Return { SECOND } else { FIRST };
    let next_owner = if step == Step::Return { FIRST } else { SECOND };
    let sessions = Sessions::open(&site.client());
    let short_connections = site.start_short_connections();
    sleep(WARM_UP);
    site.report_table("owner before", owner)?;
    if matches!(step, Step::Move | Step::Stop | Step::Crash) {
        report_standby(site)?;
    }
    let mut arrivals = Arrivals::start(&site.network)?;
    let recent = (step == Step::Crash).then(|| Recent::open(&site.client())).transpose()?;
    arrivals.step_began = Instant::now();
    if !site.network.has_vip(owner) {
        return Err("the VIP has moved before the step; is this machine busy?".into());
    }
    let began = Timestamp::now();
    action(site)?;
    site.until_owner(next_owner)?;
    report("the step took", format!("{:.2?}", arrivals.step_began.elapsed()));
    site.report_table("owner afterwards", next_owner)?;
    arrivals.finish();
    sessions.finish();
    if let Some(recent) = recent {
        recent.finish();
    }
    site.report_table("owner at the end", next_owner)?;
    if let Some(lvsd) = site.lvsd(next_owner) {
        if step != Step::Crash {
            claims::await_event(lvsd, began, "connections_moved");
        }
        claims::report_events(lvsd, began);
    }
    drop(short_connections);
    Ok(())
}

fn report_standby(site: &Site) -> Outcome<()> {
    site.report_table("standby before", SECOND)?;
    site.lvsd(FIRST).map_or(Ok(()), |owner| claims::report_forecast(owner, SECOND))
}

fn restart(site: &mut Site) -> Outcome<()> {
    // An orderly restart would be a stop and a return.
    site.stop(FIRST, Signal::SIGKILL);
    site.launch(FIRST);
    if site.row.program == Program::Lvsd {
        site.network.directors[FIRST].wait_ready();
    }
    site.until_owner(FIRST)?;
    move_after_start(site)
}

/// Only a move shows clients what a daemon has missed at its start.
fn move_after_start(site: &Site) -> Outcome<()> {
    sleep(SYNC_DELAY);
    report_standby(site)?;
    site.request_move()
}

fn return_after_crash(site: &mut Site) -> Outcome<()> {
    sleep(SYNC_DELAY);
    site.crash(FIRST);
    site.until_owner(SECOND)?;
    site.reboot(FIRST);
    site.install(FIRST)?;
    site.until_serving()?;
    observe(site, |site| {
        site.launch(FIRST);
        Ok(())
    })
}

fn join(site: &mut Site) -> Outcome<()> {
    site.install(SECOND)?;
    let mut copy = None;
    observe(site, |site| {
        copy = measure_copy(site);
        move_after_start(site)
    })?;
    let Some(CompleteCopy { records, time }) = copy else { return Ok(()) };
    // As at the start of the copy, the hash table then has only the entries of the first director.
    site.stop(FIRST, Signal::SIGKILL);
    site.crash(SECOND);
    site.reboot(SECOND);
    let own = kernel::time_for_records(&site.network.nodes[SECOND], site.row.forwarding, records)?;
    report(
        "the kernel's own time",
        format!("{own:.2?}; the copy took {:.1} times as long", time.div_duration_f64(own)),
    );
    Ok(())
}

struct CompleteCopy {
    records: u32,
    /// The time since the first record.
    time: Duration,
}

/// Starts the second director, and waits until its kernel has as many established connections as stay open.
fn measure_copy(site: &mut Site) -> Option<CompleteCopy> {
    let limit = if site.row.program == Program::Lvsd { PATIENCE } else { KEEPALIVED_PATIENCE };
    let expected = site.row.size as usize + Sessions::count();
    let launched = Instant::now();
    let mut last_empty = launched;
    site.launch(SECOND);
    let is_complete = holds_within(limit, || {
        let entries = site.entries(SECOND);
        if entries.all == 0 {
            last_empty = Instant::now();
        }
        entries.established as usize >= expected
    });
    if !is_complete {
        report("complete copy", format!("not within {limit:?}"));
        return None;
    }
    let time = last_empty.elapsed();
    let records = site.entries(SECOND).all;
    report(
        "complete copy",
        format!("{records} records in {time:.2?}, after a start of {:.2?}", last_empty - launched),
    );
    Some(CompleteCopy { records, time })
}

fn lose_realserver(site: &Site) -> Outcome<()> {
    let realserver = &site.network.realservers[0];
    let waiting = Waiting::open(&site.network.client, realserver)?;
    let _short_connections = site.start_short_connections();
    sleep(WARM_UP);
    site.report_table("owner before", FIRST)?;
    let began = Timestamp::now();
    realserver.eth(0).cut();
    waiting.finish();
    let lvsd = &site.network.directors[FIRST];
    claims::await_event(lvsd, began, "connections_expired");
    claims::report_events(lvsd, began);
    Ok(())
}
