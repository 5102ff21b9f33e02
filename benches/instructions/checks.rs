//! The cost of an HTTP check, and the time from a failed check to the deletion of its realserver.

use std::thread::sleep;
use std::time::Duration;

use common::Outcome;
use common::failing_server::FailingServer;
use common::nginx::Nginx;
use common::pools::{Pool, enter_network};
use common::process::total_processor_time;
use harness::wait::until;

use crate::checker::Checker;
use crate::{Line, median};

/// Each of them is checked once per second.
const REALSERVERS: u8 = 200;
const SETTLING: Duration = Duration::from_secs(3);
const SECONDS: u32 = 10;
const FAILURES: usize = 11;
/// Some checks succeed between two failures.
const PAUSE: Duration = Duration::from_millis(500);

pub(crate) fn cost() -> Outcome<Vec<Line>> {
    let ours = per_check(Checker::Lvsd)?;
    Ok(vec![
        Line::new("HTTP check", ours, per_check(Checker::Keepalived)?).goal(0.8),
        Line::new("the same, against HAProxy", ours, per_check(Checker::Haproxy)?).goal(1.0),
    ])
}

pub(crate) fn failure() -> Outcome<Vec<Line>> {
    let line = |work, others| -> Outcome<Line> {
        Ok(Line::new(work, delay(Checker::Lvsd, others)?, delay(Checker::Keepalived, others)?).goal(1.2))
    };
    Ok(vec![line("failed check to kernel, 2 realservers", 0)?, line("the same, 2,002 realservers", 2000)?])
}

fn per_check(checker: Checker) -> Outcome<Duration> {
    enter_network()?;
    let directory = tempfile::tempdir()?;
    let nginx = Nginx::start(directory.path())?;
    let running =
        checker.start(directory.path(), &[Pool::new(80, REALSERVERS, Some(Duration::from_secs(1)))])?;
    sleep(SETTLING);
    let processes = running.processes();
    let (requests, work) = (nginx.requests()?, total_processor_time(&processes)?);
    sleep(Duration::from_secs(SECONDS.into()));
    let work = total_processor_time(&processes)?.saturating_sub(work);
    let (checks, expected) = (nginx.requests()? - requests - 1, SECONDS * u32::from(REALSERVERS));
    if checks.abs_diff(expected) > expected / 10 {
        return Err(format!("{checks} checks instead of {expected}").into());
    }
    Ok(work / checks)
}

/// Measures the delay beside so many `others`, which are realservers of unchecked services.
fn delay(checker: Checker, others: usize) -> Outcome<Duration> {
    let mut kernel = enter_network()?;
    let directory = tempfile::tempdir()?;
    let (_nginx, server) = (Nginx::start(directory.path())?, FailingServer::start()?);
    let mut pools = Pool::many(others, None);
    pools.insert(0, Pool::failing());
    let _running = checker.start(directory.path(), &pools)?;
    sleep(SETTLING);
    until("the table is complete", || pools.iter().all(|pool| pool.is_in(&mut kernel)));
    let mut delays = Vec::new();
    for _ in 0..FAILURES {
        sleep(PAUSE);
        delays.extend(server.fail_until_deleted(1)?);
        until("the realserver has returned", || pools[0].is_in(&mut kernel));
    }
    Ok(median(delays))
}
