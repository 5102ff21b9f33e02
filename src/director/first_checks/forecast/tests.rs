//! Forecasts for a service with two address families, whose NAT realservers have a VIP as their gateway.

use super::*;

const FILE: &str = "
    vip = [
        { name = 'web', addresses = ['192.0.2.1/24', '2001:db8::1/64'], interface = 'eth0' },
        { name = 'inner', addresses = ['10.0.0.1/24', 'fd00::1/64'], interface = 'eth1' },
    ]
    service = [{ name = 's', vip = 'web', port = 80, forward = 'nat', monitor = 'none', realservers = ['10.0.0.31', 'fd00::31'] }]";

fn forecast(active: &str, new: &str) -> Forecast {
    let [active, new] =
        [active, new].map(|text| Config::parse("lvsd.toml".as_ref(), text.as_bytes()).unwrap());
    let health = HealthTracker::default();
    PendingForecast::new(&new, &active, &health, &KernelState::default()).complete(&new, &health, &[])
}

#[test]
fn the_loss_of_one_family_is_an_outage() {
    let ipv4_only = FILE.replace(", 'fd00::31'", "").replace(", '2001:db8::1/64'", "");
    assert_eq!(
        forecast(FILE, &ipv4_only).outages,
        ["vip web would lose 2001:db8::1, and have no IPv6 address", "service s would have no IPv6 address"]
    );
    let weightless = FILE.replace("'fd00::31'", "{ address = 'fd00::31', weight = 0 }");
    assert_eq!(forecast(FILE, &weightless).outages, ["service s (IPv6) would have no realserver"]);

    assert_eq!(forecast(&ipv4_only, &weightless), Forecast::default());
    assert_eq!(forecast(FILE, &FILE.replace("db8::1", "db8::2")), Forecast::default());
}

#[test]
fn the_loss_of_the_only_gateway_is_an_outage() {
    let renumbered = FILE.replace("10.0.0.1/", "10.0.0.2/");
    let outages = forecast(FILE, &renumbered).outages;
    assert!(
        outages.concat().contains("service s (IPv4) would lose their likely gateway 10.0.0.1"),
        "{outages:?}"
    );
    assert_eq!(forecast(FILE, &renumbered.replace("'nat'", "'nat', source_nat = true")), Forecast::default());

    let both = FILE.replace("'10.0.0.1/24'", "'10.0.0.1/24', '10.0.0.2/24'");
    assert_eq!(forecast(FILE, &both), Forecast::default());
    let second_step = forecast(&both, &renumbered);
    assert!(second_step.outages.is_empty(), "{second_step:?}");
    assert!(second_step.warnings.concat().starts_with("no VIP has 10.0.0.1 any more"), "{second_step:?}");
}

#[test]
fn a_realserver_without_clients_vouches_for_no_new_path() {
    let with_pool = |pool: &str| FILE.replace("'10.0.0.31'", pool);
    for pool in ["{ address = '10.0.0.31', weight = 0 }, '10.0.0.32'", "'10.0.0.31:8081'"] {
        assert!(forecast(FILE, &with_pool(pool)).warnings.concat().contains("in a new way"), "{pool}");
    }
    assert_eq!(forecast(FILE, &with_pool("'10.0.0.31', '10.0.0.32'")), Forecast::default());
}
