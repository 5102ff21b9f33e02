use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::post;
use config::{Action, Alert, Config, Mail, Occasion, Program, Secret, WebhookFormat};
use fixtures::releases::{assert_still_true, values};
use serde_json::{Value, json};
use support::events::{Events, Kind};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::{Clock, ORIGIN, alert, config, observe, sample, seconds, with_alerts};
use crate::message::Message;
use crate::mon::{arguments, environment, input};
use crate::queue::{Delivery, Envelope, MAX_WAITING, Queue};
use crate::send::Sender;
use crate::{Alerts, webhook};

fn program(name: &str, arguments: &[&str]) -> Action {
    let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/tests/programs");
    Action::Program(Program {
        path: directory.join(name),
        arguments: arguments.iter().map(|&argument| argument.to_owned()).collect(),
        user: None,
    })
}

fn webhook(url: &str) -> Action {
    config(&format!("[[alert]]\nwebhook = '{url}'")).alerts.remove(0).action
}

/// The messages about a start, an outage of a minute in which a second realserver fails, and its end.
fn example(alert: &Alert) -> Vec<Delivery> {
    let clock = Clock::start();
    let mut alerts = with_alerts(std::slice::from_ref(alert));
    let refused = ("web1", "connection refused");
    let timeline: [(_, &[_]); 4] =
        [(0, &[]), (6, &[refused]), (36, &[refused, ("web2", "no route")]), (66, &[])];
    let messages = |(second, failing)| {
        observe(&mut alerts, &clock.after(seconds(second)), &[sample("http", failing, 1)])
    };
    timeline.into_iter().flat_map(messages).collect()
}

#[test]
fn compatibility_facts_are_still_true() {
    assert_still_true("programs.txt", "alert ", facts());
    assert_still_true("programs.txt", "webhook ", facts());
}

/// What the example tells programs and webhooks.
fn facts() -> impl Iterator<Item = String> {
    let alert = Alert {
        on: [Occasion::Down, Occasion::Up, Occasion::Startup].into(),
        every: Some(seconds(600)),
        ..alert()
    };
    example(&alert).into_iter().flat_map(|Delivery { alert, message }| {
        let occasion = message.occasion.name();
        let program = [arguments(&alert, &message, &["-q".to_owned()]).join(" "), input(&message)];
        let program = program
            .into_iter()
            .chain(environment(&message).into_iter().map(|(name, value)| name + "=" + &value));
        let program = program.map(move |text| format!("alert program {occasion} {text:?}"));
        let webhook =
            values(&webhook::body(&WebhookFormat::Lvsd, ORIGIN, &message), &format!("webhook {occasion} "));
        program.chain(webhook)
    })
}

/// Waits until a file exists and reads it.
async fn read(path: &Path) -> String {
    loop {
        match std::fs::read_to_string(path) {
            Ok(text) => return text,
            Err(_) => sleep(Duration::from_millis(10)).await,
        }
    }
}

#[tokio::test]
async fn alert_programs_get_the_arguments_and_environment_of_mon() {
    let directory = tempfile::tempdir().unwrap();
    let note = directory.path().join("note");
    let path = note.to_str().unwrap();
    let sender = Sender::start("litsha21", Events::default(), None).unwrap();
    let alert = Alert {
        on: [Occasion::Down, Occasion::Up, Occasion::Startup].into(),
        action: program("dump.alert", &["-q", "two words", path]),
        every: Some(seconds(600)),
        ..alert()
    };
    // As `dump.alert` writes it: the arguments, the environment with `|` for the ends of lines, standard input.
    let expected = [
        format!(
            "<-s><http><-g><web><-h><web1 web2><-t><1795165190><-l><600><-q><two words><{path}>
MON_ALERTTYPE=startup
MON_DESCRIPTION=web http
MON_FIRST_SUCCESS=1795165190
MON_GROUP=web
MON_LAST_OUTPUT=
MON_LAST_SUCCESS=1795165190
MON_LAST_SUMMARY=
MON_OPSTATUS=7
MON_RETVAL=0
MON_SERVICE=http
"
        ),
        format!(
            "<-s><http><-g><web><-h><web1 web2><-t><1795165196><-l><600><-q><two words><{path}>
MON_ALERTTYPE=failure
MON_DESCRIPTION=web http
MON_FIRST_FAILURE=1795165196
MON_FIRST_SUCCESS=1795165190
MON_GROUP=web
MON_LAST_FAILURE=1795165196
MON_LAST_OUTPUT=web1|web1: L4CON connection refused|
MON_LAST_SUCCESS=1795165190
MON_LAST_SUMMARY=web1
MON_OPSTATUS=0
MON_RETVAL=1
MON_SERVICE=http
web1
web1: L4CON connection refused
"
        ),
        format!(
            "<-s><http><-g><web><-h><web1 web2><-t><1795165226><-l><600><-q><two words><{path}>
MON_ALERTTYPE=failure
MON_DESCRIPTION=web http
MON_FIRST_FAILURE=1795165196
MON_FIRST_SUCCESS=1795165190
MON_GROUP=web
MON_LAST_FAILURE=1795165226
MON_LAST_OUTPUT=web1 web2|web1: L4CON connection refused|web2: L4CON no route|
MON_LAST_SUCCESS=1795165190
MON_LAST_SUMMARY=web1 web2
MON_OPSTATUS=0
MON_RETVAL=1
MON_SERVICE=http
web1 web2
web1: L4CON connection refused
web2: L4CON no route
"
        ),
        // The last failure.
        format!(
            "<-s><http><-g><web><-h><web1 web2><-t><1795165256><-l><600><-u><-q><two words><{path}>
MON_ALERTTYPE=up
MON_DESCRIPTION=web http
MON_FIRST_FAILURE=1795165196
MON_FIRST_SUCCESS=1795165256
MON_GROUP=web
MON_LAST_FAILURE=1795165226
MON_LAST_OUTPUT=web1 web2|web1: L4CON connection refused|web2: L4CON no route|
MON_LAST_SUCCESS=1795165256
MON_LAST_SUMMARY=web1 web2
MON_OPSTATUS=1
MON_RETVAL=0
MON_SERVICE=http
web1 web2
web1: L4CON connection refused
web2: L4CON no route
"
        ),
    ];
    let deliveries = example(&alert);
    assert_eq!(deliveries.len(), expected.len());
    sender.configure(&Config { alerts: vec![alert], ..Config::default() });
    for (delivery, expected) in deliveries.into_iter().zip(expected) {
        sender.send(delivery);
        assert_eq!(read(&note).await, expected);
        std::fs::remove_file(&note).unwrap();
    }
}

#[test]
fn overlong_arguments_and_variables_are_truncated() {
    let mut message = message("http");
    message.text.summary = "é".repeat(100_000);
    message.realservers = vec!["x".repeat(64); 4000];
    let variables = environment(&message);
    let summary = variables.iter().find(|(name, _)| name == "MON_LAST_SUMMARY").unwrap();
    assert_eq!(summary.1, "é".repeat(32 * 1024));
    assert!(arguments(&alert(), &message, &[]).iter().all(|argument| argument.len() <= 64 * 1024));
}

fn envelope(alert: &Arc<Alert>, service: &str) -> Envelope {
    Delivery { alert: Arc::clone(alert), message: message(service) }.envelopes().next().unwrap()
}

pub(super) fn message(service: &str) -> Message {
    let clock = Clock::start();
    let samples = [sample(service, &[("web1", "connection refused")], 1)];
    observe(&mut with_alerts(&[alert()]), &clock.after(seconds(0)), &samples).remove(0).message
}

/// A webhook that fails at the first call.
async fn listen() -> (u16, mpsc::UnboundedReceiver<Value>) {
    let (sender, received) = mpsc::unbounded_channel();
    let state = Arc::new(std::sync::atomic::AtomicU32::new(0));
    let receive = move |Json(call): Json<Value>| async move {
        sender.send(call).unwrap();
        match state.fetch_add(1, std::sync::atomic::Ordering::Relaxed) {
            0 => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::NO_CONTENT,
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let app = Router::new().route("/secret", post(receive));
    tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
    (port, received)
}

#[tokio::test]
async fn a_webhook_gets_json_and_is_retried_after_an_error() {
    let (port, mut received) = listen().await;
    let action = webhook(&format!("http://127.0.0.1:{port}/secret"));
    let mut alerts = Alerts::new("litsha21", Events::default());
    alerts.reload(&Config { alerts: vec![Alert { action, ..alert() }], ..Config::default() });
    let clock = Clock::start();
    let down = sample("http", &[("web2", "no route")], 1);
    alerts.observe(&clock.after(seconds(0)), &[down], None);
    alerts.observe(&clock.after(seconds(1)), &[sample("http", &[], 0)], None);
    let mut expected = json!({
        "node": "litsha21",
        "occasion": "down",
        "service": "http",
        "group": "web",
        "services": 1,
        "at": "2026-11-20T08:59:50Z",
        "summary": "web2",
        "detail": "web2: L4CON no route\n",
        "realservers": ["web1", "web2"],
        "failing": [{ "name": "web2", "code": "L4CON", "detail": "no route" }],
        "first_failure": "2026-11-20T08:59:50Z",
        "last_failure": "2026-11-20T08:59:50Z",
        "first_success": null,
        "last_success": null,
    });
    for _ in 0..2 {
        assert_eq!(received.recv().await.unwrap(), expected);
    }
    // The message about the end is sent after that about the failure.
    expected["occasion"] = json!("up");
    expected["at"] = json!("2026-11-20T08:59:51Z");
    expected["failing"] = json!([]);
    expected["first_success"] = json!("2026-11-20T08:59:51Z");
    expected["last_success"] = json!("2026-11-20T08:59:51Z");
    assert_eq!(received.recv().await.unwrap(), expected);
}

#[tokio::test]
async fn failed_deliveries_are_reported_without_secrets() {
    let (port, _received) = listen().await;
    let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port();
    let events = Events::default();
    let sender = Sender::start("litsha21", events.clone(), None).unwrap();
    let table = [
        (program("broken.alert", &[]), "broken.alert (http down): exit status 3: \"no modem\""),
        (program("broken.alert", &["no modem"]), "broken.alert (http down): exit status 3: \"REDACTED\""),
        (program("absent.alert", &[]), "absent.alert (http down): could not be started: failed to execute"),
        (
            webhook(&format!("http://127.0.0.1:{port}/wrong")),
            "the webhook at 127.0.0.1 (http down): it answered 404 Not Found",
        ),
        (
            webhook(&format!("http://127.0.0.1:{closed}/secret")),
            "the webhook at 127.0.0.1 (http down): error sending request: client error \
             (Connect): tcp connect error: Connection refused",
        ),
        (
            webhook(&format!("https://127.0.0.1:{port}/secret")),
            "the webhook at 127.0.0.1 (http down): peer does not speak TLS",
        ),
    ];
    let message = message("http");
    let alerts = table.each_ref().map(|(action, _)| Alert { action: action.clone(), ..alert() });
    sender.configure(&Config { alerts: alerts.to_vec(), ..Config::default() });
    for alert in alerts.map(Arc::new) {
        sender.send(Delivery { alert, message: message.clone() });
    }
    events.wait_after(table.len() as u64 - 1).await;
    let errors: Vec<String> = events.since(0).into_iter().map(|event| event.what).collect();
    for (_, expected) in table {
        assert!(errors.iter().any(|error| error.contains(expected)), "{expected}\n{errors:#?}");
    }
    assert!(errors.iter().all(|error| !error.contains("secret")), "{errors:#?}");
}

#[test]
fn a_full_queue_drops_the_oldest_and_each_service_keeps_its_order() {
    let alert = Arc::new(alert());
    let mut queue = Queue::default();
    let mut push = |service| queue.push(envelope(&alert, service));
    assert!(push("a").is_none());
    assert!((1..MAX_WAITING).all(|_| push("b").is_none()));
    assert_eq!(push("c").unwrap().message.service, "a");
    let first = queue.start_next().unwrap();
    assert_eq!(first.message.service, "b");
    assert_eq!(queue.start_next().unwrap().message.service, "c");
    queue.finish(&first.key());
    assert_eq!(queue.start_next().unwrap().message.service, "b");
}

#[test]
fn messages_keep_their_order_when_their_alert_changes() {
    let mut queue = Queue::default();
    for alert in [alert(), Alert { every: Some(seconds(60)), ..alert() }] {
        queue.push(envelope(&Arc::new(alert), "a"));
    }
    assert!(queue.start_next().is_some() && queue.start_next().is_none());
}

#[test]
fn a_slow_recipient_does_not_block_others() {
    let mut queue = Queue::default();
    let [slow, quick] =
        ["slow", "quick"].map(|name| Arc::new(Alert { action: program(name, &[]), ..alert() }));
    // A different alert with the same recipient.
    let again = Arc::new(Alert { every: Some(seconds(60)), ..(*slow).clone() });
    for (alert, service) in [(&slow, "a"), (&again, "b"), (&slow, "c"), (&again, "d"), (&quick, "e")] {
        queue.push(envelope(alert, service));
    }
    let mut started: Vec<Envelope> = std::iter::from_fn(|| queue.start_next()).collect();
    started.sort_by_key(|envelope| envelope.message.service.clone());
    let services: Vec<&str> = started.iter().map(|delivery| delivery.message.service.as_str()).collect();
    assert_eq!(services, ["a", "b", "e"]);
    queue.finish(&started[0].key());
    assert_eq!(queue.start_next().unwrap().message.service, "c");
}

/// Accepts one mail, and returns the addresses of the envelope and the content.
async fn receive_mail(listener: TcpListener) -> (Vec<String>, String) {
    let (stream, _) = listener.accept().await.unwrap();
    let mut stream = BufReader::new(stream);
    let mut envelope = Vec::new();
    let mut content = None;
    stream.write_all(b"220 mail.example.com\r\n").await.unwrap();
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.unwrap();
        let answer: &[u8] = match (&mut content, line.trim_end()) {
            (Some(content), ".") => {
                stream.write_all(b"250 accepted\r\n").await.unwrap();
                return (envelope, std::mem::take(content));
            }
            (Some(content), text) => {
                content.push_str(text);
                content.push('\n');
                continue;
            }
            (None, "DATA") => {
                content = Some(String::new());
                b"354 go on\r\n"
            }
            (None, command) => {
                envelope.extend(command.split_once(':').map(|(_, address)| address.to_owned()));
                b"250 ok\r\n"
            }
        };
        stream.write_all(answer).await.unwrap();
    }
}

#[tokio::test]
async fn mail_says_what_has_happened() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("smtp://{}", listener.local_addr().unwrap());
    let to = vec!["ops@example.com".parse().unwrap(), "Boss <boss@example.com>".parse().unwrap()];
    let action =
        Action::Mail(Mail { to, from: None, server: Secret::new(server.parse().unwrap()), password: None });
    let on = [Occasion::Event(Kind::VipMoved)].into();
    let events = Events::default();
    let mut alerts = Alerts::new("litsha21", events.clone());
    alerts.reload(&Config { alerts: vec![Alert { on, action, ..alert() }], ..Config::default() });
    events.record(Kind::VipMoved, "vip web", "moved to litsha21: it had no owner", "cluster");
    alerts.observe(&Clock::start().after(seconds(0)), &[], None);
    let (envelope, content) = receive_mail(listener).await;
    assert_eq!(envelope[0].split_whitespace().next(), Some("<lvsd@litsha21>"));
    assert!(
        envelope[1..] == ["<ops@example.com>"] || envelope[1..] == ["<boss@example.com>"],
        "{envelope:?}"
    );
    for line in [
        "From: lvsd@litsha21",
        "To: ops@example.com, Boss <boss@example.com>",
        "Subject: vip web: moved to litsha21: it had no owner",
    ] {
        assert!(content.lines().any(|other| other == line), "{line} is not in {content}");
    }
    assert!(content.contains("\n\nvip web: moved to litsha21: it had no owner\n"), "{content}");
}
