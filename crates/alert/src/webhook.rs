//! Posts messages as JSON.

mod body;

use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use config::{Webhook, WebhookFormat};
use healthcheck::percent_decoded;
use healthcheck::tls;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use reqwest::header::{DATE, HeaderValue, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{Client, Response, StatusCode};
use rustls::RootCertStore;
use serde_json::Value;

use super::attempt::{CONNECT_TIMEOUT, Retry, Undelivered};
use super::incident::is_end;
use super::message::{Message, Origin};
use super::reason::publishable;

pub(super) use body::body;

/// The timeout of a webhook's whole HTTP request, including the connection and the response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How many bytes of an error response's body are read.
const MAX_ANSWER: usize = 4096;

/// Delivers a message. Alertmanager gets a resolution once more, with its own time, if the end of the alert was still in its future.
pub(super) async fn notify(
    webhook: &Webhook,
    origin: Origin<'_>,
    message: &Message,
    trusted: RootCertStore,
) -> Result<(), Undelivered> {
    let start = Instant::now();
    let response = post(webhook, &body(&webhook.format, origin, message), trusted.clone()).await?;
    if !matches!(webhook.format, WebhookFormat::Alertmanager) || !is_end(message) {
        return Ok(());
    }
    let earliest_arrival = date(&response).and_then(|date| date.checked_sub(start.elapsed()).ok());
    if let Some(arrival) = earliest_arrival
        && arrival < body::resolved_at(message)
    {
        let redated = Message { at: arrival, ..message.clone() };
        post(webhook, &body(&webhook.format, origin, &redated), trusted).await?;
    }
    Ok(())
}

/// The receiver's time of a response, rounded down to seconds.
fn date(response: &Response) -> Option<Timestamp> {
    let text = response.headers().get(DATE)?.to_str().ok()?;
    DateTimeParser::new().parse_timestamp(text).ok()
}

async fn post(webhook: &Webhook, body: &Value, trusted: RootCertStore) -> Result<Response, Undelivered> {
    let response = request(webhook, body, trusted).await?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
    let retry = retry(status, retry_after, Timestamp::now());
    let reason = publishable(&beginning(response).await, &secrets(webhook));
    let separator = if reason.is_empty() { "" } else { ": " };
    Err(Undelivered { why: format!("it answered {status}{separator}{reason}"), retry })
}

async fn beginning(mut response: Response) -> String {
    let mut bytes = Vec::new();
    while bytes.len() < MAX_ANSWER
        && let Ok(Some(chunk)) = response.chunk().await
    {
        bytes.extend(chunk.iter().take(MAX_ANSWER - bytes.len()));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The parts of a webhook request that can be secret.
fn secrets(Webhook { url, format, headers }: &Webhook) -> Vec<String> {
    let url = url.expose();
    let mut secrets = vec![url.path().to_owned()];
    for parameter in url.query().unwrap_or_default().split('&') {
        // Strip trailing `=` first: a parameter may be a bare Base64 token with padding rather than `name=value`.
        let secret = match parameter.trim_end_matches('=').split_once('=') {
            Some((_name, value)) => value,
            None => parameter,
        };
        secrets.push(secret.to_owned());
    }
    if !url.username().is_empty() || url.password().is_some() {
        let login = percent_decoded(&format!("{}:{}", url.username(), url.password().unwrap_or_default()));
        secrets.extend([BASE64_STANDARD.encode(&login), login]);
    }
    secrets.extend(headers.iter().map(|(_, value)| value.expose().clone()));
    if let WebhookFormat::PagerDuty { routing_key } = format {
        secrets.push(routing_key.expose().clone());
    }
    secrets
}

async fn request(webhook: &Webhook, body: &Value, trusted: RootCertStore) -> Result<Response, Undelivered> {
    let client = Client::builder()
        .tls_backend_preconfigured(tls::client(trusted)?)
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(TIMEOUT)
        .redirect(Policy::none())
        .user_agent(concat!("lvsd/", env!("CARGO_PKG_VERSION")))
        .build()?;
    let mut request = client.post(webhook.url.expose().clone());
    for (name, value) in &webhook.headers {
        let mut value = HeaderValue::from_str(value.expose())?;
        value.set_sensitive(true);
        request = request.header(name, value);
    }
    request.json(body).send().await.map_err(|error| {
        // After a timeout the receiver may already have the message, and normal retries would send it duplicates for an hour.
        let retry = if error.is_timeout() && !error.is_connect() { Retry::Briefly } else { Retry::Later };
        // The webhook's URL may contain a secret.
        Undelivered { retry, ..error.without_url().into() }
    })
}

/// Chooses the retry policy for an HTTP error.
pub(super) fn retry(status: StatusCode, retry_after: Option<&str>, now: Timestamp) -> Retry {
    if let Some(pause) = retry_after.and_then(|text| parse_retry_after(text, now)) {
        Retry::After(pause)
    } else if status == StatusCode::TOO_MANY_REQUESTS {
        Retry::After(Duration::ZERO)
    } else if status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT {
        Retry::Later
    } else {
        Retry::Briefly
    }
}

/// `Retry-After` has seconds or a date: RFC 9110, section 10.2.3. A date in the past means no pause.
fn parse_retry_after(text: &str, now: Timestamp) -> Option<Duration> {
    if let Ok(seconds) = text.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let until = DateTimeParser::new().parse_timestamp(text).ok()?;
    Some(now.duration_until(until).try_into().unwrap_or_default())
}
