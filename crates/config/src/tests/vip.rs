//! The keys of a `[[vip]]` that are easily written wrong.

use crate::{Config, Report};

fn parse(interface: &str, keys: &str) -> Result<Config, Report> {
    let text =
        format!("[[vip]]\nname = 'web'\naddresses = ['192.0.2.80/24']\ninterface = {interface}\n{keys}\n");
    Config::parse("lvsd.toml".as_ref(), text.as_bytes())
}

fn refusal(interface: &str, keys: &str) -> String {
    parse(interface, keys).unwrap_err().with_excerpts(false).to_string()
}

fn warnings(route: &str) -> String {
    let config = parse("'eth0'", &format!("routes = [{{ {route} }}]")).unwrap();
    config.warnings().iter().map(ToString::to_string).collect()
}

#[test]
fn a_wrong_interface_is_explained() {
    assert!(refusal("['eth0', 'ens192']", "").contains("\"auto\""));
    assert!(refusal("'enp0s20f0u1u2c2x'", "").contains("15 bytes"));
}

#[test]
fn the_number_of_a_table_has_no_quotes() {
    assert!(refusal("'eth0'", "rules = [{ table = '100' }]").contains("write table = 100, without quotes"));
}

#[test]
fn lost_redundancy_can_be_tolerated_for_ever() {
    let routed =
        "[[vip]]\nname = 'dns'\nrouted = true\naddresses = ['192.0.2.53']\nredundancy_timeout = 'never'";
    let config = parse("'eth0'", &format!("redundancy_timeout = 'never'\n{routed}")).unwrap();
    assert_eq!(config.vips[0].redundancy_timeout, None);
    assert_eq!(config.routed_vips[0].redundancy_timeout, None);
}

#[test]
fn a_route_to_the_unspecified_address_is_no_default_route() {
    assert!(warnings("to = '0.0.0.0', via = '192.0.2.1'").contains("write \"0.0.0.0/0\""));
    assert!(warnings("to = '::', via = 'fe80::1'").contains("write \"::/0\""));
    assert_eq!(warnings("to = '0.0.0.0/0', via = '192.0.2.1'"), "");
}

#[test]
fn the_kernel_has_the_route_to_the_network_of_the_vip() {
    let route = "to = '192.0.2.0/24', source = '192.0.2.80'";
    assert!(warnings(route).contains("192.0.2.0/25 and 192.0.2.128/25"));
    for other_place in ["table = 100", "metric = 10"] {
        assert_eq!(warnings(&format!("{route}, {other_place}")), "");
    }
}
