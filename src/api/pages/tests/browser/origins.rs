//! A page of another origin can neither trigger nor frame an action, even if it knows a token.

use std::future::pending;

use axum::Router;
use axum::response::Html;
use axum::routing::get;
use tokio::net::TcpListener;

use super::site::{EFFECT, SECRET, Site};
use super::webdriver::Browser;
use crate::api::{REMOTE, serve};
use crate::status::sample::Scenario;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium"]
async fn another_origin_can_neither_drain_nor_frame() {
    let browser = Browser::start().await;
    let mut site = Site::start(Scenario::Healthy).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(serve(
        listener,
        Router::new().route("/", get(async || Html("<body>"))),
        REMOTE,
        None,
        pending(),
    ));
    let call =
        async |call: &str| browser.run(&format!("{}\nreturn {call}", include_str!("origins.js"))).await;

    let form = site.url("/action/realserver/api/api1");
    let route = site.url("/v1/realserver?service=api&realserver=api2&override=drain");
    let submit = format!("post('{route}', '{SECRET}')");
    let predict = format!("submit('{form}', {{ action: 'drain', token: '{SECRET}' }})");
    browser.open(&form).await;
    call(&predict).await;
    browser.wait_for_text("main", EFFECT).await;
    let ticket = browser.run("return document.querySelector('[name=ticket]').value").await;
    let confirm = format!("submit('{form}', {{ ticket: {ticket} }})");

    // For a browser, another port is the same site, and another name is not.
    for other in [format!("http://127.0.0.1:{port}/"), format!("http://other.test:{port}/")] {
        browser.open(&other).await;
        assert_eq!(call(&submit).await, false);
        for url in [&form, &site.url("/")] {
            call(&format!("frame('{url}')")).await;
            browser.wait_for_error("frame-ancestors 'none'").await;
        }
        for submission in [&predict, &confirm] {
            browser.open(&other).await;
            call(submission).await;
            browser.wait_for_text("body", "a page of another origin").await;
        }
    }
    assert!(site.overrides.is_empty());

    // The same requests succeed from lvsd's own page.
    browser.open(&form).await;
    assert_eq!(call(&submit).await, true);
    call(&confirm).await;
    browser.wait_for_text("main", "Done").await;
    for expected in ["Drain api/api2 by alice", "Drain api/api1 by alice"] {
        assert_eq!(site.overrides.try_recv().unwrap(), expected);
    }
}
