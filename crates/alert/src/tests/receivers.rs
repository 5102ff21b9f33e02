//! The requests that webhooks get, and what lvsd reports of their answers.

use std::convert::Infallible;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::{Json, Router};
use config::WebhookFormat;
use futures_util::stream;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::delivery::message;
use super::{Clock, ORIGIN, sample, seconds, started};
use crate::reason::publishable;
use crate::webhook::body;

/// Returns the address.
async fn serve(router: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    address
}

/// Returns the URL of a webhook that accepts everything, and its requests.
pub(super) async fn recorder() -> (String, mpsc::UnboundedReceiver<(HeaderMap, Value)>) {
    let (sender, requests) = mpsc::unbounded_channel();
    let record = async move |headers: HeaderMap, Json(body): Json<Value>| drop(sender.send((headers, body)));
    (format!("http://{}/", serve(Router::new().fallback(record)).await), requests)
}

fn secret_file(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    fs::write(&file, format!("{text}\n")).unwrap();
    file
}

#[tokio::test]
async fn pagerduty_gets_a_trigger_and_its_end_with_secrets_from_files() {
    let (url, mut requests) = recorder().await;
    let files = [url.as_str(), "R0UTING", "Bearer t0ken"].map(secret_file);
    let [url, key, token] = files.each_ref().map(|file| format!("{{ file = '{}' }}", file.path().display()));
    let mut alerts = started(&format!(
        "[[alert]]\nwebhook = {url}\nformat = 'pagerduty'\nrouting_key = {key}\nheaders = {{ Authorization = {token} }}"
    ));
    let clock = Clock::start();
    alerts.observe(&clock.after(seconds(0)), &[sample("http", &[("web2", "no route")], 1)], None);
    alerts.observe(&clock.after(seconds(1)), &[sample("http", &[], 0)], None);
    let (headers, trigger) = requests.recv().await.unwrap();
    assert_eq!(headers["authorization"], "Bearer t0ken");
    // The SHA-256 of {"alertname":"lvsd_down","node":"litsha21","service":"http"}.
    let key = "lvsd-c4650847340655e71d0243bb4b7e2d7dd0052ab90e6e6ec4307aaba911507c0a";
    let expected = json!({
        "routing_key": "R0UTING", "dedup_key": key, "event_action": "trigger", "client": "lvsd",
        "payload": {
            "summary": "http: realservers fail: web2", "source": "litsha21", "severity": "critical",
            "timestamp": "2026-11-20T08:59:50.000Z", "component": "http", "group": "web", "class": "down",
            "custom_details": { "detail": "web2: L4CON no route" },
        },
    });
    assert_eq!(trigger, expected);
    let end = json!({ "routing_key": "R0UTING", "dedup_key": key, "event_action": "resolve" });
    assert_eq!(requests.recv().await.unwrap().1, end);
}

#[test]
fn the_answer_of_a_realserver_stays_text_in_a_chat() {
    let mut message = message("http");
    message.text.detail = "``` <!channel> & [a](b)".to_owned();
    let text = "```\nhttp: realservers fail: web1\n''' &lt;!channel&gt; &amp; [a](b)\n```\n\
                Reported by litsha21 at 2026-11-20 08:59:50 UTC.";
    assert_eq!(body(&WebhookFormat::Slack, ORIGIN, &message), json!({ "text": text }));
    let teams = body(&WebhookFormat::Teams, ORIGIN, &message);
    let card = &teams["attachments"][0];
    assert_eq!(teams["type"], "message");
    assert_eq!(card["contentType"], "application/vnd.microsoft.card.adaptive");
    let run = json!({ "type": "TextRun", "text": message.text.detail, "weight": "default" });
    assert_eq!(card["content"]["body"][1], json!({ "type": "RichTextBlock", "inlines": [run] }));
}

#[test]
fn a_large_outage_fits_into_a_chat() {
    for (format, character) in [(WebhookFormat::Slack, "&"), (WebhookFormat::Teams, "\u{1f525}")] {
        let mut message = message("http");
        message.text.summary = character.repeat(1000);
        message.text.detail = format!("{}\n", message.text.summary).repeat(100);
        let body = body(&format, ORIGIN, &message).to_string();
        assert!(body.len() < 16_383 && body.contains("and 88 more"), "{format:?}: {}", body.len());
    }
}

#[tokio::test]
async fn a_test_reaches_each_recipient_once_and_reports_each_result() {
    let (url, mut requests) = recorder().await;
    let refusing = serve(Router::new().fallback(async || (StatusCode::NOT_FOUND, "no_service\n"))).await;
    let good = format!("[[alert]]\nwebhook = '{url}'\nperiod = 'none'\n");
    let alerts = started(&format!("{good}{good}[[alert]]\nwebhook = 'http://{refusing}/services/T0'"));
    let delivered = "alert 1, the webhook at 127.0.0.1: delivered";
    let failed = "alert 3, the webhook at 127.0.0.1: failed: it answered 404 Not Found: no_service";
    assert_eq!(alerts.test().await, Err(format!("{delivered}\n{failed}")));
    assert_eq!(requests.recv().await.unwrap().1["occasion"], "test");
    assert!(requests.is_empty());
    assert_eq!(started(&good).test().await.unwrap(), delivered);
    assert!(started("").test().await.unwrap_err().contains("no [[alert]]"));
}

#[tokio::test]
async fn the_reason_of_a_webhook_is_short_text_without_secrets() {
    let echo = async |uri: Uri, headers: HeaderMap, Json(body): Json<Value>| {
        let text = format!(
            "\x1b{uri}\r\n{:?} {:?} {} ",
            headers["authorization"], headers["x-key"], body["routing_key"]
        );
        (StatusCode::BAD_REQUEST, Body::from_stream(stream::repeat(Ok::<_, Infallible>(text))))
    };
    let address = serve(Router::new().fallback(echo)).await;
    let alerts = started(&format!(
        "[[alert]]\nwebhook = 'http://me:first@{address}/hooks/second?sig=third'\nformat = 'pagerduty'\n\
         routing_key = 'fourth'\nheaders = {{ X-Key = 'fifth' }}"
    ));
    let report = alerts.test().await.unwrap_err();
    let expected = "400 Bad Request: \u{fffd}/hooks/REDACTED?sig=REDACTED \"Basic REDACTED=\" \"REDACTED\" \"REDACTED\" ";
    assert!(report.contains(expected) && report.len() < 500, "{report}");
}

#[tokio::test]
async fn a_mail_server_gets_the_password_of_a_file_and_cannot_publish_it() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let file = secret_file("p@ss%41");
    let alerts = started(&format!(
        "[[alert]]\nmail = 'ops@example.com'\nsmtp = 'smtp://me@example.com@{address}'\npassword_file = '{}'",
        file.path().display()
    ));
    let test = alerts.test();
    let mut client = BufReader::new(listener.accept().await.unwrap().0);
    let mut command = String::new();
    for answer in ["220 localhost\r\n", "250-localhost\r\n250 AUTH PLAIN\r\n"] {
        client.write_all(answer.as_bytes()).await.unwrap();
        command.clear();
        client.read_line(&mut command).await.unwrap();
    }
    // Base64 of "\0me@example.com\0p@ss%41".
    assert_eq!(command, "AUTH PLAIN AG1lQGV4YW1wbGUuY29tAHBAc3MlNDE=\r\n");
    client.write_all(format!("535 wrong: {command}").as_bytes()).await.unwrap();
    drop(client);
    let report = test.await.unwrap_err();
    assert!(report.ends_with("wrong: AUTH PLAIN REDACTED="), "{report}");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_shortened_or_escaped_secret_is_hidden(
        token in "[a-zA-Z0-9]{24}",
        length in 12..=24_usize,
        before in "(?s).{0,40}(/|%2F|%252F|&#47;|\\\\u002f)",
        after in "(?s).{0,400}",
    ) {
        let reason = publishable(&format!("{before}{}{after}", &token[..length]), &[format!("/hooks/{token}")]);
        prop_assert!(!reason.contains(&token[2..10]) && !reason.contains(char::is_control), "{reason}");
    }
}
