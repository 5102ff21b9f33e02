//! Single operations of a standalone lvsd with services of 100 unchecked realservers, and one service of two checked realservers.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, UNIX_EPOCH};

use common::Outcome;
use common::daemon::Daemon;
use common::failing_server::FailingServer;
use common::nginx::Nginx;
use common::pools::{Pool, enter_network};
use common::process::{processor_time, resident, take_peak};
use harness::wait::until;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The work in this time after an operation counts as well, since lvsd defers some of it, such as saving its state.
const FOLLOW_UP: Duration = Duration::from_secs(2);
/// After that, the operation ends when the daemon works for less than a tenth of this time.
const QUIET: Duration = Duration::from_millis(50);
/// lvsd builds a status for its charts in the middle of each such period of the wall clock.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct Cost {
    pub(crate) operation: &'static str,
    /// The processor time of the daemon.
    pub(crate) work: Duration,
    /// The memory after the operation, in bytes.
    pub(crate) resident: u64,
    /// The most memory during the operation, in bytes.
    pub(crate) peak: u64,
}

/// Returns the costs, and the time from the failed check to the kernel.
pub(crate) fn measure(realservers: usize) -> Outcome<(Vec<Cost>, Duration)> {
    let mut kernel = enter_network()?;
    let directory = tempfile::tempdir()?;
    let (_nginx, server) = (Nginx::start(directory.path())?, FailingServer::start()?);
    let (daemon, socket) = (Daemon::lvsd(directory.path()), directory.path().join("lvsd.sock"));
    let write = |pools: &[Pool]| daemon.write_config(&pools.iter().map(Pool::toml).collect::<String>());
    let mut pools = Pool::many(realservers, None);
    pools.insert(0, Pool::failing());
    let last = pools.len() - 1;

    write(&pools)?;
    let running = daemon.start()?;
    let process = running.id();
    let mut meter = Meter { process, costs: Vec::new() };
    until("the kernel has the last service", || pools[last].is_in(&mut kernel));
    let work = meter.work_when_idle(FOLLOW_UP);
    meter.record("start", work)?;
    until("the table is complete", || pools.iter().all(|pool| pool.is_in(&mut kernel)));

    meter.measure("reload of one weight", || {
        pools[last].first_weight += 1;
        write(&pools)?;
        kill(Pid::from_raw(process.cast_signed()), Signal::SIGHUP)?;
        until("the kernel has the weight", || pools[last].is_in(&mut kernel));
        Ok(())
    })?;
    let realserver = pools[last].realservers[0].ip().to_string();
    meter.measure("status", || request(&socket, "/v1/status", &realserver))?;
    meter.measure("metrics", || request(&socket, "/metrics", &realserver))?;
    let delays = meter.measure("failure and recovery", || server.fail_until_deleted(1))?;
    meter.measure("no operation", || Ok(()))?;
    let before = meter.work();
    let work = meter.work_after_sample()?.saturating_sub(before);
    meter.record("sample for the charts", work)?;
    Ok((meter.costs, delays[0]))
}

/// Collects the costs of a daemon's operations.
struct Meter {
    process: u32,
    costs: Vec<Cost>,
}

impl Meter {
    /// Runs an operation between two samples for the charts. Otherwise only the long operations of large tables would include a sample.
    fn measure<T>(&mut self, operation: &'static str, run: impl FnOnce() -> Outcome<T>) -> Outcome<T> {
        let before = self.work_after_sample()?;
        take_peak(self.process)?;
        let result = run()?;
        let work = self.work_when_idle(FOLLOW_UP).saturating_sub(before);
        self.record(operation, work)?;
        Ok(result)
    }

    /// Waits until the next sample for the charts is done, and its status is too old to answer a request.
    fn work_after_sample(&self) -> Outcome<Duration> {
        let phase = (UNIX_EPOCH.elapsed()? + SAMPLE_INTERVAL / 2).as_millis() % SAMPLE_INTERVAL.as_millis();
        sleep(SAMPLE_INTERVAL.saturating_sub(Duration::from_millis(phase.try_into()?)));
        Ok(self.work_when_idle(Duration::from_secs(1)))
    }

    /// Waits for `pause` and until the daemon is idle, and returns the daemon's processor time since its start.
    fn work_when_idle(&self, pause: Duration) -> Duration {
        sleep(pause);
        until("the daemon is idle", || {
            let earlier = self.work();
            sleep(QUIET);
            self.work() < earlier + QUIET / 10
        });
        self.work()
    }

    fn record(&mut self, operation: &'static str, work: Duration) -> Outcome<()> {
        self.costs.push(Cost {
            operation,
            work,
            resident: resident(self.process)?,
            peak: take_peak(self.process)?,
        });
        Ok(())
    }

    fn work(&self) -> Duration {
        processor_time(self.process).expect("the daemon runs")
    }
}

/// Reads a response, which must name the realserver.
fn request(socket: &Path, path: &str, realserver: &str) -> Outcome<()> {
    let mut connection = UnixStream::connect(socket)?;
    // HTTP/1.0 has no chunks, which could split the name.
    write!(connection, "GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    let (mut response, mut status) = (BufReader::new(connection), String::new());
    response.read_line(&mut status)?;
    let rest = std::io::read_to_string(response)?;
    if !status.contains(" 200 ") || !rest.contains(realserver) {
        return Err(format!("{path} does not show {realserver}: {}", status.trim_end()).into());
    }
    Ok(())
}
