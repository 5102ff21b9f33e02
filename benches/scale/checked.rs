//! The time from a failed check to the kernel, while lvsd checks many realservers.

use std::thread::sleep;
use std::time::{Duration, Instant};

use common::Outcome;
use common::daemon::Daemon;
use common::failing_server::FailingServer;
use common::nginx::Nginx;
use common::pools::{Pool, enter_network};
use common::process::{processor_time, resident, take_peak};
use harness::wait::until;

const REALSERVERS: usize = 50_000;
const INTERVAL: Duration = Duration::from_secs(60);
/// So many realservers of different services fail. Their checks notice that in the course of one interval.
const FAILURES: usize = 100;

pub(crate) fn run() -> Outcome<()> {
    let mut kernel = enter_network()?;
    let directory = tempfile::tempdir()?;
    let (nginx, server) = (Nginx::start(directory.path())?, FailingServer::start()?);
    let mut pools = Pool::many(REALSERVERS, Some(INTERVAL));
    let step = pools.len() / FAILURES;
    pools.iter_mut().step_by(step).for_each(Pool::use_failing_server);
    let daemon = Daemon::lvsd(directory.path());
    daemon.write_config(&pools.iter().map(Pool::toml).collect::<String>())?;
    let running = daemon.start()?;
    sleep(INTERVAL);
    until("all realservers are checked", || {
        nginx.requests().is_ok_and(|it| it as usize >= REALSERVERS - FAILURES)
    });
    until("the table is complete", || pools.iter().all(|pool| pool.is_in(&mut kernel)));

    let (begin, requests, work) = (Instant::now(), nginx.requests()?, processor_time(running.id())?);
    let mut delays = server.fail_until_deleted(FAILURES)?;
    let share = processor_time(running.id())?.saturating_sub(work).div_duration_f64(begin.elapsed());
    let checks = f64::from(nginx.requests()? - requests) * INTERVAL.div_duration_f64(begin.elapsed());
    if checks < 0.9 * REALSERVERS as f64 {
        return Err(format!("only {checks:.0} checks in {INTERVAL:?}").into());
    }
    delays.sort();
    let [median, most] = [FAILURES / 2, FAILURES - 1].map(|index| 1e3 * delays[index].as_secs_f64());
    let [resident, peak] =
        [resident(running.id())?, take_peak(running.id())?].map(|bytes| bytes as f64 / 1e6);
    println!("\n{REALSERVERS} realservers with {checks:.0} checks in {INTERVAL:?}; {FAILURES} of them fail");
    println!(
        "  from the failed answer to the kernel: median {median:.2} ms, maximum {most:.2} ms (limit: 1000 ms)"
    );
    println!("  {:.1} % of the processor; resident {resident:.1} MB, peak {peak:.1} MB", 100.0 * share);
    Ok(())
}
