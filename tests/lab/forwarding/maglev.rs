//! The scheduler `mh`: every director selects the realserver that lvsd computes, whatever changes it has seen.

use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use harness::director::Director;
use harness::realserver::{Forward, Realserver, endpoint};
use harness::responder::Responder;
use harness::standalone_director::StandaloneDirector;
use harness::topology::{Topology, VIP, VIP6, config, service};
use harness::wait::until;
use ipvs::{
    Connection, Destination, Endpoint, Flags, Maglev, Scheduler, Service, ServiceEntry, ServiceId, Weight,
};
use socket2::{Domain, Protocol, Socket, Type};

/// The number of clients of each address family that each step assigns to realservers. Another order of the realservers
/// changes the assignment of 1 in 300.
const CLIENTS: u16 = 1500;

/// A realserver with addresses of both families. Its number is the end of its addresses.
#[derive(Clone, Copy)]
struct Member {
    number: u8,
    weight: u32,
    quiesced: bool,
}

fn member(number: u8, weight: u32) -> Member {
    Member { number, weight, quiesced: false }
}

fn quiesced(number: u8, weight: u32) -> Member {
    Member { number, weight, quiesced: true }
}

fn address(number: u8, vip: &str) -> String {
    let network = vip.strip_suffix("205").expect("a VIP");
    format!("{network}{number}")
}

fn file(members: &[Member]) -> String {
    let realserver = |vip: &'static str, family: &'static str| {
        members.iter().map(move |Member { number, weight, .. }| {
            format!(
                "{{ name = 'rs{number}{family}', address = '{}', weight = {weight} }}",
                address(*number, vip)
            )
        })
    };
    let realservers: Vec<_> = realserver(VIP, "").chain(realserver(VIP6, "v6")).collect();
    format!(
        "[[vip]]\nname = 'web'\ninterface = 'eth0'\naddresses = ['{VIP}/24', '{VIP6}/64']\n\
         [[service]]\nname = 'web'\nvip = 'web'\nport = 80\nforward = 'dr'\non_failure = 'quiesce'\n\
         scheduler = 'mh'\nflags = ['mh-port', 'mh-fallback']\n\
         monitor = {{ type = 'tcp', interval = '500ms', timeout = '2s', rise = 1, fall = 2 }}\n\
         realservers = [{}]\n",
        realservers.join(", ")
    )
}

/// A director whose neighbour has the addresses of all realservers.
struct Site {
    director: Director,
    host: StandaloneDirector,
    servers: BTreeMap<u8, Responder>,
}

impl Site {
    fn start(members: &[Member]) -> Self {
        let host = StandaloneDirector::new();
        // The kernel also schedules segments in the middle of a connection. These connections end after 4 s, so that the list of
        // connections stays short.
        host.node.set_sysctl("ipv4/vs/sloppy_tcp", "1");
        host.node.run(["ipvsadm", "--set", "4", "4", "4"]);
        for number in 101..=104 {
            host.neighbour.add_address("eth0", &format!("{}/24", address(number, VIP)));
            host.neighbour.add_address("eth0", &format!("{}/64", address(number, VIP6)));
        }
        let mut site =
            Self { director: Director::new(&host.node, &file(members)), host, servers: BTreeMap::new() };
        (101..=104).for_each(|number| site.serve(number));
        site.director.start_again();
        site
    }

    fn serve(&mut self, number: u8) {
        let endpoints = [VIP, VIP6].map(|vip| endpoint(&address(number, vip), 80));
        until("the neighbour can use its addresses", || {
            let bind = |endpoint: &String| std::net::TcpListener::bind(endpoint).is_ok();
            self.host.neighbour.enter(|| endpoints.iter().all(bind))
        });
        self.servers.insert(number, Responder::start(&self.host.neighbour, endpoints));
    }

    fn set_override(&self, command: &str, number: u8) {
        for name in [format!("rs{number}"), format!("rs{number}v6")] {
            let output = self.director.lvsd(["realserver", command, "web", &name]);
            assert!(output.status.success(), "{output:?}");
        }
    }

    fn reload(&mut self, members: &[Member]) {
        let output = self.director.reload(&file(members));
        assert!(output.status.success(), "{output:?}");
    }

    /// Asserts that the kernel selects the computed realserver for each client.
    #[track_caller]
    fn assert_selects(&self, step: u8, name: &str, members: &[Member]) {
        for vip in [VIP, VIP6] {
            let id: ServiceId = format!("tcp {}", endpoint(vip, 80)).parse().unwrap();
            let (entry, last_weights) = expected(vip, members);
            until("the kernel has these weights", || {
                let service = self.host.node.enter(|| Connection::open().unwrap().list_service(id).unwrap());
                let mut present = service.unwrap().entry();
                // Removed realservers may still have connections.
                present.destinations.retain(|endpoint, destination| {
                    destination.weight != Weight::QUIESCED || entry.destinations.contains_key(endpoint)
                });
                present == entry
            });
            let table = Maglev::new(id, &entry, &last_weights);
            let selected = self.selections(step, vip.parse().unwrap());
            let wrong: Vec<_> = selected
                .iter()
                .filter(|(client, realserver)| table.select(client.ip(), client.port()) != Some(**realserver))
                .collect();
            let count = wrong.len();
            assert_eq!(
                count,
                0,
                "{name}, {id}: so many of {CLIENTS} clients, for example {:?}",
                wrong.first()
            );
        }
    }

    /// Sends a packet of each client, and returns the realservers that the kernel has selected.
    fn selections(&self, step: u8, vip: IpAddr) -> BTreeMap<SocketAddr, Endpoint> {
        let clients = (0..CLIENTS).map(|number| client(step, number, vip));
        let mut missing: Vec<SocketAddr> = clients.collect();
        let mut selections = BTreeMap::new();
        until("every client has a realserver", || {
            self.host.neighbour.enter(|| send(&missing, vip));
            let connections = self.host.node.enter(|| fs::read_to_string("/proc/thread-self/net/ip_vs_conn"));
            let connections: BTreeMap<_, _> = connections.unwrap().lines().filter_map(connection).collect();
            missing.retain(|client| match connections.get(client) {
                Some(realserver) => selections.insert(*client, *realserver).is_some(),
                None => true,
            });
            missing.is_empty()
        });
        selections
    }
}

fn expected(vip: &str, members: &[Member]) -> (ServiceEntry, BTreeMap<Endpoint, u32>) {
    let flags = Flags::PORT | Flags::FALLBACK;
    let mut entry = ServiceEntry::new(Service { flags, ..Service::new(Scheduler::new("mh").unwrap()) });
    let mut last_weights = BTreeMap::new();
    for &Member { number, weight, quiesced } in members {
        let realserver: Endpoint = endpoint(&address(number, vip), 80).parse().unwrap();
        last_weights.insert(realserver, weight);
        let weight = if quiesced { Weight::QUIESCED } else { Weight::new(weight).unwrap() };
        entry
            .destinations
            .insert(realserver, Destination { weight, ..Destination::new(ipvs::Forward::Route) });
    }
    (entry, last_weights)
}

/// Returns a client that no other step uses.
fn client(step: u8, number: u16, vip: IpAddr) -> SocketAddr {
    let [high, low] = number.to_be_bytes();
    let address = match vip {
        IpAddr::V4(_) => Ipv4Addr::new(10, step, high, low).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0x2001, 0xdb8, step.into(), 0, 0, 0, 0, number).into(),
    };
    SocketAddr::new(address, 1024 + number * 7)
}

/// Sends a TCP segment from each client. Its checksum is wrong, so that realservers ignore it.
fn send(clients: &[SocketAddr], vip: IpAddr) {
    // The packets include their IP header.
    let raw = Some(Protocol::from(nix::libc::IPPROTO_RAW));
    let socket = Socket::new(Domain::for_address(SocketAddr::new(vip, 0)), Type::RAW, raw).unwrap();
    for client in clients {
        let mut packet = match (client.ip(), vip) {
            (IpAddr::V4(client), IpAddr::V4(vip)) => {
                let header = [0x45, 0, 0, 40, 0, 0, 0, 0, 64, 6, 0, 0];
                [&header[..], &client.octets(), &vip.octets()].concat()
            }
            (IpAddr::V6(client), IpAddr::V6(vip)) => {
                let header = [0x60, 0, 0, 0, 0, 20, 6, 64];
                [&header[..], &client.octets(), &vip.octets()].concat()
            }
            _ => unreachable!("a client has the family of the VIP"),
        };
        packet.extend(client.port().to_be_bytes());
        packet.extend(80_u16.to_be_bytes());
        // An acknowledgement, 20 bytes long.
        packet.extend([0, 0, 0, 1, 0, 0, 0, 1, 0x50, 0x10, 1, 0, 0, 0, 0, 0]);
        socket.send_to(&packet, &SocketAddr::new(vip, 0).into()).unwrap();
    }
}

/// Parses a line of `/proc/net/ip_vs_conn`: `TCP 0A010001 0400 C0A847CD 0050 C0A84765 0050 ESTABLISHED 10`.
fn connection(line: &str) -> Option<(SocketAddr, Endpoint)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let address = |field: &str| match u32::from_str_radix(field, 16) {
        Ok(bits) => Some(IpAddr::from(Ipv4Addr::from_bits(bits))),
        Err(_) => field.parse().ok(),
    };
    let port = |field: &str| u16::from_str_radix(field, 16).ok();
    let client = SocketAddr::new(address(fields.get(1)?)?, port(fields.get(2)?)?);
    Some((client, Endpoint::new(address(fields.get(5)?)?, port(fields.get(6)?)?).ok()?))
}

/// Changes a site until it has these realservers.
type Change = fn(&mut Site, &[Member]);

#[test]
fn all_directors_select_the_computed_realserver() {
    let start = vec![member(102, 1), member(103, 2), member(104, 3)];
    let last = vec![member(101, 2), member(102, 4), member(104, 5)];
    let steps: [(&str, Change, Vec<Member>); 8] = [
        ("start", |_, _| {}, start.clone()),
        (
            "a realserver fails",
            |site, _| drop(site.servers.remove(&103)),
            vec![member(102, 1), quiesced(103, 2), member(104, 3)],
        ),
        ("it returns", |site, _| site.serve(103), start.clone()),
        (
            "a realserver is drained",
            |site, _| site.set_override("drain", 104),
            vec![member(102, 1), member(103, 2), quiesced(104, 3)],
        ),
        ("the weights change", Site::reload, vec![member(102, 4), member(103, 2), quiesced(104, 5)]),
        (
            "a realserver is added before the others",
            Site::reload,
            vec![member(101, 2), member(102, 4), member(103, 2), quiesced(104, 5)],
        ),
        (
            "the drained one returns",
            |site, _| site.set_override("enable", 104),
            vec![member(101, 2), member(102, 4), member(103, 2), member(104, 5)],
        ),
        ("a realserver with connections is removed", Site::reload, last.clone()),
    ];
    let mut sites = [(); 2].map(|()| Site::start(&start));
    let numbers = 1..;
    for (number, (name, change, members)) in numbers.zip(steps) {
        for site in &mut sites {
            change(site, &members);
        }
        for site in &sites {
            site.assert_selects(number, name, &members);
        }
    }
    Site::start(&last).assert_selects(0, "another director starts", &last);
}

/// To keep the order, lvsd deletes the others and adds them again.
#[test]
fn connections_survive_when_a_realserver_is_added_before_others() {
    let topology = Topology::new();
    let realservers: [Realserver; 3] = topology.realservers(Forward::Dr);
    let file = |realservers: &[Realserver]| {
        let keys = "vip = 'web'\nport = 80\nscheduler = 'mh'\nflags = ['mh-port']";
        config(&service(keys, realservers.iter().map(Realserver::toml)))
    };
    let director = Director::start(&topology.director, &file(&realservers[1..]));
    let connect = |_| topology.client.connect("192.168.71.205:80").unwrap();
    let mut connections: Vec<_> = (0..20).map(connect).collect();

    director.write(&file(&realservers));
    let moved =
        "service web: 33.2 % of clients get another realserver\n1 realserver added, 2 realservers changed\n";
    let plan = director.plan();
    assert!(String::from_utf8_lossy(&plan.stdout).ends_with(moved), "{plan:?}");
    let reload = director.lvsd(["reload"]);
    assert!(String::from_utf8_lossy(&reload.stdout).ends_with(moved), "{reload:?}");
    assert_eq!(String::from_utf8_lossy(&director.plan().stdout), "nothing to change\n");
    for connection in &mut connections {
        let realserver = connection.realserver.clone();
        assert_eq!(connection.request().unwrap(), realserver);
    }
}
