use std::convert::Infallible;
use std::path::Path;

use super::*;

const CONFIG: &str = "
    [[vip]]
    name = 'web'
    addresses = ['192.0.2.10/24']
    interface = 'eth0'
    [[service]]
    name = 'web'
    vip = 'web'
    port = 80
    forward = 'FORWARD'
    monitor = 'tcp'
    realservers = ['192.0.2.101', '192.0.2.102']
    [[service]]
    name = 'mail'
    address = '192.0.2.11'
    port = 25
    forward = 'nat'
    monitor = 'none'
    realservers = ['192.0.2.101']";

#[test]
fn obstacles_depend_on_routes_and_forwarding() {
    let egress = |source: &str, gateway: Option<&str>| Route::Egress {
        interface: Interface::new("eth0").unwrap(),
        source: Some(source.parse().unwrap()),
        gateway: gateway.map(|gateway| gateway.parse().unwrap()),
    };
    let near = || egress("192.0.2.1", None);
    let router = || egress("192.0.2.1", Some("192.0.2.254"));
    let from_vip = || egress("192.0.2.10", None);
    // (name, forward, route to realservers, route to the address of the service mail, obstacles)
    let cases = [
        ("all is well", "dr", near(), Route::Local, &[][..]),
        ("no interface has the address", "dr", near(), near(), &["mail 192.0.2.11 NotLocal"]),
        ("routed, DR", "dr", router(), Route::Local, &["web 192.0.2.101 Router(192.0.2.254)"]),
        ("routed, tunnel", "tun", router(), Route::Local, &[]),
        ("routed, NAT", "nat", router(), Route::Local, &[]),
        ("from the VIP, DR", "dr", from_vip(), Route::Local, &["web 192.0.2.101 SourceIsVip(192.0.2.10)"]),
        (
            "from the VIP, tunnel",
            "tun",
            from_vip(),
            Route::Local,
            &["web 192.0.2.101 SourceIsVip(192.0.2.10)"],
        ),
        ("from the VIP, NAT", "nat", from_vip(), Route::Local, &[]),
        ("unreachable", "dr", Route::Unreachable, Route::Local, &[]),
    ];
    for (name, forward, to_realserver, to_address, expected) in cases {
        let text = CONFIG.replace("FORWARD", forward);
        let config = Config::parse(Path::new("lvsd.toml"), text.as_bytes()).unwrap();
        let mail: IpAddr = "192.0.2.11".parse().unwrap();
        let paths = Paths::look_up(&config, BTreeSet::new(), |to| {
            let route =
                |address: &IpAddr| if *address == mail { &to_address } else { &to_realserver }.clone();
            Ok::<_, Infallible>(to.iter().map(route).collect())
        });
        let Ok(paths) = paths;
        let text = |it: &RoutingProblem| format!("{} {} {:?}", it.service, it.address, it.why);
        assert_eq!(paths.routing_problems.iter().map(text).collect::<Vec<_>>(), expected, "{name}");
        assert_eq!(paths.egress.len(), usize::from(to_realserver != Route::Unreachable), "{name}");
    }
}
