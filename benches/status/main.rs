//! The status page of lvsd and that of `HAProxy`, both with ten thousand realservers on this machine.
//!
//! This program also is the server of lvsd's page, in a process of its own: the web server and the pages are those of the daemon, and
//! the status changes every second. The work of the director, which builds the status, is not included.

mod server;

use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use common::Outcome;
use common::process::processor_time;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

pub(crate) const SERVICES: usize = 1_000;
/// Of each service.
pub(crate) const REALSERVERS: usize = 10;
const REQUESTS: usize = 20;
const STREAMS: usize = 200;
const SLOW_CLIENTS: usize = 1_000;
const TIME: Duration = Duration::from_secs(20);

fn main() -> Outcome<()> {
    if let Some(port) = std::env::var_os("LVSD_BENCH_PORT") {
        return server::run(port.to_string_lossy().parse()?);
    }
    // The usual limit is lower than the number of connections.
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
    let directory = tempfile::tempdir()?;
    let mut command = Command::new(std::env::current_exe()?);
    command.current_dir(&directory);
    let lvsd = Server::start(command, "/")?;
    let haproxy = Server::start(haproxy(directory.path())?, "/stats")?;

    println!(
        "{} realservers in {SERVICES} services: medians of {REQUESTS} requests for the page",
        SERVICES * REALSERVERS
    );
    println!("             first byte   whole page   size     processor time");
    for (name, server) in [("lvsd", &lvsd), ("HAProxy", &haproxy)] {
        let work = processor_time(server.id())?;
        let mut answers = (0..REQUESTS).map(|_| server.get(server.page)).collect::<Outcome<Vec<_>>>()?;
        let work = processor_time(server.id())?.saturating_sub(work) / u32::try_from(REQUESTS)?;
        answers.sort_by_key(|answer| answer.whole);
        let Answer { first, whole, size } = answers.swap_remove(REQUESTS / 2);
        println!(
            "  {name:<9} {:>8.1} ms  {:>8.1} ms  {:>5} kB  {:>6.1} ms",
            milliseconds(first),
            milliseconds(whole),
            size / 1000,
            milliseconds(work)
        );
    }

    println!("\nlvsd, processor time per second");
    let idle = lvsd.work()?;
    println!("  without a browser                    {:>6.1} ms", milliseconds(idle));
    let mut streams = vec![lvsd.stream()?];
    println!("  one open page                        {:>6.1} ms", milliseconds(lvsd.work()?));
    while streams.len() < STREAMS {
        streams.push(lvsd.stream()?);
    }
    println!("  {STREAMS} open pages                       {:>6.1} ms", milliseconds(lvsd.work()?));

    let health = |server: &Server| -> Outcome<f64> {
        let answers = (0..100).map(|_| server.get("/healthz")).collect::<Outcome<Vec<_>>>()?;
        Ok(answers.iter().map(|answer| milliseconds(answer.whole)).fold(0.0, f64::max))
    };
    println!("\nthe slowest of 100 answers to /healthz");
    println!("  lvsd, {STREAMS} open pages                 {:>6.1} ms", health(&lvsd)?);
    let slow = (0..SLOW_CLIENTS).map(|_| lvsd.send("GET / HTTP/1.1\r\n")).collect::<Outcome<Vec<_>>>()?;
    println!("  and {SLOW_CLIENTS} clients that send slowly     {:>6.1} ms", health(&lvsd)?);
    drop(slow);
    println!("  HAProxy, idle                        {:>6.1} ms", health(&haproxy)?);
    Ok(())
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Returns the command that starts `HAProxy` with its page.
fn haproxy(directory: &Path) -> Outcome<Command> {
    let mut config = "global\n nbthread 1\ndefaults\n mode http\n timeout connect 5s\n timeout client 60s\n timeout server 60s\n\
                      frontend page\n bind 127.0.0.1:\"${LVSD_BENCH_PORT}\"\n monitor-uri /healthz\n stats enable\n stats uri /stats\n"
        .to_owned();
    for service in 0..SERVICES {
        writeln!(config, "backend service-{service}")?;
        for realserver in 0..REALSERVERS {
            writeln!(config, " server realserver-{service}-{realserver} 127.0.0.2:80")?;
        }
    }
    let file = directory.join("haproxy.cfg");
    std::fs::write(&file, config)?;
    let mut command = Command::new("haproxy");
    command.arg("-f").arg(file);
    Ok(command)
}

struct Server {
    process: Child,
    address: SocketAddr,
    page: &'static str,
}

struct Answer {
    /// The time until the first byte arrives.
    first: Duration,
    whole: Duration,
    size: usize,
}

impl Server {
    fn start(mut command: Command, page: &'static str) -> Outcome<Self> {
        let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        command.env("LVSD_BENCH_PORT", address.port().to_string()).stdout(Stdio::null());
        let server = Self { process: command.spawn()?, address, page };
        let start = Instant::now();
        while server.get(page).is_err() {
            if start.elapsed() > Duration::from_secs(30) {
                return Err(format!("{page} does not answer").into());
            }
            sleep(Duration::from_millis(50));
        }
        Ok(server)
    }

    fn id(&self) -> u32 {
        self.process.id()
    }

    /// Returns the processor time in each second of the next [`TIME`].
    fn work(&self) -> Outcome<Duration> {
        let before = processor_time(self.id())?;
        sleep(TIME);
        Ok(processor_time(self.id())?.saturating_sub(before) / u32::try_from(TIME.as_secs())?)
    }

    fn send(&self, request: &str) -> Outcome<TcpStream> {
        let mut stream = TcpStream::connect(self.address)?;
        stream.write_all(request.as_bytes())?;
        Ok(stream)
    }

    fn get(&self, path: &str) -> Outcome<Answer> {
        let start = Instant::now();
        let mut stream =
            self.send(&format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"))?;
        let mut answer = vec![0];
        stream.read_exact(&mut answer)?;
        let first = start.elapsed();
        stream.read_to_end(&mut answer)?;
        if !answer.starts_with(b"HTTP/1.1 200") && !answer.starts_with(b"HTTP/1.0 200") {
            return Err(format!("{path} fails").into());
        }
        Ok(Answer { first, whole: start.elapsed(), size: answer.len() })
    }

    /// Opens a page like a browser, and keeps receiving its changes.
    fn stream(&self) -> Outcome<std::thread::JoinHandle<()>> {
        let mut stream =
            self.send("GET / HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n")?;
        let mut buffer = vec![0; 1 << 16];
        stream.read_exact(buffer.get_mut(..1).unwrap_or_default())?;
        Ok(std::thread::spawn(move || while stream.read(&mut buffer).is_ok_and(|read| read > 0) {}))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
