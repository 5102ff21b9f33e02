//! Tests with a real kernel; see `Cargo.toml`.
//!
//! Every test has its own network namespace, and so its own IPVS table.

#![expect(clippy::unwrap_used, reason = "a test")]

mod control;
mod objects;
mod refusals;
mod scale;

use std::net::Ipv4Addr;
use std::num::{NonZeroU16, NonZeroU32};
use std::process::Command;

use ipvs::{
    Connection, Destination, Encapsulation, Endpoint, EngineName, Error, Family, Forward, GueChecksum, Op,
    Persistence, PersistenceTimeout, Protocol, Role, Scheduler, Service, ServiceId, Table, diff,
};
use nix::sched::{CloneFlags, unshare};

/// Moves this thread to a new network namespace.
///
/// Sets loopback up, because before that the kernel takes every address for a broadcast address and refuses
/// destinations.
fn connect() -> Connection {
    unshare(CloneFlags::CLONE_NEWNET).expect("this needs root");
    run("ip", &["link", "set", "lo", "up"]);
    Connection::open().expect("this needs a kernel with IPVS")
}

/// The output of a program in this thread's network namespace.
fn run(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap();
    assert!(output.status.success(), "{program} {arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn endpoint(address: &str, port: u16) -> Endpoint {
    Endpoint::new(address.parse().unwrap(), port).unwrap()
}

fn numbered(number: u32) -> Endpoint {
    Endpoint::new(Ipv4Addr::from(0x0a00_0000 + number).into(), 80).unwrap()
}

fn service_at(protocol: Protocol, endpoint: Endpoint) -> ServiceId {
    ServiceId::Address { protocol, endpoint }
}

fn tcp(address: &str, port: u16) -> ServiceId {
    service_at(Protocol::Tcp, endpoint(address, port))
}

fn mark(number: u32, family: Family) -> ServiceId {
    let mark = NonZeroU32::new(number).unwrap();
    ServiceId::Mark { mark, family }
}

fn scheduled(name: &str) -> Service {
    Service::new(Scheduler::new(name).unwrap())
}

fn persistent(seconds: u32, engine: Option<&str>) -> Persistence {
    Persistence {
        timeout: PersistenceTimeout::from_seconds(seconds).unwrap(),
        engine: engine.map(|name| EngineName::new(name).unwrap()),
    }
}

fn gue(port: u16, checksum: GueChecksum) -> Forward {
    let port = NonZeroU16::new(port).unwrap();
    Forward::Tunnel(Encapsulation::Gue { port, checksum })
}

const IPIP: Forward = Forward::Tunnel(Encapsulation::Ipip);

fn add(service: ServiceId, endpoint: Endpoint, forward: Forward) -> Op {
    Op::AddDestination { service, endpoint, destination: Destination::new(forward) }
}

/// Changes the kernel's table to `wanted` and checks the result.
fn converge(connection: &mut Connection, wanted: &Table) {
    let actual = connection.list().unwrap().table();
    assert_eq!(connection.apply(&diff(&actual, wanted)).unwrap(), []);
    let listing = connection.list().unwrap();
    assert_eq!(listing.unknown, []);
    assert_eq!(&listing.table(), wanted);
}

/// Stops a synchronisation daemon and checks the result.
fn stop_daemon(connection: &mut Connection, role: Role) {
    match connection.stop_daemon(role) {
        // For a thread that has not run yet the result is EINTR, which netlink does not report.
        Ok(()) | Err(Error::Overrun) => {}
        Err(error) => panic!("{error:?}"),
    }
    assert!(connection.daemons().unwrap().iter().all(|daemon| daemon.role != role));
}
