//! The selection of several realservers, and the actions that forms offer.

use std::sync::Arc;

use serde_json::json;

use super::controls::submit_token;
use super::site::{EFFECT, SECRET, Site};
use super::webdriver::Browser;
use crate::status::cluster::NodeState;
use crate::status::sample::Scenario;

/// The values of the checked boxes and radio buttons.
const CHECKED: &str = "return Array.from(document.querySelectorAll('input:checked'), (it) => it.value)";

/// Completes the open form, and returns the one request that has reached the director.
async fn complete(browser: &Browser, site: &mut Site) -> String {
    submit_token(browser, SECRET).await;
    browser.wait_for_text("main", EFFECT).await;
    assert!(site.overrides.is_empty());
    browser.click("main button").await;
    browser.wait_for_text("main", "Done").await;
    site.overrides.try_recv().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium"]
async fn several_realservers_are_drained_with_one_token() {
    let browser = Browser::start().await;
    let mut site = Site::start(Scenario::Healthy).await;
    browser.open(&site.url("/services")).await;
    browser.click("[value='https/web5']").await;
    browser.click("#selection [type=reset]").await;
    browser.wait_for("!document.getElementById('selection').checkVisibility()").await;
    browser.click("[value='https/web1']").await;
    browser.click("[value='api/api2']").await;

    site.status.send_replace(Arc::new(
        Scenario::RealserverDown.with(|status| status.services[0].realservers.reverse()),
    ));
    browser.wait_for_text("#services", "503").await;
    assert_eq!(browser.run(CHECKED).await, json!(["https/web1", "api/api2"]));
    let mut faults = browser.audit("selection").await;

    browser.press("/media").await;
    browser.wait_for("document.querySelectorAll('.service').length === 1").await;
    browser.click("[value='media/media1']").await;
    browser.wait_for_text("#selection", "3 selected").await;
    browser.click("#selection [value=drain]").await;
    assert_eq!(browser.errors().await, [""; 0]);
    submit_token(&browser, "wrong").await;
    browser.wait_for_text("main [role=alert]", "token").await;
    faults.extend(browser.audit("selection-form").await);
    let expected = "Drain api/api2 by alice\nDrain https/web1 by alice\nDrain media/media1 by alice";
    assert_eq!(complete(&browser, &mut site).await, expected);

    browser.disable_scripts().await;
    browser.open(&site.url("/service/media")).await;
    browser.click("[value='media/media1']").await;
    browser.click("[value='media/media2']").await;
    browser.click("#selection [value=enable]").await;
    let expected = "Enable media/media1 by alice\nEnable media/media2 by alice";
    assert_eq!(complete(&browser, &mut site).await, expected);

    browser.open(&site.url("/service/api")).await;
    browser.click("#title .button").await;
    browser.click(".candidates [value='api/api4']").await;
    assert_eq!(complete(&browser, &mut site).await, "Drain api/api4 by alice");
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium"]
async fn a_form_offers_the_action_that_fits_the_state() {
    let browser = Browser::start().await;
    let mut site = Site::start(Scenario::RealserverDown).await;
    site.status.send_replace(Arc::new(Scenario::RealserverDown.with(|status| {
        status.vips[0].moved_to = Some("lb1".into());
        status.cluster.as_mut().unwrap().nodes[2].state = NodeState::Standby;
    })));
    browser.open(&site.url("/")).await;
    assert_eq!(browser.audit("pinned").await, [""; 0]);
    browser.click(".cause [href^='/action/']").await;
    assert_eq!(complete(&browser, &mut site).await, "Enable media/media2 by alice");

    let fields = "return Array.from(document.querySelectorAll('label[id]')).filter((it) => it.checkVisibility()).map((it) => it.id).join()";
    for (path, action, visible) in [
        ("node/lb1", "standby", ""),
        ("node/lb3", "online", ""),
        ("vip/internal", "move", "destination"),
        ("vip/public", "release", ""),
        ("realserver/media/media2", "enable", ""),
        ("realserver/media/media1", "drain", "duration"),
    ] {
        browser.open(&site.url(&format!("/action/{path}"))).await;
        assert_eq!(browser.run(CHECKED).await, json!([action]), "{path}");
        assert_eq!(browser.run(fields).await, visible, "{path}");
    }
    browser.click("[value=weight]").await;
    browser.click("[name=weight]").await;
    browser.press("5").await;
    assert_eq!(complete(&browser, &mut site).await, "Weight(5) media/media1 by alice");
}
