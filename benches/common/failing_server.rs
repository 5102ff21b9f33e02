//! Realservers that fail on demand, and the time until the kernel deletes them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use nix::libc::MSG_MORE;
use nix::time::ClockId;
use socket2::SockRef;

use crate::Outcome;

pub const PORT: u16 = 8080;

/// A trace buffer with one line for each deleted destination. Polling the table instead would compete with the daemon for the processor.
const TRACE: &str = "/sys/kernel/tracing/instances/bench";
/// After this time, the daemon waits for the answer, as it would with a remote realserver.
const ANSWER_DELAY: Duration = Duration::from_millis(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Longer than the longest interval between checks.
const TIMEOUT: Duration = Duration::from_secs(120);

/// While the server fails, the time of the first failed answer at each address, on the monotonic clock.
type Failures = Option<BTreeMap<IpAddr, Duration>>;

/// An HTTP server at all addresses of the network namespace, which runs until the program ends.
#[derive(Clone)]
pub struct FailingServer(Arc<Mutex<Failures>>);

impl FailingServer {
    pub fn start() -> Outcome<Self> {
        trace_deletions()?;
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT))?;
        let server = Self(Arc::default());
        let shared = server.clone();
        thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                // Clients may disconnect early.
                drop(shared.answer(connection));
            }
        });
        Ok(server)
    }

    /// Answers with 503 until the kernel has deleted `count` realservers. Returns for each of them the time from its first
    /// failure to its first deletion.
    pub fn fail_until_deleted(&self, count: usize) -> Outcome<Vec<Duration>> {
        fs::write(format!("{TRACE}/trace"), "")?;
        *self.failures() = Some(BTreeMap::new());
        let (begin, mut deleted) = (Instant::now(), BTreeMap::new());
        while deleted.len() < count && begin.elapsed() < TIMEOUT {
            sleep(POLL_INTERVAL);
            let failed = self.failures().clone().unwrap_or_default();
            deleted = deletions(|address| failed.contains_key(address))?;
        }
        let failed = self.failures().take().unwrap_or_default();
        if [failed.len(), deleted.len()] != [count; 2] {
            return Err(format!(
                "{} failures and {} deletions instead of {count}",
                failed.len(),
                deleted.len()
            )
            .into());
        }
        let delays = deleted.iter().map(|(address, deleted)| deleted.checked_sub(*failed.get(address)?));
        Ok(delays.collect::<Option<_>>().ok_or("a realserver was deleted before its failure")?)
    }

    fn failures(&self) -> MutexGuard<'_, Failures> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn answer(&self, mut connection: TcpStream) -> Outcome<()> {
        let _ = connection.read(&mut [0; 1024])?;
        let address = connection.local_addr()?.ip();
        sleep(ANSWER_DELAY);
        let response = if let Some(failures) = &mut *self.failures() {
            let now = ClockId::CLOCK_MONOTONIC.now()?;
            failures.entry(address).or_insert_with(|| now.into());
            "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        } else {
            "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        };
        // The response and the FIN share a packet, so that a daemon loses no time by waiting for both.
        SockRef::from(&connection).send_with_flags(response.as_bytes(), MSG_MORE)?;
        Ok(())
    }
}

fn trace_deletions() -> Outcome<()> {
    if !Path::new(TRACE).exists() {
        let mut probes = File::options().append(true).open("/sys/kernel/tracing/kprobe_events")?;
        // The offset of the address in `struct ip_vs_dest` differs between kernels.
        probes.write_all(b"p:bench/deleted ip_vs:__ip_vs_del_dest words=+0($arg2):u32[32]\n")?;
        fs::create_dir(TRACE)?;
        fs::write(format!("{TRACE}/trace_clock"), "mono")?;
        fs::write(format!("{TRACE}/events/bench/enable"), "1")?;
    }
    Ok(())
}

/// Returns the time of each failed realserver's first deletion in the trace, to a microsecond. To end the connections of a dead realserver,
/// lvsd adds and deletes the other failed realservers again.
fn deletions(has_failed: impl Fn(&IpAddr) -> bool) -> Outcome<BTreeMap<IpAddr, Duration>> {
    let trace = fs::read_to_string(format!("{TRACE}/trace"))?;
    let entries = trace.lines().filter_map(|line| {
        let (head, fields) = line.split_once(": deleted:")?;
        let words = fields.split(['{', ',', '}']).filter_map(|word| word.parse::<u32>().ok());
        let address = words.map(|word| IpAddr::from(word.to_ne_bytes())).find(&has_failed)?;
        Some((address, head.rsplit(' ').next()?))
    });
    let mut first = BTreeMap::new();
    for (address, seconds) in entries {
        first.entry(address).or_insert(Duration::from_secs_f64(seconds.parse()?));
    }
    Ok(first)
}
