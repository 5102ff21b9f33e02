//! The time to apply 100 services with 100 realservers each, and to change one weight: lvsd, ipvsadm, keepalived, and a
//! loop that sends prepared messages as the lower bound.
//!
//! `./scripts/bench apply` runs it in the guest. All figures of a run come from the same guest.

#![expect(
    clippy::cast_precision_loss,
    clippy::format_collect,
    clippy::format_push_string,
    clippy::indexing_slicing,
    reason = "rounded output, arrays of a known size"
)]

use std::fmt::Write as _;
use std::fs;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use common::Outcome;
use common::daemon::{Daemon, Running};
use common::process::{anonymous, resident, total_processor_time};
use ipvs::wire::{self, Content, Request};
use ipvs::{
    Connection, Destination, Endpoint, Forward, Op, Protocol, Scheduler, Service, ServiceEntry, ServiceId,
    Table, diff,
};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{Signal, kill};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};
use nix::unistd::Pid;

const SERVICES: u8 = 100;
const REALSERVERS: u8 = 100;
const ROUNDS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The period in which the processor time of an idle daemon is measured. lvsd saves its history and reads the whole table once in it.
const IDLE: Duration = Duration::from_secs(300);
/// After a reload, lvsd reads the counters and builds its status once more.
const SETTLING: Duration = Duration::from_secs(30);

fn main() -> Outcome<()> {
    if std::env::var_os("LVSD_LAB").is_none() {
        return Err("this benchmark needs the guest: ./scripts/bench apply".into());
    }
    let directory = std::env::temp_dir().join("lvsd-bench");
    fs::create_dir_all(&directory)?;
    let table = table();
    let ops = diff(&Table::new(), &table);
    println!(
        "{SERVICES} services of {REALSERVERS} realservers: {} objects, median of {ROUNDS} rounds\n",
        ops.len()
    );

    let floor = median(|| floor(&ops))?;
    let library = median(|| library(&ops))?;
    // One round is enough, since it takes much longer than it varies.
    let ipvsadm = ipvsadm(&directory, &table)?;
    // Both go on to run. keepalived is first, since lvsd reads its table again after changes in any namespace.
    let theirs = measure(&Daemon::keepalived(&directory), keepalived_file)?;
    let ours = measure(&Daemon::lvsd(&directory), lvsd_file)?;

    println!("into an empty kernel                     seconds");
    row("floor: messages encoded beforehand", floor, None);
    row("lvsd: plan applied", library, Some(("of the floor", library, floor)));
    row("lvsd: from start to complete", ours.start, None);
    row("ipvsadm -R", ipvsadm, Some(("of lvsd's application", ipvsadm, library)));
    row("keepalived: from start to complete", theirs.start, Some(("of lvsd's", theirs.start, ours.start)));
    println!("\none weight changed, from SIGHUP to the kernel");
    row("lvsd", ours.reload, None);
    row("keepalived", theirs.reload, Some(("of lvsd's", theirs.reload, ours.reload)));
    println!("\nafterwards");
    sleep(SETTLING);
    let before = [ours.work()?, theirs.work()?];
    sleep(IDLE);
    for ((name, daemon), before) in [("lvsd", &ours), ("keepalived", &theirs)].into_iter().zip(before) {
        let idle = daemon.work()?.saturating_sub(before).div_duration_f64(IDLE);
        let megabytes = |memory: fn(u32) -> Outcome<u64>| -> Outcome<f64> {
            Ok(daemon.running.processes().into_iter().map(memory).sum::<Outcome<u64>>()? as f64 / 1e6)
        };
        let (all, data, idle) = (megabytes(resident)?, megabytes(anonymous)?, idle * 100.0);
        println!(
            "  {name:<11} resident {all:>6.1} MB, without files {data:>6.1} MB, idle {idle:>5.2} % of a core"
        );
    }
    Ok(())
}

fn row(name: &str, time: Duration, ratio: Option<(&str, Duration, Duration)>) {
    print!("  {name:<38} {:>7.3}", time.as_secs_f64());
    match ratio {
        Some((of, time, other)) => println!("   {:.2} {of}", time.as_secs_f64() / other.as_secs_f64()),
        None => println!(),
    }
}

fn median(mut round: impl FnMut() -> Outcome<Duration>) -> Outcome<Duration> {
    let mut times = (0..ROUNDS).map(|_| round()).collect::<Outcome<Vec<_>>>()?;
    times.sort();
    Ok(times[ROUNDS / 2])
}

fn address(service: u8) -> String {
    format!("10.0.{service}.1")
}

fn realserver(service: u8, number: u8) -> String {
    format!("10.1.{service}.{number}")
}

/// Returns the last service, which is complete last, and its first realserver, whose weight changes.
fn last() -> Outcome<(ServiceId, Endpoint)> {
    let service = SERVICES - 1;
    let endpoint = Endpoint::new(address(service).parse()?, 80)?;
    let id = ServiceId::Address { protocol: Protocol::Tcp, endpoint };
    Ok((id, Endpoint::new(realserver(service, 1).parse()?, 80)?))
}

fn table() -> Table {
    let endpoint = |text: String| Endpoint::new(text.parse().expect("an address"), 80).expect("not mapped");
    let scheduler = Scheduler::new("rr").expect("a name");
    let service = |number| {
        let mut entry = ServiceEntry::new(Service::new(scheduler.clone()));
        for index in 1..=REALSERVERS {
            entry
                .destinations
                .insert(endpoint(realserver(number, index)), Destination::new(Forward::Masquerade));
        }
        (ServiceId::Address { protocol: Protocol::Tcp, endpoint: endpoint(address(number)) }, entry)
    };
    (0..SERVICES).map(service).collect()
}

/// Enters a new network namespace, which has an empty IPVS table.
fn empty_kernel() -> Outcome<()> {
    unshare(CloneFlags::CLONE_NEWNET)?;
    // Without a loopback interface, the kernel does not recognise unicast addresses.
    run(Command::new("ip").args(["link", "set", "lo", "up"]))
}

fn run(command: &mut Command) -> Outcome<()> {
    let status = command.status()?;
    if status.success() { Ok(()) } else { Err(format!("{command:?} failed: {status}").into()) }
}

fn floor(ops: &[Op]) -> Outcome<Duration> {
    empty_kernel()?;
    let protocol = SockProtocol::NetlinkGeneric;
    let socket = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::empty(), protocol)?;
    let mut answer = vec![0; 1 << 16];
    let mut question = Vec::new();
    Request::Family.encode(&mut question, wire::CONTROLLER, 0);
    send(socket.as_raw_fd(), &question, MsgFlags::empty())?;
    let length = recv(socket.as_raw_fd(), &mut answer, MsgFlags::empty())?;
    let reply = wire::messages(&answer[..length]).next().ok_or("an empty answer")?;
    let Ok(wire::Message { content: Content::Answer { attributes, .. }, .. }) = reply else {
        return Err("the kernel has no IPVS".into());
    };
    let family = wire::read_family(attributes).map_err(|unknown| unknown.to_string())?;
    let mut batches = Vec::new();
    for (number, batch) in (1..).zip(ops.chunks(200)) {
        let mut bytes = Vec::new();
        let mut begin = 0;
        for op in batch {
            begin = bytes.len();
            Request::Change(op).encode(&mut bytes, family, number);
        }
        wire::request_ack(&mut bytes, begin);
        batches.push(bytes);
    }
    let begin = Instant::now();
    for batch in &batches {
        send(socket.as_raw_fd(), batch, MsgFlags::empty())?;
        let length = recv(socket.as_raw_fd(), &mut answer, MsgFlags::empty())?;
        let verdict = answer.get(16..20).filter(|_| length >= 20).ok_or("a short answer")?;
        if verdict != [0; 4] {
            return Err("the kernel refuses a message of the floor".into());
        }
    }
    let elapsed = begin.elapsed();
    assert_complete()?;
    Ok(elapsed)
}

fn library(ops: &[Op]) -> Outcome<Duration> {
    empty_kernel()?;
    let mut connection = Connection::open()?;
    let begin = Instant::now();
    let failures = connection.apply(ops)?;
    let elapsed = begin.elapsed();
    assert!(failures.is_empty(), "{failures:?}");
    assert_complete()?;
    Ok(elapsed)
}

fn assert_complete() -> Outcome<()> {
    let listing = Connection::open()?.list()?;
    let count: usize = listing.services.iter().map(|service| 1 + service.destinations.len()).sum();
    let expected = usize::from(SERVICES) * (1 + usize::from(REALSERVERS));
    if count == expected {
        Ok(())
    } else {
        Err(format!("{count} objects in the kernel, not {expected}").into())
    }
}

fn ipvsadm(directory: &Path, table: &Table) -> Outcome<Duration> {
    empty_kernel()?;
    let mut rules = String::new();
    for (id, entry) in table {
        let ServiceId::Address { endpoint, .. } = id else { unreachable!("the table has no marks") };
        writeln!(rules, "-A -t {endpoint} -s rr")?;
        for realserver in entry.destinations.keys() {
            writeln!(rules, "-a -t {endpoint} -r {realserver} -m -w 1")?;
        }
    }
    let path = directory.join("rules");
    fs::write(&path, rules)?;
    let begin = Instant::now();
    run(Command::new("ipvsadm").arg("-R").stdin(fs::File::open(&path)?))?;
    let elapsed = begin.elapsed();
    assert_complete()?;
    Ok(elapsed)
}

/// The times of a daemon, and its processes of the last round.
struct Measured {
    start: Duration,
    reload: Duration,
    running: Running,
}

impl Measured {
    fn work(&self) -> Outcome<Duration> {
        total_processor_time(&self.running.processes())
    }
}

fn lvsd_file(weight: u32) -> String {
    let mut file = String::new();
    for service in 0..SERVICES {
        let changed = if service == SERVICES - 1 { weight } else { 1 };
        let first = format!("{{ address = \"{}\", weight = {changed} }}", realserver(service, 1));
        let rest: String =
            (2..=REALSERVERS).map(|number| format!(", \"{}\"", realserver(service, number))).collect();
        file += &format!(
            "[[service]]\nname = \"s{service}\"\naddress = \"{}\"\nport = 80\nscheduler = \"rr\"\nforward = \"nat\"\n\
             monitor = \"none\"\nrealservers = [{first}{rest}]\n",
            address(service)
        );
    }
    file
}

fn keepalived_file(weight: u32) -> String {
    let mut file = String::from("global_defs {\n}\n");
    for service in 0..SERVICES {
        file += &format!(
            "virtual_server {} 80 {{\nlvs_sched rr\nlvs_method NAT\nprotocol TCP\n",
            address(service)
        );
        for number in 1..=REALSERVERS {
            let changed = if (service, number) == (SERVICES - 1, 1) { weight } else { 1 };
            file += &format!("real_server {} 80 {{\nweight {changed}\n}}\n", realserver(service, number));
        }
        file += "}\n";
    }
    file
}

fn measure(daemon: &Daemon, config: fn(u32) -> String) -> Outcome<Measured> {
    let (mut starts, mut reloads, mut latest) = (Vec::new(), Vec::new(), None);
    let (id, first) = last()?;
    for _ in 0..ROUNDS {
        drop(latest.take());
        empty_kernel()?;
        let mut connection = Connection::open()?;
        let begin = Instant::now();
        daemon.write_config(&config(1))?;
        let running = daemon.start()?;
        wait(|| {
            Ok(connection
                .list_service(id)?
                .is_some_and(|service| service.destinations.len() == usize::from(REALSERVERS)))
        })?;
        starts.push(begin.elapsed());
        sleep(Duration::from_secs(5));
        assert_complete()?;

        daemon.write_config(&config(2))?;
        let begin = Instant::now();
        kill(Pid::from_raw(running.id().cast_signed()), Signal::SIGHUP)?;
        wait(|| {
            let entry = connection.list_service(id)?.map(|service| service.entry());
            Ok(entry.is_some_and(|entry| {
                entry.destinations.get(&first).is_some_and(|destination| destination.weight.get() == 2)
            }))
        })?;
        reloads.push(begin.elapsed());
        latest = Some(running);
    }
    starts.sort();
    reloads.sort();
    Ok(Measured {
        start: starts[ROUNDS / 2],
        reload: reloads[ROUNDS / 2],
        running: latest.ok_or("no round")?,
    })
}

fn wait(mut reached: impl FnMut() -> Outcome<bool>) -> Outcome<()> {
    let begin = Instant::now();
    while !reached()? {
        if begin.elapsed() > TIMEOUT {
            return Err("the table never had the expected contents".into());
        }
        sleep(Duration::from_millis(5));
    }
    Ok(())
}
