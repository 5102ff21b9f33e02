//! What the pages show, and whether everyone can read it.

use std::sync::Arc;

use strum::VariantArray;

use super::site::Site;
use super::webdriver::{Browser, DESKTOP, PHONE};
use crate::status::RealserverState;
use crate::status::sample::floating::Floating;
use crate::status::sample::{Scenario, many, rich};

/// The name of the pictures, and what a reader must learn: whether clients are served, what has happened, and what to do.
fn story(scenario: Scenario) -> (&'static str, &'static [&'static str]) {
    const SERVED: &str = "All 8 services are served.";
    match scenario {
        Scenario::Healthy => ("healthy", &[SERVED, "https"]),
        Scenario::RealserverDown => (
            "realserver-down",
            &[
                SERVED,
                "1 realserver is draining",
                "api3 fails its checks",
                "503",
                "reloaded 38s before the fault",
                "lvsd explain realserver api/api3",
                "Runbook",
            ],
        ),
        Scenario::DirectorDead => (
            "director-dead",
            &[
                SERVED,
                "lb1 died 25s ago, and public moved to lb2.",
                "One more failure stops all VIPs.",
                "ssh lb1",
                "Runbook",
            ],
        ),
        Scenario::CutOff => ("cut-off", &["No service is served", "lb2 is cut off", "ip -brief address"]),
        Scenario::PersistentDrain => ("persistent-drain", &[SERVED, "12 persistent clients still come"]),
        Scenario::NoQuorum => (
            "no-quorum",
            &["No service is served", "no quorum: lb1 and lb3 are not heard", "ssh lb", "Runbook"],
        ),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium"]
async fn the_first_screen_tells_each_scenario() {
    let browser = Browser::start().await;
    let mut faults = Vec::new();
    for scenario in Scenario::ALL.into_iter().chain([Scenario::CutOff, Scenario::PersistentDrain]) {
        let site = Site::start(scenario).await;
        let (name, parts) = story(scenario);
        browser.open(&site.url("/")).await;
        browser.wait_for("lines.length > 0").await;
        faults.extend(browser.audit(name).await);
        for (screen, is_dark) in [(PHONE, false), (PHONE, true), (DESKTOP, true), (DESKTOP, false)] {
            browser.emulate(screen, is_dark).await;
            let text: String = browser.examine("firstScreen()").await;
            let missing = parts.iter().filter(|part| !text.contains(**part));
            faults.extend(missing.map(|part| format!("{name} {screen:?}: {part:?} is not in {text:?}")));
        }
        let expanded: Vec<String> = browser
            .examine("Array.from(document.querySelectorAll('details[open]'), (it) => it.id).sort()")
            .await;
        match scenario {
            Scenario::RealserverDown => assert_eq!(expanded, ["service/api", "service/media"]),
            Scenario::PersistentDrain => assert_eq!(expanded, ["service/media"]),
            Scenario::CutOff => assert!(!expanded.is_empty()),
            _ => assert!(expanded.is_empty(), "{name}: {expanded:?}"),
        }
        let served: usize =
            browser.examine("document.querySelectorAll('.service > .row > b:is(.good, .warn)').length").await;
        assert_eq!(
            served,
            if matches!(scenario, Scenario::NoQuorum | Scenario::CutOff) { 0 } else { 8 },
            "{name}"
        );
        if scenario == Scenario::Healthy {
            assert_eq!(browser.examine::<u32>("document.documentElement.scrollHeight").await, DESKTOP.1);
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

const fn floating_story(state: Floating) -> &'static [&'static str] {
    match state {
        Floating::Healthy => &["is on lb1, and haproxy runs there"],
        Floating::DeadOnOwner => &["is on lb2, and haproxy runs there", "ssh lb1 systemctl status haproxy"],
        Floating::DeadEverywhere => &["haproxy runs on no director", "systemctl status haproxy", "Runbook"],
        Floating::PartnerDead => &["lb1 died 25s ago", "No other director can take over"],
        Floating::HeartbeatsLost => &["lb1 runs, but its heartbeats are lost", "1 not heard"],
        Floating::SingleMachine => &["haproxy does not run there", "systemctl status haproxy"],
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium"]
async fn the_first_screen_of_a_floating_address_speaks_about_its_program() {
    let browser = Browser::start().await;
    let mut faults = Vec::new();
    for &state in Floating::VARIANTS {
        let site = Site::with_status(state.status(), Vec::new()).await;
        let name = format!("floating-{}", <&str>::from(state));
        browser.open(&site.url("/")).await;
        faults.extend(browser.audit(&name).await);
        for screen in [PHONE, DESKTOP] {
            browser.emulate(screen, false).await;
            let text: String = browser.examine("firstScreen()").await;
            let missing = floating_story(state).iter().filter(|part| !text.contains(**part));
            faults.extend(missing.map(|part| format!("{name} {screen:?}: {part:?} is not in {text:?}")));
            assert!(!text.to_lowercase().contains("service"), "{name}: {text}");
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium"]
async fn pages_are_accessible_on_all_screens() {
    let browser = Browser::start().await;
    let mut faults = Vec::new();
    let site = Site::start(Scenario::RealserverDown).await;
    site.status.send_replace(Arc::new(rich()));
    let paths = [
        "/",
        "/services",
        "/cluster",
        "/service/http",
        "/realserver/http/litstat2",
        "/vip/web",
        "/node/litsha22",
        "/service/unknown",
    ];
    for path in paths.into_iter().chain([
        "/events",
        "/history",
        "/runbook/no-quorum",
        "/action/node/litsha22",
        "/action/vip/web",
    ]) {
        browser.open(&site.url(path)).await;
        faults.extend(browser.audit(&format!("page{}", path.trim_end_matches('/').replace('/', "-"))).await);
    }
    // A large table repeats the same elements, for which axe-core would need much longer.
    site.status.send_replace(Arc::new(many(1_000, 100, RealserverState::Up)));
    for path in paths {
        browser.open(&site.url(path)).await;
        for screen in [PHONE, DESKTOP] {
            browser.emulate(screen, false).await;
            let found: Vec<String> = browser.examine("layoutFaults()").await;
            faults.extend(found.iter().map(|fault| format!("large {path}: {fault}")));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
