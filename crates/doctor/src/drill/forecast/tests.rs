use std::path::Path;

use failover::cib::{Colocation, Constraint};

use super::*;

#[test]
fn nat_needs_an_address_that_moves_with_the_vip() {
    let table = [
        ("forward = 'dr'", "10.0.0.5", false, ""),
        ("forward = 'nat'", "192.0.2.5", false, ""),
        ("forward = 'nat'", "10.0.0.5", false, "vip gateway, which would stay behind"),
        ("forward = 'nat'", "10.0.0.5", true, ""),
        ("forward = 'nat'\nsource_nat = true", "192.0.2.5", false, ""),
        ("forward = 'nat'\nsource_nat = true", "10.0.0.5", true, "with `source_nat`"),
        ("forward = 'nat'\nsource_nat = true\nsource_addresses = '192.0.2.1'", "10.0.0.5", false, ""),
    ];
    for (keys, server, is_colocated, expected) in table {
        let text = format!(
            "[[vip]]\nname = 'web'\naddresses = ['192.0.2.1/24']\ninterface = 'eth0'\n\
             [[vip]]\nname = 'gateway'\naddresses = ['10.0.0.1/24']\ninterface = 'eth1'\n\
             [[service]]\nname = 'http'\nvip = 'web'\nport = 80\nmonitor = 'tcp'\nrealservers = ['{server}']\n{keys}"
        );
        let config = Config::parse(Path::new("lvsd.toml"), text.as_bytes()).unwrap();
        let mut cib = Cib::default();
        let colocation = Colocation { vip: "gateway".into(), with: "web".into(), score: Score::INFINITY };
        cib.constraints.extend(is_colocated.then(|| ("together".into(), Constraint::Colocation(colocation))));
        let found = obstacle(&config, &cib, "web").unwrap_or_default();
        assert!(
            found.contains(expected) && found.is_empty() == expected.is_empty(),
            "{keys} {server}: {found}"
        );
    }
}
