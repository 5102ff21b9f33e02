use super::*;

const DELAY: Duration = Duration::from_secs(5);

fn config(vips: &[&str]) -> Config {
    let vip = |(name, number): (&&str, u8)| config::RoutedVip {
        name: Name::new(name).unwrap(),
        addresses: vec![IpAddr::from([192, 0, 2, number])],
        withdraw_delay: DELAY,
        redundancy_timeout: None,
    };
    Config { routed_vips: vips.iter().zip(1..).map(vip).collect(), ..Config::default() }
}

/// A VIP with two services, alone.
fn here(serving: u8) -> RouteInputs {
    RouteInputs { serving: Some(serving), services: 2, ..RouteInputs::default() }
}

fn advertised(vips: &RoutedVips) -> usize {
    vips.routes().advertised.len()
}

#[test]
fn a_starting_director_repeats_its_checks_first_if_another_director_serves() {
    // (the services that another director serves, the seconds until this one advertises although its checks never finish)
    for (elsewhere, wait) in [(None, 0), (Some(0), 0), (Some(2), 5)] {
        let (mut vips, now) = (RoutedVips::default(), Instant::now());
        vips.configure(&config(&["web"]), &BTreeSet::new(), false, now);
        let inputs = RouteInputs { has_former_results: true, elsewhere, ..here(2) };
        for second in 0..=wait {
            vips.update(now + Duration::from_secs(second), |_| inputs);
            assert_eq!(advertised(&vips), usize::from(second == wait), "{elsewhere:?} after {second} s");
        }
    }
}

#[test]
fn a_vip_is_withdrawn_only_if_another_director_can_serve_more() {
    let unknown = RouteInputs { serving: None, ..here(0) };
    let elsewhere = |serving, elsewhere| RouteInputs { elsewhere: Some(elsewhere), ..here(serving) };
    let standby = |inputs| RouteInputs { standby: true, ..inputs };
    // name, situation, whether it is advertised if it was withdrawn before, and if it was advertised
    let table = [
        ("alone", here(2), true, true),
        ("alone without a realserver", here(0), true, true),
        ("as good as others", elsewhere(1, 1), true, true),
        ("better than others", elsewhere(1, 0), true, true),
        ("one of two services fails only here", elsewhere(1, 2), false, false),
        ("no director has a realserver", elsewhere(0, 0), true, true),
        ("another director already has a new service", elsewhere(2, 3), true, true),
        ("cut off", RouteInputs { cut_off: true, ..here(0) }, false, false),
        ("cut off, but a service has no checks", RouteInputs { cut_off: true, ..here(1) }, false, false),
        ("before the first checks", unknown, false, true),
        ("standby", standby(here(2)), false, false),
        ("standby before the first checks", standby(unknown), false, false),
    ];
    for (name, inputs, after_withdrawn, after_advertised) in table {
        for (was_advertised, expected) in [(false, after_withdrawn), (true, after_advertised)] {
            let mut vips = RoutedVips::default();
            let now = Instant::now();
            let config = config(&["web"]);
            let present = if was_advertised { config.routed_vips[0].addresses.clone() } else { Vec::new() };
            vips.configure(&config, &present.into_iter().collect(), false, now);
            vips.update(now, |_| inputs);
            vips.update(now + DAMPEN, |_| inputs);
            assert_eq!(advertised(&vips) == 1, expected, "{name}, advertised before: {was_advertised}");
        }
    }
}

#[test]
fn a_short_difference_between_directors_has_no_effect() {
    let mut vips = RoutedVips::default();
    let start = Instant::now();
    vips.configure(&config(&["web"]), &BTreeSet::new(), false, start);
    vips.update(start, |_| here(2));
    let inferior = |_: &Name| RouteInputs { elsewhere: Some(2), ..here(1) };
    assert_eq!(vips.update(start, inferior), []);
    assert_eq!(vips.next_timeout(), Some(start + DAMPEN));
    assert_eq!(vips.update(start + DAMPEN / 2, |_| here(1)), []);
    assert_eq!(vips.next_timeout(), None);
    assert_eq!(vips.update(start + DAMPEN, inferior), []);
    assert_eq!(vips.update(start + 2 * DAMPEN, inferior).len(), 1);
    assert_eq!(vips.update(start + 2 * DAMPEN, |_| here(2)).len(), 1, "it returns at once");
}

#[test]
fn a_new_director_waits_for_the_others_if_it_cannot_serve_everything() {
    let mut vips = RoutedVips::default();
    let start = Instant::now();
    vips.configure(&config(&["web"]), &BTreeSet::new(), false, start);
    assert_eq!(vips.update(start, |_| here(0)), []);
    assert_eq!(vips.next_timeout(), Some(start + DAMPEN));
    assert_eq!(vips.update(start + DAMPEN, |_| here(0)).len(), 1);
    assert_eq!(vips.next_timeout(), None);
}

#[test]
fn a_director_accepts_packets_until_routers_know_of_the_withdrawal() {
    let mut vips = RoutedVips::default();
    let start = Instant::now();
    vips.configure(&config(&["web"]), &BTreeSet::new(), false, start);
    assert_eq!(vips.routes().accepted.len(), 1, "accepts packets before it is advertised");
    vips.update(start, |_| here(2));

    let standby = |_: &Name| RouteInputs { standby: true, ..here(2) };
    vips.update(start, standby);
    assert_eq!((vips.routes().accepted.len(), advertised(&vips)), (1, 0));
    assert_eq!(vips.next_timeout(), Some(start + DELAY));
    vips.update(start + DELAY / 2, standby);
    assert_eq!(vips.routes().accepted.len(), 1);
    vips.update(start + DELAY, standby);
    assert_eq!((vips.routes(), vips.next_timeout()), (Routes::default(), None));

    let changes = vips.update(start + DELAY, |_| here(2));
    assert_eq!((vips.routes().accepted.len(), advertised(&vips), changes.len()), (1, 1, 1));
}

#[test]
fn a_stop_withdraws_only_what_others_can_serve() {
    let mut vips = RoutedVips::default();
    let now = Instant::now();
    vips.configure(&config(&["alone", "broken", "shared"]), &BTreeSet::new(), false, now);
    vips.update(now, |_| here(2));
    let changes = vips.leave(now, false, |name| match name.as_str() {
        "shared" => RouteInputs { elsewhere: Some(1), ..here(1) },
        "broken" => RouteInputs { elsewhere: Some(0), ..here(0) },
        _ => here(1),
    });
    let changes: Vec<_> = changes.iter().map(|change| (change.vip.as_str(), change.advertised)).collect();
    assert_eq!(changes, [("shared", false)]);
    assert_eq!(advertised(&vips), 2);
    assert_eq!(vips.leave(now, true, |_| here(2)).len(), 2);
}

#[test]
fn a_reload_keeps_the_state_of_known_vips() {
    let mut vips = RoutedVips::default();
    let now = Instant::now();
    vips.configure(&config(&["web"]), &BTreeSet::new(), false, now);
    vips.update(now, |_| here(2));
    vips.configure(&config(&["web", "mail"]), &BTreeSet::new(), false, now);
    assert_eq!((vips.routes().accepted.len(), advertised(&vips)), (2, 1));
    vips.configure(&config(&["other"]), &BTreeSet::new(), false, now);
    assert_eq!(advertised(&vips), 0);
}

#[test]
fn an_expired_route_waits_for_new_checks_only_while_another_director_serves() {
    let text = "[[vip]]\nname = 'web'\nrouted = true\naddresses = ['192.0.2.1']\n[[service]]\nname = 'web'\nvip = 'web'\nport = 80\n\
                forward = 'dr'\nrealservers = ['10.0.0.1']\nmonitor = { type = 'tcp', interval = '5s', timeout = '2s', fall = 3 }";
    let config = Config::parse("lvsd.toml".as_ref(), text.as_bytes()).unwrap();
    for (elsewhere, wait) in [(Some(2), Duration::from_secs(21)), (Some(0), DAMPEN), (None, DAMPEN)] {
        let mut vips = RoutedVips::default();
        let start = Instant::now();
        let inputs = |_: &Name| RouteInputs { elsewhere, ..here(2) };
        vips.configure(&config, &BTreeSet::new(), false, start);
        vips.update(start, inputs);
        vips.expire(&config, start);
        vips.update(start, inputs);
        assert_eq!((advertised(&vips), vips.next_timeout()), (0, Some(start + wait)), "{elsewhere:?}");
        vips.update(start + wait, inputs);
        assert_eq!(advertised(&vips), 1);
    }
}

#[test]
fn a_director_that_was_cut_off_waits_until_its_checks_have_caught_up() {
    // The carrier is back, so the fallbacks count as serving before any peer is heard.
    let outdated = RouteInputs { has_failures: true, ..here(2) };
    for (later, inputs) in [(DAMPEN / 2, here(2)), (DAMPEN, outdated)] {
        let mut vips = RoutedVips::default();
        let start = Instant::now();
        vips.configure(&config(&["web"]), &BTreeSet::new(), false, start);
        vips.update(start, |_| RouteInputs { cut_off: true, ..outdated });
        assert_eq!(vips.update(start + DAMPEN / 4, |_| outdated), []);
        vips.update(start + later, |_| inputs);
        assert_eq!(advertised(&vips), 1);
    }
}
