//! Parses whole files.

mod cluster;
mod mistakes;
mod monitor;
mod status_page;
mod vip;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use healthcheck::{Check, Expected};
use ipvs::{
    Encapsulation, Family, Flags, Forward, GreChecksum, GueChecksum, Netmask, Protocol, ServiceId,
    Thresholds, Weight,
};

use crate::files::program::default_user;
use crate::tables::alert::event_kind::Kind;
use crate::tables::service::discovered::Source;
use crate::{
    Action, After, Alert, Compare, Config, Interface, Name, Occasion, Preference, Program, Realserver,
    Server, VirtualService,
};

const VIP: &str = "[[vip]]
name = \"web\"
addresses = [\"192.0.2.205/24\", \"2001:db8::205/64\"]
interface = \"eth0\"
";

fn parse(text: &str) -> Result<Config, String> {
    Config::parse(Path::new("f"), text.as_bytes()).map_err(|report| report.with_excerpts(false).to_string())
}

/// Parses a service with these keys besides its name and `monitor`.
fn service(keys: &str) -> VirtualService {
    let text = format!("[[service]]\nname = \"s\"\nmonitor = \"none\"\n{keys}\n");
    parse(&text).unwrap_or_else(|report| panic!("{report}")).services.remove(0)
}

pub(crate) fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().join(path)
}

fn example(name: &str) -> Config {
    Config::load(&repository("configs").join(name)).unwrap_or_else(|report| panic!("{report}"))
}

#[test]
fn a_minimal_file_has_the_defaults() {
    let config = example("minimal.toml");
    let [vip] = config.vips.as_slice() else { panic!("{config:?}") };
    assert_eq!((vip.name.as_str(), vip.interface.as_str()), ("web", "eth0"));
    assert_eq!(vip.addresses, ["192.0.2.205/24".parse().unwrap()]);
    assert_eq!((config.host.ip_forward, config.host.send_redirects), (None, None));
    let [service] = config.services.as_slice() else { panic!("{config:?}") };
    assert_eq!(service.ids.len(), 1);
    assert_eq!(service.ids[0].to_string(), "tcp 192.0.2.205:80");
    assert_eq!(service.definition, ipvs::Service::new(ipvs::Scheduler::new("wlc").unwrap()));
    assert_eq!(service.drain_timeout, Duration::from_secs(300));
    assert!(service.source_nat && service.monitors.len() == 1, "{service:?}");
    let names: Vec<&str> = service.realservers.iter().map(|realserver| realserver.name.as_str()).collect();
    assert_eq!(names, ["192.0.2.220", "192.0.2.221"]);
    let first = &service.realservers[0];
    assert_eq!(first.endpoint.to_string(), "192.0.2.220:80");
    assert_eq!(first.destination, ipvs::Destination::new(Forward::Masquerade));
}

#[test]
fn the_readme_has_the_minimal_file() {
    let readme = fs::read_to_string(repository("README.md")).unwrap();
    let file = fs::read_to_string(repository("configs/minimal.toml")).unwrap();
    let (_, tables) = file.split_once("\n\n").unwrap();
    assert!(readme.contains(tables), "{tables}");
}

#[test]
fn the_group_of_a_service_is_its_pool_or_its_own_name() {
    let alone =
        service("address = \"192.0.2.205\"\nport = 80\nforward = \"nat\"\nrealservers = [\"192.0.2.1\"]");
    assert_eq!(alone.group.as_str(), "s");
    let text = "[[pool]]\nname = \"apache\"\nrealservers = [\"192.0.2.1\"]\n[[service]]\nname = \"http\"\n\
         address = \"192.0.2.205\"\nport = 80\nforward = \"nat\"\nmonitor = \"none\"\npool = \"apache\"\n";
    assert_eq!(parse(text).unwrap().services[0].group.as_str(), "apache");
}

#[test]
fn the_digest_covers_all_bytes_of_the_file() {
    let text = format!("{VIP}# a comment counts\n");
    let digest = |text: &str| parse(text).unwrap().digest();
    assert_eq!(digest(&text), digest(&text));
    assert_ne!(digest(&text), digest(VIP));
    // The output of sha256sum(1).
    assert_eq!(digest(VIP)[..4], [0xb5, 0x29, 0xf7, 0x9d]);
}

#[test]
fn a_service_of_a_vip_has_an_id_for_each_address() {
    let config = example("ipv6.toml");
    let [http, smtp] = config.services.as_slice() else { panic!("{config:?}") };
    let ids: Vec<String> = http.ids.iter().map(ServiceId::to_string).collect();
    assert_eq!(ids, ["tcp 192.0.2.205:80", "tcp [2001:db8::205]:80"]);
    let of = |id: usize| -> Vec<&str> {
        http.realservers_of(http.ids[id]).map(|realserver| realserver.name.as_str()).collect()
    };
    assert_eq!(of(0), ["web1", "web2"]);
    assert_eq!(of(1), ["web1-v6", "web2-v6"]);
    assert_eq!(smtp.ids.len(), 1);
    let endpoints: Vec<String> =
        smtp.realservers.iter().map(|realserver| realserver.endpoint.to_string()).collect();
    assert_eq!(endpoints, ["[2001:db8::230]:25", "[2001:db8::231]:2525"]);
    assert_eq!(smtp.definition.netmask, Netmask::V6(64));
    assert_eq!(smtp.drain_timeout, Duration::from_secs(300));
}

#[test]
fn a_tunnelled_realserver_serves_both_address_families() {
    let text = format!(
        "{VIP}[[service]]\nname = \"s\"\nvip = \"web\"\nport = 80\nforward = \"tun\"\nmonitor = \"none\"\n\
         realservers = [\"192.0.2.10\"]\n"
    );
    let config = parse(&text).unwrap();
    let service = &config.services[0];
    assert_eq!(service.ids.len(), 2);
    assert!(service.ids.iter().all(|&id| service.realservers_of(id).count() == 1));
}

#[test]
fn a_realserver_without_a_name_is_named_after_its_address() {
    // (in the file, name, endpoint)
    let table = [
        ("'192.0.2.10'", "192.0.2.10", "192.0.2.10:80"),
        ("'192.0.2.10:81'", "192.0.2.10:81", "192.0.2.10:81"),
        ("'192.0.2.10:0081'", "192.0.2.10:81", "192.0.2.10:81"),
        ("'192.0.2.10:80'", "192.0.2.10:80", "192.0.2.10:80"),
        ("{ address = '192.0.2.10' }", "192.0.2.10", "192.0.2.10:80"),
        ("{ address = '192.0.2.10', port = 81 }", "192.0.2.10:81", "192.0.2.10:81"),
        ("{ address = '192.0.2.10', name = 'a' }", "a", "192.0.2.10:80"),
    ];
    for (written, name, endpoint) in table {
        let service =
            service(&format!("address = '192.0.2.1'\nport = 80\nforward = 'nat'\nrealservers = [{written}]"));
        let realserver = &service.realservers[0];
        assert_eq!(realserver.name.as_str(), name, "{written}");
        assert_eq!(realserver.endpoint.to_string(), endpoint, "{written}");
    }
    let service = service(
        "address = '2001:db8::1'\nport = 80\nforward = 'nat'\n\
         realservers = ['2001:DB8:0::10', '[2001:DB8:0::10]:081']",
    );
    let names: Vec<&str> = service.realservers.iter().map(|realserver| realserver.name.as_str()).collect();
    assert_eq!(names, ["2001:db8::10", "[2001:db8::10]:81"]);
}

#[test]
fn a_realserver_inherits_the_forwarding_of_its_service() {
    let config = example("tun.toml");
    let [http, https] = config.services.as_slice() else { panic!("{config:?}") };
    let forwards = |service: &VirtualService| -> Vec<Forward> {
        service.realservers.iter().map(|realserver| realserver.destination.forward).collect()
    };
    assert_eq!(forwards(http), [Forward::Tunnel(Encapsulation::Ipip); 2]);
    let gue =
        Forward::Tunnel(Encapsulation::Gue { port: 6080.try_into().unwrap(), checksum: GueChecksum::Remote });
    let gre = Forward::Tunnel(Encapsulation::Gre { checksum: GreChecksum::Full });
    assert_eq!(forwards(https), [gue, gre, Forward::Route, gue]);
}

#[test]
fn marks_ports_and_netmasks_are_converted_for_the_kernel() {
    let mark = |keys: &str| {
        let service = service(&format!("forward = 'nat'\n{keys}"));
        (service.ids[0], service.realservers[0].endpoint.port())
    };
    let id = |mark: u32, family| ServiceId::Mark { mark: mark.try_into().unwrap(), family };
    // (keys, the id, the realserver's port)
    let table = [
        ("fwmark = 1\nrealservers = ['192.0.2.10']", (id(1, Family::V4), 0)),
        ("fwmark = '0xFFffFFff'\nrealservers = ['192.0.2.10:80']", (id(u32::MAX, Family::V4), 80)),
        ("fwmark = 0x10\nfamily = 'ipv6'\nrealservers = ['2001:db8::1']", (id(16, Family::V6), 0)),
        ("fwmark = '16'\nport = 0\nrealservers = ['192.0.2.10']", (id(16, Family::V4), 0)),
    ];
    for (keys, expected) in table {
        assert_eq!(mark(keys), expected, "{keys}");
    }
    let every_port = service(
        "address = '192.0.2.1'\npersistent = '1s'\nprotocol = 'sctp'\nforward = 'dr'\n\
         realservers = ['192.0.2.10']",
    );
    let ServiceId::Address { protocol, endpoint } = every_port.ids[0] else { panic!() };
    assert_eq!((protocol, endpoint.port()), (Protocol::Sctp, 0));
    assert_eq!(every_port.realservers[0].endpoint.port(), 0);

    let netmask = |mask: &str| {
        let keys = "fwmark = 1\nforward = 'nat'\npersistent = '1s'\nrealservers = ['192.0.2.10']";
        service(&format!("{keys}\nnetmask = {mask}")).definition.netmask
    };
    assert_eq!(netmask("24"), Netmask::V4([255, 255, 255, 0].into()));
    assert_eq!(netmask("'255.255.255.0'"), Netmask::V4([255, 255, 255, 0].into()));
    assert_eq!(netmask("1"), Netmask::V4([128, 0, 0, 0].into()));
    assert_eq!(netmask("32"), Netmask::Host);
    assert_eq!(netmask("'255.255.255.255'"), Netmask::Host);
}

#[test]
fn every_key_sets_its_field() {
    let path = repository("tests/config/good/every-key.toml");
    let config = Config::load(&path).unwrap_or_else(|report| panic!("{report}"));
    assert_eq!(config.path, path);
    assert_eq!((config.host.ip_forward, config.host.send_redirects), (Some(true), Some(false)));
    let [http, sip, _, mark, digest] = config.services.as_slice() else { panic!("{config:?}") };
    let Check::Http(page) = &digest.monitors[0].check else { panic!("{digest:?}") };
    let expected = 0x9b3a_0c85_a887_a256_d693_9da8_8aab_d8cd_u128.to_be_bytes();
    assert_eq!((&page.body, page.max_body), (&Some(Expected::Digest(expected)), 1024 * 1024));
    assert_eq!(http.definition.flags, Flags::PORT | Flags::FALLBACK | Flags::THIRD);
    assert_eq!(http.definition.scheduler.as_str(), "sh");
    assert_eq!(http.drain_timeout, Duration::ZERO);
    let first = &http.realservers[0].destination;
    assert_eq!(first.weight, Weight::MAX);
    assert_eq!(first.thresholds, Thresholds::new(Thresholds::MAX, 1).unwrap());
    let persistence = sip.definition.persistence.as_ref().unwrap();
    assert_eq!(persistence.timeout.as_seconds(), 31 * 24 * 60 * 60);
    assert_eq!(persistence.engine.as_ref().map(ipvs::EngineName::as_str), Some("sip"));
    assert_eq!(sip.definition.netmask, Netmask::V4([255, 255, 0, 0].into()));
    assert!(mark.one_packet_obstacle.is_some() && sip.one_packet_obstacle.is_none());
    assert_eq!(mark.definition.netmask, Netmask::V6(1));
}

#[test]
fn one_packet_is_ignored_with_nat() {
    // (address and forwarding, whether it is used, whether there is a warning)
    let table = [
        ("address = '192.0.2.1'\nforward = 'dr'", true, false),
        ("address = '192.0.2.1'\nforward = 'nat'", false, true),
        ("fwmark = 1\nforward = 'nat'", false, true),
        (
            "address = '192.0.2.1'\nforward = 'tun'\nfallback = { address = '192.0.2.9', forward = 'nat' }",
            false,
            true,
        ),
        ("address = '192.0.2.1'\nforward = 'dr'\nfallback = '127.0.0.1'", true, false),
    ];
    for (keys, is_used, warns) in table {
        let protocol = if keys.contains("fwmark") { "" } else { "protocol = 'udp'\nport = 53\n" };
        let realservers = "realservers = ['192.0.2.10', { address = '192.0.2.11', forward = 'dr' }]";
        let service = service(&format!("{keys}\n{protocol}one_packet = true\n{realservers}"));
        let warned =
            service.warnings().iter().any(|warning| warning.message.contains("`one_packet` is ignored"));
        assert_eq!((service.definition.one_packet, warned), (is_used, warns), "{keys}");
    }
}

#[test]
fn names_are_checked() {
    // (name, whether it is a valid Name, whether it is a valid Interface)
    let table = [
        ("a", true, true),
        ("A-z_0.9", true, true),
        ("", false, false),
        ("a b", false, false),
        ("a\u{a0}b", false, false),
        ("ä", false, true),
        ("a:1", false, false),
        ("a/b", false, false),
        ("..", true, false),
        ("fifteen-bytes-x", true, true),
        ("sixteen-bytes-xx", true, false),
        (&"x".repeat(64), true, false),
        (&"x".repeat(65), false, false),
    ];
    for (name, thing, interface) in table {
        assert_eq!(Name::new(name).is_some(), thing, "{name:?}");
        assert_eq!(Interface::new(name).is_some(), interface, "{name:?}");
    }
}

#[test]
fn a_report_shows_100_problems_and_counts_all() {
    let text = "[[service]]\n".repeat(10_000);
    let report = Config::parse(Path::new("f"), text.as_bytes()).unwrap_err();
    let rendered = report.with_excerpts(false).to_string();
    // Each lacks five keys.
    assert_eq!(report.count(), 50_000);
    assert!(rendered.ends_with("\nf: 50000 problems, of which the last 49900 are not shown"), "{rendered}");
    assert_eq!(rendered.matches("help: ").count(), 100);
    assert_eq!(report.headline(), "f:1:1: [[service]] has no `monitor` (and 49999 more)");
}

#[test]
fn a_report_has_colours_only_on_request() {
    let report = Config::parse(Path::new("f"), b"vip = 1\x1b[31m\n").unwrap_err();
    assert!(!report.with_excerpts(false).to_string().contains('\x1b'));
    assert!(report.with_excerpts(true).to_string().contains("\x1b[1mf:1:"));
}

/// Parses an alert with these keys and a webhook.
fn webhook(keys: &str) -> Alert {
    let text = format!("{VIP}[[alert]]\nwebhook = \"https://alerts.example.com/\"\n{keys}\n");
    parse(&text).unwrap_or_else(|report| panic!("{report}")).alerts.remove(0)
}

#[test]
fn a_minimal_alert_has_the_defaults() {
    let alert = webhook("");
    let reports = |occasion| alert.on.contains(&occasion);
    assert!([Occasion::Down, Occasion::Up, Occasion::Event(Kind::VipMoved)].into_iter().all(reports));
    assert!(![Occasion::Startup, Occasion::Event(Kind::Applied)].into_iter().any(reports));
    let expected = Alert {
        on: alert.on.clone(),
        action: Action::Webhook(super::Webhook {
            url: super::Secret::new("https://alerts.example.com/".parse().unwrap()),
            format: super::WebhookFormat::Lvsd,
            headers: Vec::new(),
        }),
        services: None,
        after: After::Failures(1),
        every: None,
        compare: Compare::Summary,
        limit: None,
        period: super::Period::default(),
        up_after: Duration::ZERO,
        always_up: false,
        append_every: true,
    };
    assert_eq!(alert, expected);
}

#[test]
fn an_alert_for_some_services_reports_no_events() {
    let text = "[[service]]\nname = 'http'\naddress = 'none'\nmonitor = 'ping'\nrealservers = ['192.0.2.10']\n\
                [[alert]]\nmail = 'ops@example.com'\nservices = ['http']";
    assert_eq!(parse(text).unwrap().alerts[0].on, [Occasion::Down, Occasion::Up].into());
}

#[test]
fn an_alert_can_wait_for_failures_or_time_or_both() {
    let table = [
        ("after = 3", After::Failures(3)),
        ("after = \"30s\"", After::Time(Duration::from_secs(30))),
        ("after = { count = 3, within = \"10m\" }", After::FailuresWithin(3, Duration::from_secs(600))),
    ];
    for (keys, after) in table {
        assert_eq!(webhook(keys).after, after, "{keys}");
    }
}

#[test]
fn an_alert_can_run_a_program() {
    let config = Config::load(&repository("tests/config/good/every-key.toml")).unwrap();
    let program = |index: usize| match &config.alerts[index].action {
        Action::Program(program) => program.clone(),
        other => panic!("{other:?}"),
    };
    let true_as = |arguments, user| Program { path: "/bin/true".into(), arguments, user };
    assert_eq!(program(0), true_as(vec![], default_user()));
    let root = crate::files::program::users::find("root").unwrap().unwrap();
    assert_eq!(program(1), true_as(vec!["--to".to_owned(), "oncall".to_owned()], Some(root)));
    assert_eq!(config.downtime_log, Some("/var/log/lvsd/downtime.log".into()));
}

#[test]
fn program_paths_are_relative_to_the_configuration() {
    // Other users must be able to run the program.
    let everyone = Permissions::from_mode(0o755);
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(directory.path(), everyone.clone()).unwrap();
    let program = directory.path().join("program");
    fs::write(&program, "").unwrap();
    fs::set_permissions(&program, everyone).unwrap();
    let text = "[[service]]\nname = 's'\naddress = '192.0.2.1'\nport = 80\nforward = 'nat'\n\
                realservers = ['192.0.2.10']\nmonitor = { type = 'exec', command = 'program' }\n\
                [[alert]]\nrun = 'program'";
    let config = Config::parse(&directory.path().join("lvsd.toml"), text.as_bytes()).unwrap();
    let Check::Exec(exec) = &config.services[0].monitors[0].check else { panic!("{config:?}") };
    let Action::Program(Program { path, .. }) = &config.alerts[0].action else { panic!("{config:?}") };
    assert_eq!((&exec.program, path), (&program, &program));
}

#[test]
fn a_host_name_or_a_file_stands_for_all_its_realservers() {
    let text = "[[service]]\nname = 's'\naddress = '192.0.2.1'\nport = 'http'\nforward = 'nat'\nmonitor = 'tcp'\n\
                realservers = ['Web.example.com:81', { file = 'list', weight = 5, port = 82 }, '192.0.2.10:https']";
    let config = Config::parse(Path::new("/etc/lvsd/lvsd.toml"), text.as_bytes()).unwrap();
    let realservers = |config: &Config| -> Vec<String> {
        let text = |it: &Realserver| format!("{} {} {}", it.name, it.endpoint, it.destination.weight.get());
        config.services[0].realservers.iter().map(text).collect()
    };
    assert_eq!(realservers(&config), ["192.0.2.10:443 192.0.2.10:443 1"]);
    let host = Source::Host("web.example.com".to_owned());
    let list = Source::File("/etc/lvsd/list".into());
    assert_eq!(config.discovered, [(host.clone(), vec![]), (list.clone(), vec![])].into());
    assert_eq!(config.warnings().len(), 2);

    let server = |address: &str, port| Server::new(address.parse().unwrap(), port);
    let hosts = vec![server("192.0.2.11", None), server("2001:db8::1", None)];
    let lines = vec![server("192.0.2.12", None), server("192.0.2.13", Some(83))];
    let discovered = [(host.clone(), hosts), (list, lines)].into();
    let config = config.with_discovered(&discovered).unwrap();
    assert_eq!(config.discovered, discovered);
    let expected = [
        "192.0.2.11:81 192.0.2.11:81 1",
        "192.0.2.12:82 192.0.2.12:82 5",
        "192.0.2.13:83 192.0.2.13:83 5",
        "192.0.2.10:443 192.0.2.10:443 1",
    ];
    assert_eq!(realservers(&config), expected);

    let vip = [(host, vec![server("224.0.0.1", None)])].into();
    let report = config.with_discovered(&vip).unwrap_err().to_string();
    assert!(report.contains("224.0.0.1 is a multicast address"), "{report}");
}

#[test]
fn srv_records_have_ports_weights_and_priorities_unless_the_file_has() {
    let record = |number, priority, weight| Server {
        preference: Some(Preference { priority, weight }),
        ..Server::new([192, 0, 2, number].into(), Some(8080))
    };
    let discovered =
        [(Source::Srv("_http._tcp.example.com".into()), vec![record(10, 10, 0), record(11, 30, 7)])].into();
    for (keys, expected) in
        [("", [(8080, 1, 0), (8080, 7, 20)]), (", port = 81, weight = 3", [(81, 3, 0), (81, 3, 20)])]
    {
        let text = format!(
            "[[service]]\nname = 's'\naddress = '192.0.2.1'\nport = 80\nforward = 'nat'\nmonitor = 'tcp'\n\
             realservers = [{{ address = '_HTTP._tcp.example.com'{keys} }}]"
        );
        let config = Config::parse(Path::new("lvsd.toml"), text.as_bytes())
            .unwrap()
            .with_discovered(&discovered)
            .unwrap();
        let found = config
            .realservers()
            .map(|(_, it)| (it.endpoint.port(), it.destination.weight.get(), it.priority));
        assert_eq!(found.collect::<Vec<_>>(), expected, "{keys}");
    }
}
