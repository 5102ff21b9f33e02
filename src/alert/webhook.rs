//! Posts messages as JSON.

use std::time::Duration;

use healthcheck::tls;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use reqwest::header::RETRY_AFTER;
use reqwest::redirect::Policy;
use reqwest::{Client, Response, StatusCode, Url};
use rustls::RootCertStore;
use serde_json::{Value, json};

use super::attempt::{CONNECT_TIMEOUT, Retry, Undelivered};
use super::message::Message;

/// The time for the connection and the answer.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn post(url: &Url, body: &Value, trusted: RootCertStore) -> Result<(), Undelivered> {
    let response = request(url, body, trusted).await.map_err(|error| {
        // A slow receiver may have the message, and would get it again for an hour.
        let is_slow =
            error.downcast_ref().is_some_and(|it: &reqwest::Error| it.is_timeout() && !it.is_connect());
        Undelivered::new(&error, if is_slow { Retry::Briefly } else { Retry::Later })
    })?;
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
    Err(Undelivered {
        why: format!("it answered {status}"),
        retry: retry(status, retry_after, Timestamp::now()),
    })
}

async fn request(url: &Url, body: &Value, trusted: RootCertStore) -> anyhow::Result<Response> {
    let client = Client::builder()
        .tls_backend_preconfigured(tls::client(trusted)?)
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(TIMEOUT)
        .redirect(Policy::none())
        .user_agent(concat!("lvsd/", env!("CARGO_PKG_VERSION")))
        .build()?;
    // The URL may contain a secret.
    Ok(client.post(url.clone()).json(body).send().await.map_err(reqwest::Error::without_url)?)
}

/// `Retry-After` has seconds or a date: RFC 9110, section 10.2.3.
pub(super) fn retry(status: StatusCode, retry_after: Option<&str>, now: Timestamp) -> Retry {
    let pause = retry_after.and_then(|text| {
        let until = || DateTimeParser::new().parse_timestamp(text).ok();
        let seconds = text.trim().parse().ok().map(Duration::from_secs);
        seconds.or_else(|| Some(now.duration_until(until()?).try_into().unwrap_or_default()))
    });
    match (status, pause) {
        (_, Some(pause)) => Retry::After(pause),
        (StatusCode::TOO_MANY_REQUESTS, _) => Retry::After(Duration::ZERO),
        _ if status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT => Retry::Later,
        _ => Retry::Briefly,
    }
}

pub(super) fn body(node: &str, message: &Message) -> Value {
    json!({
        "node": node,
        "occasion": message.occasion.name(),
        "service": message.service,
        "group": message.group,
        "services": message.services,
        "at": message.at,
        "summary": message.text.summary,
        "detail": message.text.detail,
        "realservers": message.realservers,
        "failing": message.failing,
        "first_failure": message.history.first_failure,
        "last_failure": message.history.last_failure,
        "first_success": message.history.first_success,
        "last_success": message.history.last_success,
    })
}
