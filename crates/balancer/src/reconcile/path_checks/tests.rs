use std::fmt::Write as _;

use kernel::InterfaceAddress;

use super::*;

fn config(services: &[(&str, &str)]) -> Config {
    let mut text = "[[vip]]\nname = 'web'\naddresses = ['192.0.2.10/24']\ninterface = 'eth0'\n".to_owned();
    for (index, (keys, realservers)) in services.iter().enumerate() {
        let _ = writeln!(
            text,
            "[[service]]\nname = 's{index}'\n{}\nrealservers = [{realservers}]",
            keys.replace("; ", "\n")
        );
    }
    Config::parse("lvsd.toml".as_ref(), text.as_bytes()).unwrap_or_else(|report| panic!("{report}"))
}

/// The checks of a director with these addresses, of which the kernel selects the first one.
fn checks(config: &Config, addresses: &[&str]) -> Vec<String> {
    let addresses: Vec<InterfaceAddress> =
        addresses.iter().map(|it| format!("{it} on eth0").parse().unwrap()).collect();
    let hop = (addresses[0].interface.clone(), Some(addresses[0].net.addr()));
    let hops = [("192.0.2.101".parse().unwrap(), hop)].into();
    let kernel = KernelState { addresses: addresses.into_iter().collect(), ..KernelState::default() };
    let slots = assign_slots(config, &BTreeSet::new(), &PathSlots::new(), BootTime::now());
    let describe = |monitor: Arc<Monitor>| match (monitor.origin.address, monitor.origin.through()) {
        (Some(source), Some((vip, _))) => format!("{} {source} {vip}", monitor.check.name()),
        _ => format!("{} direct", monitor.check.name()),
    };
    path_monitors(config, &BTreeSet::new(), &slots, &hops, &kernel, &BTreeSet::new())
        .into_values()
        .flatten()
        .map(describe)
        .collect()
}

#[test]
fn checks_depend_on_the_service_and_on_the_addresses_of_the_director() {
    let standby = &["192.0.2.1/24"][..];
    let owner = &["192.0.2.10/24", "192.0.2.1/24"][..];
    let dual = &["192.0.2.1/24", "fe80::1/64", "fd00::1/64"][..];
    let web = |keys: &str| format!("vip = 'web'; port = 80; {keys}");
    let via = "monitor = { type = 'http', via = 'vip' }";
    let table = [
        (web("forward = 'dr'; monitor = 'ping'"), owner, &["tcp 192.0.2.1 192.0.2.10:80"][..]),
        (web("forward = 'dr'; monitor = 'none'"), owner, &[]),
        (web("forward = 'dr'; monitor = { type = 'ping', via = 'realserver' }"), owner, &[]),
        (web("forward = 'dr'; monitor = 'ping'"), &["192.0.2.10/24"], &[]),
        (web("forward = 'nat'; monitor = 'http'"), owner, &[]),
        (web("forward = 'tun'; protocol = 'udp'; monitor = 'ping'"), owner, &[]),
        (
            web("forward = 'tun'; protocol = 'udp'; monitor = { type = 'dns', name = 'example.com' }"),
            standby,
            &["dns 192.0.2.1 192.0.2.10:80"],
        ),
        (web(&format!("forward = 'dr'; {via}")), standby, &["http 192.0.2.1 192.0.2.10:80"]),
        (web(&format!("forward = 'dr'; {via}")), &["192.0.2.10/24"], &["http direct"]),
        (web(&format!("forward = 'nat'; {via}")), owner, &["http 198.18.0.1 192.0.2.10:80"]),
        (web(&format!("forward = 'nat'; source_nat = true; {via}")), owner, &["http 192.0.2.1 192.0.2.10:80"]),
        (web(&format!("forward = 'nat'; {via}")), standby, &["http direct"]),
        (format!("address = 'fd00::10'; port = 80; forward = 'tun'; {via}"), dual, &["http fd00::1 [fd00::10]:80"]),
        (
            "fwmark = 1; forward = 'dr'; monitor = { type = 'tcp', via = 'vip', address = '192.0.2.10', port = 25 }".into(),
            owner,
            &["tcp 192.0.2.1 192.0.2.10:25"],
        ),
    ];
    for (keys, addresses, expected) in table {
        assert_eq!(
            checks(&config(&[(&keys, "'192.0.2.101'")]), addresses),
            expected,
            "{keys}, {addresses:?}"
        );
    }
}

#[test]
fn nat_translates_only_the_port_of_the_service() {
    let table =
        [("vip = 'web'; port = 80", 80, 8080), ("vip = 'web'; port = 80", 81, 0), ("fwmark = 1", 80, 8080)];
    for (keys, port, expected) in table {
        let address = if keys.contains("fwmark") { "address = '192.0.2.10', " } else { "" };
        let keys = format!(
            "{keys}; forward = 'nat'; monitor = {{ type = 'tcp', via = 'vip', {address}port = {port} }}"
        );
        let config = config(&[(&keys, "'192.0.2.101:8080'")]);
        assert_eq!(
            wanted(&config, &BTreeSet::new()).next().unwrap().destination().port(),
            expected,
            "{keys}"
        );
        let direct = path_monitors(
            &config,
            &BTreeSet::new(),
            &PathSlots::new(),
            &Hops::new(),
            &KernelState::default(),
            &BTreeSet::new(),
        );
        assert_eq!(direct.values().flatten().next().unwrap().port, (expected == 0).then_some(port), "{keys}");
    }
}

#[test]
fn an_examination_leaves_the_first_slots_to_regular_checks() {
    let config = config(&[("vip = 'web'; port = 80; forward = 'nat'; monitor = 'none'", "'192.0.2.101'")]);
    assert_eq!(assign_slots(&config, &BTreeSet::new(), &PathSlots::new(), BootTime::now()), PathSlots::new());
    let examined = [config.services[0].name.clone()].into();
    let slots = assign_slots(&config, &examined, &PathSlots::new(), BootTime::now());
    assert!(slots.values().map(|slot| slot.number).eq([ProbeMark::COUNT - 1]));
}

#[test]
fn services_share_a_slot_only_if_their_connections_stay_apart() {
    let table = [("dr", "tcp", 1), ("nat", "tcp", 2), ("dr", "udp", 2)];
    for (forward, kind, expected) in table {
        let keys = |octet| {
            format!(
                "address = '192.0.2.{octet}'; port = 80; forward = '{forward}'; monitor = {{ type = '{kind}', via = 'vip', \
                 send = 'a', contains = 'b' }}"
            )
        };
        let config = config(&[(&keys(10), "'192.0.2.101'"), (&keys(11), "'192.0.2.101'")]);
        let (services, sources) = requirements(
            &config,
            &BTreeSet::new(),
            &assign_slots(&config, &BTreeSet::new(), &PathSlots::new(), BootTime::now()),
        );
        assert_eq!(
            (services.len(), sources.len()),
            (expected, usize::from(forward == "nat")),
            "{forward} {kind}"
        );
    }
}

#[test]
fn another_realserver_gets_a_slot_only_when_the_kernel_has_forgotten_its_connections() {
    let start = BootTime::now();
    let mut slots = PathSlots::new();
    // (minutes, realservers, their slots)
    let steps = [
        (0, [1, 2], [0, 1]),
        (1, [2, 3], [1, 2]),
        (2, [1, 4], [0, 3]),
        (16, [4, 5], [3, 4]),
        (18, [5, 6], [4, 1]),
    ];
    for (minutes, realservers, expected) in steps {
        let realservers = realservers.map(|it| format!("'192.0.2.10{it}'")).join(", ");
        let config = config(&[("vip = 'web'; port = 80; forward = 'dr'; monitor = 'tcp'", &realservers)]);
        slots = assign_slots(&config, &BTreeSet::new(), &slots, start + Duration::from_secs(60 * minutes));
        let found: Vec<_> = wanted(&config, &BTreeSet::new()).map(|check| check.slot(&slots)).collect();
        assert_eq!(found, expected.map(ProbeMark::new), "after {minutes} minutes");
    }
}
