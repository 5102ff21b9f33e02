//! What a director delivers for another one.

use std::sync::Arc;

use config::{Action, Alert, Config, Occasion, Period, Program};
use failover::NodeId;
use failover::keys::KeyRing;
use healthcheck::{Group, User};
use model::{Call, Pseudonyms};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use support::events::{Events, Kind};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};

use super::delivery::message;
use super::{alert, config, name};
use crate::callee;
use crate::configured::Configured;
use crate::message::{self, Message};
use crate::relay::{Refusal, Request};

fn pseudonyms() -> Pseudonyms {
    let keys = KeyRing::parse("auth 1\n1 sha256 0123456789abcdef0123456789abcdef\n").unwrap();
    Pseudonyms::new(&keys, "one", NodeId::new(0).unwrap())
}

fn configured(alerts: &[Alert]) -> Configured {
    Configured::new(&Config { alerts: alerts.to_vec(), ..config("") })
}

/// The request of the director `a` for the last of its alerts.
fn request(alerts: &[Alert], message: &Message) -> Value {
    let configured = configured(alerts);
    json!(Request::new("a", configured.recipients.last().unwrap(), message, &configured, &pseudonyms()))
}

/// The position of the alert that delivers the request.
fn chosen(alerts: &[Alert], request: &Value) -> Result<usize, Refusal> {
    let request = Request::read(request.to_string().as_bytes(), "a")?;
    let recipient = request.recipient(&configured(alerts), &pseudonyms())?;
    Ok(alerts.iter().position(|alert| *alert == *recipient.alert).unwrap())
}

fn run_as(user: &str) -> Alert {
    let group = Group { name: None, gid: 1 };
    let user = Some(User { name: user.to_owned(), uid: 1, group, other_groups: Vec::new() });
    Alert {
        action: Action::Program(Program { path: "/bin/true".into(), arguments: Vec::new(), user }),
        ..alert()
    }
}

fn event(kind: Kind, object: &str) -> Message {
    let events = Events::default();
    events.record(kind, object, "summary\x1b\ndetail\0", "check");
    Message::event(&events.latest(1)[0])
}

#[test]
fn a_request_must_have_the_names_that_lvsd_would_send() {
    let table = [
        ("/node", json!("A"), Ok(0)),
        ("/node", json!("b"), Err(Refusal::Sender)),
        ("/message", json!(1), Err(Refusal::Unreadable)),
        ("/message/occasion", json!("test"), Err(Refusal::Unwanted)),
        ("/message/is_repetition", json!(true), Err(Refusal::Unwanted)),
        ("/message/service", json!("other"), Err(Refusal::Unwanted)),
        ("/message/group", json!("other"), Err(Refusal::Unwanted)),
        ("/message/services", json!(0), Err(Refusal::Name)),
        ("/message/services", json!(2), Err(Refusal::Name)),
        ("/message/realservers/0", json!("[2001:db8::1]:80"), Ok(0)),
        ("/message/realservers/0", json!("a;b"), Err(Refusal::Name)),
    ];
    for (field, value, expected) in table {
        let mut request = request(&[alert()], &message("http"));
        *request.pointer_mut(field).unwrap() = value;
        assert_eq!(chosen(&[alert()], &request), expected, "{request}");
    }
}

#[test]
fn a_request_must_meet_the_conditions_of_the_alert() {
    let on = |kind| Alert { on: [Occasion::Event(kind)].into(), ..alert() };
    let digest = message::limit(&alert(), vec![message("http"); 12]).pop().unwrap();
    let incidents = "[[alert]]\nwebhook = 'https://example.com'\nformat = 'alertmanager'\non = ['down']";
    let expired = Kind::ConnectionsExpired;
    let unwanted = Err(Refusal::Unwanted);
    let table = [
        ("occasion", on(Kind::VipMoved), message("http"), unwanted),
        ("services", Alert { services: Some([name("other")].into()), ..alert() }, message("http"), unwanted),
        ("period", Alert { period: Period::parse("none").unwrap(), ..alert() }, message("http"), unwanted),
        ("event of one director", on(Kind::VipFault), event(Kind::VipFault, "vip web"), unwanted),
        ("event of all", on(expired), event(expired, "http (tcp 192.0.2.1:80)"), Ok(0)),
        ("object", on(expired), event(expired, "a;b"), Err(Refusal::Name)),
        ("digest", alert(), digest, Ok(0)),
        (
            "end",
            config(incidents).alerts.remove(0),
            Message { occasion: Occasion::Up, ..message("gone") },
            Ok(0),
        ),
    ];
    for (case, alert, message, expected) in table {
        let alerts = [alert];
        assert_eq!(chosen(&alerts, &request(&alerts, &message)), expected, "{case}");
    }
}

#[test]
fn a_request_selects_the_user_the_mail_server_and_the_secrets() {
    let pair = |keys: &str| {
        config(&["one", "two"].map(|it| format!("[[alert]]\n{}\n", keys.replace('*', it))).concat()).alerts
    };
    let unknown = Err(Refusal::Recipient);
    let table = [
        (vec![run_as("root"), run_as("two")], unknown),
        (pair("webhook = 'https://example.com'\nheaders = { X-Key = '*' }"), unknown),
        (pair("webhook = 'https://example.com'\nformat = 'pagerduty'\nrouting_key = '*'"), unknown),
        (pair("mail = 'ops@example.com'\nsmtp = 'smtps://me:*@example.com'"), Ok(0)),
    ];
    for (alerts, with_first_only) in table {
        let request = request(&alerts, &message("http"));
        assert_eq!(chosen(&alerts, &request), Ok(1), "{alerts:?}");
        assert_eq!(chosen(&alerts[..1], &request), with_first_only, "{alerts:?}");
        assert!(!request.to_string().contains("two"));
        assert_eq!(request["recipient"] == json!(vec![0; 32]), with_first_only.is_err());
    }
}

fn of_earlier_release(mut request: Value) -> Value {
    request.as_object_mut().unwrap().remove("identity");
    request["message"].as_object_mut().unwrap().remove("is_repetition");
    request
}

#[test]
fn earlier_releases_name_recipients_by_a_hash() {
    let mut alerts =
        config("[[alert]]\nwebhook = 'https://example.com/a'\n[[alert]]\nmail = 'ops@example.com'").alerts;
    alerts.push(run_as("one"));
    let earlier = |index| of_earlier_release(request(&alerts[..=index], &message("http")));
    for (index, name) in ["https://example.com/a", "ops@example.com", "/bin/true\0"].iter().enumerate() {
        assert_eq!(earlier(index)["recipient"], json!(Sha256::digest(name).to_vec()));
        assert_eq!(chosen(&alerts, &earlier(index)), Ok(index));
    }
    assert_eq!(chosen(&[run_as("root"), run_as("one")], &earlier(2)), Err(Refusal::Ambiguous));
}

#[test]
fn texts_lose_control_characters_and_the_excerpts_of_earlier_releases() {
    let current = request(&[alert()], &event(Kind::Refused, "/etc/lvsd/lvsd.toml"));
    for (request, expected) in [
        (of_earlier_release(current.clone()), ("the file was refused", "")),
        (current, ("summary\u{fffd}", "detail\u{fffd}")),
    ] {
        let text = Request::read(request.to_string().as_bytes(), "a").unwrap().message.text;
        assert_eq!((text.summary.as_str(), text.detail.as_str()), expected);
    }
}

#[tokio::test]
async fn deliveries_for_a_director_are_bounded_and_recorded() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let alerts = config(&format!("[[alert]]\nwebhook = 'http://{}'", listener.local_addr().unwrap())).alerts;
    let (events, (calls, incoming)) = (Events::default(), mpsc::channel(8));
    tokio::spawn(callee::serve(incoming, watch::channel(Arc::new(configured(&alerts))).1, events.clone()));
    let call = || {
        let (reply, answer) = oneshot::channel();
        let request = request(&alerts, &message("http")).to_string().into();
        assert!(
            calls.try_send(Call { caller: "a".to_owned(), pseudonyms: pseudonyms(), request, reply }).is_ok()
        );
        async { String::from_utf8(answer.await.unwrap()).unwrap() }
    };
    let respond = async |status: &str| {
        let mut client = listener.accept().await.unwrap().0;
        client.read_u8().await.unwrap();
        client
            .write_all(format!("HTTP/1.1 {status}\r\nContent-Length: 7\r\n\r\nprivate").as_bytes())
            .await
            .unwrap();
        client
    };
    let last_event = || events.latest(1).pop().map(|it| format!("{}: {}", it.kind, it.what)).unwrap();

    let [first, second, third] = [call(), call(), call()];
    assert!(third.await.contains("Err"));
    assert!(last_event().starts_with("alert_failed: ") && last_event().ends_with(&Refusal::Busy.to_string()));
    let _clients = [respond("200 OK").await, respond("200 OK").await];
    assert_eq!([first.await, second.await], [r#"{"Ok":null}"#; 2]);
    assert_eq!(
        last_event(),
        "alert_relayed: this director notified the webhook at 127.0.0.1 (http down) for a"
    );

    let (answer, _client) = tokio::join!(call(), respond("500 Error"));
    assert!(answer.contains("later") && !answer.contains("private"), "{answer}");
    assert!(last_event().ends_with("private"));
}
