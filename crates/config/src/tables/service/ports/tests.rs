use std::path::Path;

use crate::{Config, VirtualService};

fn parse(services: &[&str]) -> Result<Config, String> {
    let table = |(index, keys): (usize, &&str)| {
        let defaults = [
            ("realservers", "['10.0.0.1']"),
            ("forward", "'nat'"),
            ("monitor", "'ping'"),
            ("address", "'192.0.2.1'"),
        ];
        let defaults: Vec<_> = defaults
            .iter()
            .filter(|(key, _)| !keys.contains(key))
            .map(|(key, it)| format!("{key} = {it}"))
            .collect();
        format!("[[service]]\nname = 's{index}'\n{keys}\n{}", defaults.join("\n"))
    };
    let text = services.iter().enumerate().map(table).collect::<Vec<_>>().join("\n");
    Config::parse(Path::new("f"), text.as_bytes()).map_err(|report| report.with_excerpts(false).to_string())
}

fn service(keys: &str) -> VirtualService {
    parse(&[keys]).unwrap().services.remove(0)
}

fn table(keys: &str) -> Vec<String> {
    let service = service(keys);
    let server = service.realservers[0].endpoint;
    assert!(service.destinations(server).all(|(id, it)| service.server(id, it) == server));
    service.destinations(server).map(|(id, it)| format!("{id} {it}")).collect()
}

#[test]
fn a_short_list_needs_no_mark() {
    assert_eq!(
        table("port = [443, 'http']"),
        ["tcp 192.0.2.1:443 10.0.0.1:443", "tcp 192.0.2.1:80 10.0.0.1:80"]
    );
    assert_eq!(
        table("port = 53\nprotocol = ['udp', 'tcp']\nrealservers = ['10.0.0.1:5353']"),
        ["tcp 192.0.2.1:53 10.0.0.1:5353", "udp 192.0.2.1:53 10.0.0.1:5353"]
    );
    assert_eq!(table("port = '1-16'").len(), 16);
}

#[test]
fn the_mark_depends_only_on_the_first_port_and_never_changes() {
    for keys in [
        "port = [80, 443]\npersistent = '1m'",
        "port = '80-96'",
        "port = 80\nprotocol = ['tcp', 'udp']\npersistent = '1m'",
    ] {
        assert_eq!(table(keys), ["fwmark 2020015679 10.0.0.1:0"], "{keys}");
        let group = service(keys).marks.pop_first().unwrap().1;
        assert_eq!(group.to_string().parse(), Ok(group));
    }
}

#[test]
fn mistakes_get_a_remedy() {
    let table: [(&[&str], &str); 11] = [
        (&["port = '1000-2000'", "port = 1500"], "already a service for tcp 192.0.2.1:1500"),
        (&["port = 1500", "port = [80, '1000-2000']"], "already a service for tcp 192.0.2.1:1500"),
        (&["port = [85, '80-90']"], "has port 85 twice"),
        (&["port = []"], "write port = [80, 443]"),
        (&["port = [0, 80]"], "remove it from the list"),
        (&["port = '90-80'"], "write the lower port first"),
        (&["port = '80,443'"], "or a list of both"),
        (&["protocol = ['tcp', 'udp']\npersistent = '1m'"], "1-65535"),
        (&["port = [80, 443]\nrealservers = ['10.0.0.1:80']"], "remove the port"),
        (&["port = 21\nftp = true\nforward = 'dr'"], "list the passive ports"),
        (&["port = [20, 21]\nftp = true"], "write port = 21"),
    ];
    for (services, expected) in table {
        let report = parse(services).unwrap_err();
        assert!(report.contains(expected), "{report}");
    }
    assert!(parse(&["port = 21"]).unwrap().warnings()[0].to_string().contains("add ftp = true"));
    assert_eq!(
        parse(&["port = 21\nftp = false", "port = '22-99'", "port = 50\nprotocol = 'udp'"])
            .unwrap()
            .warnings(),
        []
    );
}

#[test]
fn sip_keeps_one_packet_only_if_a_realserver_has_one_port_in_one_service() {
    let has_flag = |keys: &str, other: &str| {
        let sip = format!("protocol = 'udp'\none_packet = true\npersistent = '1m'\nengine = 'sip'\n{keys}");
        parse(&[&sip, &format!("address = '192.0.2.2'\nport = 5060\n{other}")]).unwrap().services[0]
            .definition
            .one_packet
    };
    assert!(has_flag("port = 5060", ""));
    assert!(!has_flag("port = 5060", "protocol = 'udp'"));
    for keys in ["port = 0", "port = [5060, 5061]", "port = 5060\nsource_nat = true"] {
        assert!(!has_flag(keys, ""), "{keys}");
    }
}
