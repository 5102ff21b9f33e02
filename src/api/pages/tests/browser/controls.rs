//! The pages with a pointer, with a keyboard, and without scripts.

use std::sync::Arc;

use super::site::{EFFECT, SECRET, Site};
use super::webdriver::{Browser, ENTER, LEFT, TAB};
use crate::status::RealserverState;
use crate::status::sample::{Scenario, many};

const COMMAND: &str = "lvsd explain realserver api/api3";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium"]
async fn an_operator_can_follow_a_failure_and_act() {
    let browser = Browser::start().await;
    let mut site = Site::start(Scenario::Healthy).await;
    browser.open(&site.url("/")).await;
    site.status.send_replace(Arc::new(Scenario::RealserverDown.status()));
    browser.wait_for_text("h1", "1 realserver is down").await;
    browser.wait_for_text("[id='service/api'][open]", "503").await;
    use_keyboard(&browser).await;
    use_pointer(&browser).await;
    assert_eq!(browser.errors().await, [""; 0]);
    drain_after_a_wrong_token(&browser, &mut site).await;
    drain_without_scripts(&browser, &mut site).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium"]
async fn the_anchor_of_an_omitted_service_leads_to_its_page() {
    let browser = Browser::start().await;
    let site = Site::start(Scenario::Healthy).await;
    site.status.send_replace(Arc::new(many(60, 60, RealserverState::Up)));
    browser.open(&site.url("/#service/service-58")).await;
    browser.wait_for_text("h1", "service service-58").await;
    browser.disable_scripts().await;
    browser.open(&site.url("/#service/service-59")).await;
    browser.click("[href='/service/service-59']").await;
    browser.wait_for_text("h1", "service service-59").await;
}

/// Presses the tab key until an element has the focus, which must be visible all the way.
async fn tab_to(browser: &Browser, selector: &str) {
    for _ in 0..60 {
        browser.press(TAB).await;
        assert_ne!(
            browser.run("return getComputedStyle(document.activeElement).outlineStyle").await,
            "none",
            "before {selector}"
        );
        if browser.run(&format!("return document.activeElement.matches({selector:?})")).await == true {
            return;
        }
    }
    panic!("the tab key does not reach {selector}");
}

async fn use_keyboard(browser: &Browser) {
    browser.press("/").await;
    assert_eq!(browser.run("return document.activeElement.id").await, "filter");
    tab_to(browser, ".copy").await;
    browser.press(ENTER).await;
    browser.wait_for_clipboard(COMMAND).await;
    tab_to(browser, ".plot").await;
    let latest = browser.wait_for_text("output", "https 420").await;
    browser.press(LEFT).await;
    assert!(browser.wait_for_text("output", "https").await < latest, "the text begins with an earlier time");
    tab_to(browser, "[id='service/https'] summary").await;
    browser.press(ENTER).await;
    browser.wait_for_text("[id='service/https'][open]", "web5").await;
}

async fn use_pointer(browser: &Browser) {
    browser.point_at(".plot").await;
    // The middle of the quarter of an hour before 02:00.
    assert!(browser.wait_for_text("output", " 01:52:").await.contains("total"));
    browser.click(".cause + .cause .copy").await;
    browser.wait_for_clipboard(&browser.wait_for_text(".cause + .cause .command code", "media2").await).await;
    assert_eq!(browser.run("return document.querySelector('output').textContent").await, "");
}

pub(super) async fn submit_token(browser: &Browser, secret: &str) {
    browser.click("[name=token]").await;
    browser.press(&format!("{secret}{ENTER}")).await;
}

async fn drain_after_a_wrong_token(browser: &Browser, site: &mut Site) {
    browser.click("[href='/action/realserver/api/api3']").await;
    submit_token(browser, "wrong").await;
    browser.wait_for_text("main [role=alert]", "token").await;
    let mut faults = browser.audit("action-refused").await;
    submit_token(browser, SECRET).await;
    browser.wait_for_text("main", EFFECT).await;
    faults.extend(browser.audit("action-predicted").await);
    assert!(site.overrides.is_empty());
    browser.click("main button").await;
    browser.wait_for_text("main", "Done").await;
    faults.extend(browser.audit("action-done").await);
    assert_eq!(site.overrides.try_recv().unwrap(), "Drain api/api3 by alice");
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

async fn drain_without_scripts(browser: &Browser, site: &mut Site) {
    browser.disable_scripts().await;
    browser.click("main [href='/']").await;
    assert!(!browser.wait_for_text(".cause", COMMAND).await.contains("Copy"), "a button that cannot work");
    browser.click("[id='service/https'] summary").await;
    browser.click("[href='/action/realserver/https/web1']").await;
    submit_token(browser, SECRET).await;
    browser.wait_for_text("main", EFFECT).await;
    browser.click("main button").await;
    browser.wait_for_text("main", "Done").await;
    assert_eq!(site.overrides.try_recv().unwrap(), "Drain https/web1 by alice");
}
