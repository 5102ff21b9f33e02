//! Services with NAT whose realservers are on the loopback interface.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::process::Command;
use std::time::Duration;

use ipvs::{Connection, Endpoint, Protocol, ServiceId};
use nix::sched::{CloneFlags, unshare};
use nix::sys::resource::{Resource, setrlimit};

use crate::{Outcome, failing_server};

/// The address of all services.
pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
/// The network of the realservers, with a prefix length of 10.
const NETWORK: Ipv4Addr = Ipv4Addr::new(10, 64, 0, 0);
/// The guest's default would limit the number of simultaneous checks.
const OPEN_FILES: u64 = 65_536;

/// A service and its realservers.
pub struct Pool {
    pub port: u16,
    pub realservers: Vec<SocketAddrV4>,
    /// The weight of the first realserver. The others have the weight 1.
    pub first_weight: u32,
    /// The interval between HTTP checks, if there are any. A single check changes a realserver's state.
    pub interval: Option<Duration>,
}

impl Pool {
    /// Pools with different ports have different realservers.
    pub fn new(port: u16, size: u8, interval: Option<Duration>) -> Self {
        let network = NETWORK.to_bits() + 256 * u32::from(port);
        let realservers = (1..=size).map(|host| SocketAddrV4::new((network + u32::from(host)).into(), 80));
        Self { port, realservers: realservers.collect(), first_weight: 1, interval }
    }

    /// Returns pools of 100 realservers each, with the ports from 1000 on.
    pub fn many(realservers: usize, interval: Option<Duration>) -> Vec<Self> {
        (1000..).take(realservers / 100).map(|port| Self::new(port, 100, interval)).collect()
    }

    /// Returns a pool of two frequently checked realservers, of which the first can fail.
    pub fn failing() -> Self {
        let mut pool = Self::new(80, 2, Some(Duration::from_millis(100)));
        pool.use_failing_server();
        pool
    }

    /// Lets the [`failing_server`] answer for the first realserver.
    pub fn use_failing_server(&mut self) {
        self.realservers[0].set_port(failing_server::PORT);
    }

    /// Returns the realservers with their weights.
    pub fn weights(&self) -> impl Iterator<Item = (&SocketAddrV4, u32)> {
        self.realservers.iter().zip([self.first_weight].into_iter().chain(std::iter::repeat(1)))
    }

    /// Whether the kernel has the service with the total weight of all its realservers.
    pub fn is_in(&self, kernel: &mut Connection) -> bool {
        let endpoint = Endpoint::new(ADDRESS.into(), self.port).expect("an IPv4 address");
        let service = kernel.list_service(ServiceId::Address { protocol: Protocol::Tcp, endpoint });
        service.expect("the kernel lists a service").is_some_and(|service| {
            let total: u32 = service.destinations.iter().map(|it| it.destination.weight.get()).sum();
            total == self.weights().map(|(_, weight)| weight).sum::<u32>()
        })
    }

    /// Returns the service in lvsd's file.
    pub fn toml(&self) -> String {
        let monitor = match self.interval.map(|interval| interval.as_millis()) {
            None => "'none'".to_owned(),
            Some(millis) => format!(
                "{{ type = 'http', path = '/', interval = '{millis}ms', fast_interval = '{millis}ms', rise = 1, fall = 1 }}"
            ),
        };
        let realservers = self.weights().map(|(realserver, weight)| match weight {
            1 => format!("'{realserver}'"),
            _ => format!(
                "{{ address = '{}', port = {}, weight = {weight} }}",
                realserver.ip(),
                realserver.port()
            ),
        });
        let (port, realservers) = (self.port, realservers.collect::<Vec<_>>().join(", "));
        format!(
            "[[service]]\nname = 's{port}'\naddress = '{ADDRESS}'\nport = {port}\nscheduler = 'rr'\nforward = 'nat'\n\
             monitor = {monitor}\nrealservers = [{realservers}]\n"
        )
    }
}

/// Enters a new network namespace in which all realservers are local, and returns a connection to its empty IPVS table.
pub fn enter_network() -> Outcome<Connection> {
    setrlimit(Resource::RLIMIT_NOFILE, OPEN_FILES, OPEN_FILES)?;
    // The former namespace can outlive its daemon, and the kernel would go on estimating the rates of its realservers.
    Connection::open()?.flush()?;
    unshare(CloneFlags::CLONE_NEWNET)?;
    for arguments in ["link set lo up", &format!("address add {NETWORK}/10 dev lo")] {
        if !Command::new("ip").args(arguments.split(' ')).status()?.success() {
            return Err(format!("ip {arguments} failed").into());
        }
    }
    Ok(Connection::open()?)
}
