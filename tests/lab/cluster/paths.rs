//! All directors take a realserver out of service that its clients do not reach.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use harness::director::LVSD;
use harness::realserver::{Forward, endpoint};
use harness::repetitions;
use harness::responder::Responder;
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIP, VIPS};
use harness::wait::{throughout, until};
use ipvs::ServiceId;
use lvsd::kernel::lease_filter::DROP_RESETS;
use lvsd::status::{Health, RealserverState};
use socket2::{Domain, Socket, Type};

use super::translations::has_forecast;

const VIP6: &str = "fd00:71::205";
const METHODS: [Forward; 6] =
    [Forward::Dr, Forward::Dr, Forward::Ipip, Forward::Gre, Forward::Gue, Forward::Nat];

#[test]
fn a_realserver_that_is_not_prepared_leaves_the_service_on_all_directors() {
    let mut cluster = ThreeDirectors::new();
    let families = [("four", VIP, "192.168.71."), ("six", VIP6, "fd00:71::")];
    let service = |(name, vip, network): (&str, &str, &str)| {
        let entry = |(number, forward): (u8, Forward)| {
            format!("{{ address = '{network}{number}', {} }}", forward.toml())
        };
        let realservers: Vec<_> = (220..).zip(METHODS).map(entry).collect();
        format!(
            "[[service]]\nname = '{name}'\naddress = '{vip}'\nport = 81\nscheduler = 'rr'\nrealservers = [{}]\n\
             monitor = {{ type = 'http', via = 'vip', interval = '2s', timeout = '1s', rise = 1, fall = 2 }}\n",
            realservers.join(", ")
        )
    };
    let vips = VIPS.replace("/24\"]", &format!("/24\", '{VIP6}/64']"));
    let file = format!("{CLUSTER}{vips}{}", families.map(service).concat());
    let mut responders = Vec::new();
    for (number, node) in (220..).zip(&cluster.realservers) {
        node.add_address("eth0", &format!("fd00:71::{number}/64"));
        node.run([
            "sh",
            "-c",
            "ip route replace default via 192.168.71.1; ip route add default via fd00:71::1",
        ]);
        responders.push(Responder::start(node, ["[::]:81"]));
        fs::write(node.directory().join("lvsd.toml"), &file).unwrap();
    }
    // Without the VIP, this one passes the checks of the other directors on to the owner.
    cluster.realservers[1].set_sysctl("ipv4/ip_forward", "1");
    let setup = |cluster: &ThreeDirectors, realservers: std::ops::Range<usize>, option: &str| {
        for node in &cluster.realservers[realservers] {
            let setup = format!("STATE_DIRECTORY=. {LVSD} realserver setup -c lvsd.toml {option}");
            node.run([
                "sh",
                "-c",
                &format!("cd {} && {setup} four && {setup} six", node.directory().display()),
            ]);
        }
    };
    let until_serving = |cluster: &ThreeDirectors, count: usize| {
        until(&format!("{count} realservers serve on all directors"), || {
            let services: Vec<_> = (0..3).flat_map(|index| cluster.status(index).services).collect();
            services.iter().flat_map(|service| service.realservers.iter().enumerate()).all(|(index, it)| {
                let expected = if index < count { RealserverState::Up } else { RealserverState::Down };
                (it.state, it.in_kernel) == (expected, index < count)
            })
        });
        for (_, vip, _) in families {
            let mut names = cluster.client.requests(&endpoint(vip, 81), count);
            names.sort();
            assert_eq!(names, ["rs1", "rs2", "rs3", "rs4", "rs5", "rs6"][..count]);
        }
    };
    setup(&cluster, 0..1, "--apply");
    cluster.start_with(&file);
    cluster.until_owner(0);
    until_serving(&cluster, 1);

    setup(&cluster, 1..6, "--apply");
    until_serving(&cluster, 6);
    until("there are no problems", || (0..3).all(|index| cluster.status(index).health == Health::Ok));

    cluster.run(0, ["vip", "move", "web", "litsha22"]);
    setup(&cluster, 1..6, "--undo");
    until_serving(&cluster, 1);
    assert_eq!(cluster.owners(), [1]);
}

#[test]
fn a_standby_learns_of_a_broken_path_although_nobody_looks_at_a_status() {
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&format!(
        "{CLUSTER}{VIPS}[[service]]\nname = 'http'\nvip = 'web'\nport = 80\nforward = 'nat'\n\
         realservers = ['192.168.71.220', '192.168.71.221']\n\
         monitor = {{ type = 'tcp', via = 'vip', interval = '300ms', timeout = '200ms', rise = 1, fall = 1 }}\n"
    ));
    cluster.until_settled();
    until("both paths work", || {
        cluster.status(0).services[0]
            .realservers
            .iter()
            .all(|it| it.path.as_ref().is_some_and(|path| path.works))
    });
    let serves = |index: usize| {
        let mut services = cluster.nodes[index].ipvs_services();
        // The services with firewall marks belong to the checks.
        services.retain(|service| matches!(service.id, ServiceId::Address { .. }));
        let mut destinations = services.iter().flat_map(|service| &service.destinations);
        destinations.any(|destination| destination.endpoint.address() == Ipv4Addr::new(192, 168, 71, 221))
    };
    // Only the owner of the VIP can test the gateway of a realserver by NAT.
    for (gateway, expected) in [("192.168.71.1", false), (VIP, true)] {
        cluster.realservers[1].run(["ip", "route", "replace", "default", "via", gateway]);
        until("the owner follows the gateway", || serves(0) == expected);
        let start = Instant::now();
        until("the standby follows the owner", || serves(1) == expected);
        assert!(start.elapsed() < Duration::from_secs(1), "{:?}", start.elapsed());
    }
}

#[test]
fn a_check_that_has_reached_the_owner_is_no_lost_connection() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    let service = endpoint(VIP, 81);
    Forward::Dr.prepare(&cluster.realservers[0], &[VIP]);
    let _server = Responder::start(&cluster.realservers[0], [service.as_str(), "192.168.71.220:81"]);
    cluster.start_with(&format!(
        "{CLUSTER}{VIPS}[[service]]\nname = 'dns'\nvip = 'web'\nport = 81\nprotocol = 'udp'\nforward = 'dr'\n\
         realservers = ['192.168.71.220']\n\
         monitor = {{ type = 'udp', send = '?', matches = '.', via = 'vip', interval = '1s', timeout = '1s' }}\n"
    ));
    cluster.until_settled();
    let source_of_check = || {
        let table = cluster.nodes[1].run(["ipvsadm", "-Lnc"]);
        table.split_whitespace().find(|word| word.starts_with("192.168.71.22:"))?.parse::<SocketAddr>().ok()
    };
    until("the standby has checked", || source_of_check().is_some());
    let socket = cluster.realservers[1].enter(|| Socket::new(Domain::IPV4, Type::DGRAM, None)).unwrap();
    socket.set_ip_transparent_v4(true).unwrap();
    socket.bind(&source_of_check().unwrap().into()).unwrap();
    UdpSocket::from(socket).send_to(b"?", &service).unwrap();

    until("the flow would survive", || has_forecast(&cluster, 1, 1));
    throughout(Duration::from_secs(3), "the flow would survive", || has_forecast(&cluster, 1, 1));
    let output = cluster.directors[0].lvsd(["vip", "move", "web", NAMES[1]]);
    assert!(String::from_utf8_lossy(&output.stdout).contains("; 1 of 1 connection"), "{output:?}");
}

/// The checks have the VIP as their source, and end with a reset. A new owner drops its other resets from the VIP.
#[test]
fn checks_through_a_vip_with_source_nat_pass_while_the_vip_moves() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    let service = "[[service]]\nname = 'http'\nvip = 'web'\nport = 80\nforward = 'nat'\nsource_nat = true\n\
         realservers = ['192.168.71.220', '192.168.71.221']\n\
         monitor = { type = 'tcp', via = 'vip', interval = '100ms', timeout = '900ms', fall = 1 }\n";
    cluster.start_with(&format!("{CLUSTER}{VIPS}{service}"));
    cluster.until_settled();
    for owner in [1, 0].into_iter().cycle().take(repetitions(2, 10)) {
        cluster.run(0, ["vip", "move", "web", NAMES[owner]]);
        cluster.until_owner(owner);
        throughout(DROP_RESETS, "no check fails", || {
            (0..2).all(|index| !cluster.has_event(index, "realserver_down", ""))
        });
    }
}
