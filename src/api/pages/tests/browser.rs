//! The pages in Chromium.

mod audit;
mod controls;
mod forms;
mod origins;
mod screens;
mod site;
mod webdriver;

use std::net::SocketAddr;

use serde_json::json;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::api::host::{self, KnownNames};

use webdriver::Browser;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium"]
async fn a_page_changes_without_disturbing_its_reader() {
    let (director, status) = watch::channel(Arc::new(rich()));
    let (address, _end) = listen_to(status, &Events::default()).await;
    let browser = Browser::start().await;
    browser.open(&format!("http://{address}/")).await;
    browser.wait_for("lines.length > 0").await;
    let prepare = "document.getElementById('service/http').open = false; \
                   document.getElementById('filter').focus(); scrollTo(0, 300)";
    browser.run(prepare).await;

    let mut changed = with_realserver_down(rich());
    changed.services[1].realservers[0].reason = "another reason".into();
    changed.problems.clear();
    director.send_replace(Arc::new(changed));
    browser.wait_for("document.getElementById('services').textContent.includes('another reason')").await;
    let kept = "return [document.getElementById('service/https').open, document.getElementById('service/http').open, \
                document.activeElement.id, document.getElementById('realserver/https/apache1').textContent.includes('disk')]";
    // A new failure expands its service, and the one that the reader has collapsed stays so.
    assert_eq!(browser.run(kept).await, json!([true, false, "filter", true]));

    browser.run("document.getElementById('filter').value = 'mail2'; document.getElementById('filter').dispatchEvent(new Event('input', { bubbles: true }))").await;
    browser.wait_for("!document.getElementById('realserver/http/apache1')").await;
    let filtered = "return [location.search, document.activeElement.id, !!document.getElementById('realserver/imap/mail2')]";
    assert_eq!(browser.run(filtered).await, json!(["?filter=mail2", "filter", true]));
    assert_eq!(browser.errors().await, Vec::<String>::new());
    let requests = browser.requests().await;
    let mut remote = requests.iter().filter(|url| url.starts_with("http"));
    assert!(remote.all(|url| url.starts_with(&format!("http://{address}/"))), "{requests:?}");

    drop(director);
    browser.wait_for("!document.getElementById('stale').hidden").await;
}

/// Forwards connections to `server` until `has_power` changes. Then they stay open without data, as those to a machine without power.
async fn forward(server: SocketAddr, has_power: watch::Receiver<bool>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut has_power = has_power.clone();
            tokio::spawn(async move {
                let mut server = TcpStream::connect(server).await.unwrap();
                tokio::select! {
                    _ = copy_bidirectional(&mut client, &mut server) => return,
                    () = async { drop(has_power.wait_for(|has_power| !has_power).await) } => {}
                }
                std::future::pending::<()>().await;
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium"]
async fn a_page_notices_that_its_director_lost_power() {
    let (_director, status) = watch::channel(Arc::new(rich()));
    let (server, _end) = listen_to(status, &Events::default()).await;
    let (power, has_power) = watch::channel(true);
    let address = forward(server, has_power).await;
    let browser = Browser::start().await;
    browser.open(&format!("http://{address}/")).await;
    browser.wait_for("lines.length > 0").await;
    assert_eq!(browser.run("return document.getElementById('stale').hidden").await, json!(true));
    power.send_replace(false);
    browser.wait_for("!document.getElementById('stale').hidden").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium"]
async fn a_page_cannot_pass_for_a_program() {
    let status = Router::new().route("/v1/status", get(async || "secret"));
    let names = KnownNames { patterns: vec!["known.test".to_owned()], certificate: None, status: None };
    // The page of a web site has the same origin, but not lvsd's content security policy.
    let site = get(async || Html("<body>"));
    let router = host::require(status, names).route("/", site);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(crate::api::serve(listener, router, crate::api::REMOTE, None, std::future::pending()));

    let browser = Browser::start().await;
    for (name, is_known) in [("known.test", true), ("unknown.test", false)] {
        browser.open(&format!("http://{name}:{port}/")).await;
        let answers =
            browser.run(concat!(include_str!("browser/requests.js"), "return readInAllWays()")).await;
        for (way, answer) in answers.as_object().unwrap() {
            let expected = if is_known { "secret" } else { "lvsd does not know the host name" };
            assert!(answer.as_str().unwrap().starts_with(expected), "{name}, {way}: {answer}");
        }
    }
}
