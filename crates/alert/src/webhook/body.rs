//! The JSON that each kind of receiver expects.

use std::collections::BTreeMap;
use std::time::Duration;

use config::{Occasion, WebhookFormat};
use jiff::Timestamp;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use support::format::{hex, truncated};
use tracing::Level;

use crate::incident::{Incident, is_end};
use crate::message::{Message, Origin, OwnedOrigin};
use crate::scope::is_common;

/// Limits on the lines of a chat notification. With them, the escaped text stays below 16,383 characters for Mattermost, and a card below
/// 28 kB for Teams.
const MAX_LINES: usize = 12;
const MAX_LINE_LENGTH: usize = 240;
/// For how long an alert stays open in Alertmanager without being resent.
const LIFETIME: Duration = Duration::from_secs(300);
/// How far a resolution is dated back. Alertmanager ignores an end that is in its future, and keeps the later end of the open alert. The
/// margin exceeds the resolution of the header `Date`, so that equal clocks need no second request.
const BACKDATING: Duration = Duration::from_secs(2);

pub(crate) fn body(format: &WebhookFormat, origin: Origin<'_>, message: &Message) -> Value {
    match format {
        WebhookFormat::Lvsd => lvsd(origin.node, message),
        WebhookFormat::Slack => slack(origin, message),
        WebhookFormat::Teams => teams(origin, message),
        WebhookFormat::PagerDuty { routing_key } => pagerduty(routing_key.expose(), origin, message),
        WebhookFormat::Alertmanager => alertmanager(origin, message, Timestamp::now()),
    }
}

fn lvsd(node: &str, message: &Message) -> Value {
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

/// The body for Slack and Mattermost, escaped because the text can come from a realserver. Mattermost interprets Markdown and mentions
/// except in a code block, and Slack interprets `&`, `<` and `>` everywhere.
fn slack(origin: Origin<'_>, message: &Message) -> Value {
    let lines = [vec![message.subject()], details(message)].concat().join("\n").replace('`', "'");
    let text = format!("```\n{lines}\n```\n{}", signature(origin, message));
    json!({ "text": text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;") })
}

/// The body for Microsoft Teams, an Adaptive Card. Unlike a `TextBlock`, a `TextRun` has no Markdown.
fn teams(origin: Origin<'_>, message: &Message) -> Value {
    let paragraph = |text: String, weight| {
        let run = json!({ "type": "TextRun", "text": text, "weight": weight });
        json!({ "type": "RichTextBlock", "inlines": [run] })
    };
    let mut paragraphs = vec![paragraph(message.subject(), "bolder")];
    paragraphs.extend(details(message).into_iter().map(|line| paragraph(line, "default")));
    paragraphs.push(paragraph(signature(origin, message), "lighter"));
    json!({
        "type": "message",
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "contentUrl": null,
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.2",
                "body": paragraphs,
            },
        }],
    })
}

/// The request body for `PagerDuty`'s Events API v2.
fn pagerduty(routing_key: &str, origin: Origin<'_>, message: &Message) -> Value {
    // `dedup_key` is limited to 255 characters. It must not change between releases, or incidents opened before an upgrade would stay open.
    let labels = json!(identity(origin, message)).to_string();
    let key = format!("lvsd-{}", hex(&Sha256::digest(labels)));
    if is_end(message) {
        return json!({ "routing_key": routing_key, "dedup_key": key, "event_action": "resolve" });
    }
    json!({
        "routing_key": routing_key,
        "dedup_key": key,
        "event_action": "trigger",
        "client": "lvsd",
        "payload": {
            "summary": message.subject(),
            "source": origin.node,
            "severity": severity(message),
            "timestamp": format!("{:.3}", message.at),
            "component": message.service,
            "group": message.group,
            "class": message.occasion.name(),
            "custom_details": { "detail": details(message).join("\n") },
        },
    })
}

/// The request body for Alertmanager's API v2. Alertmanager keeps the earliest start of an open alert.
fn alertmanager(origin: Origin<'_>, message: &Message, now: Timestamp) -> Value {
    let mut labels = identity(origin, message);
    labels.insert("severity", severity(message).to_owned());
    let expiry = now.max(message.at).checked_add(LIFETIME).unwrap_or(Timestamp::MAX);
    let end = if is_end(message) { resolved_at(message) } else { expiry };
    let start = message.history.first_failure.map_or(message.at, |start| start.min(message.at));
    json!([{
        "labels": labels,
        "annotations": {
            "summary": message.subject(),
            "description": details(message).join("\n"),
            "reported_by": origin.node,
        },
        "startsAt": start.min(end),
        "endsAt": end,
    }])
}

/// The end of the alert that a resolution states to Alertmanager.
pub(super) fn resolved_at(message: &Message) -> Timestamp {
    message.at.checked_sub(BACKDATING).unwrap_or(message.at)
}

/// The labels that identify the incident at the receiver. The node is left out if any director can resolve the incident.
fn identity(origin: Origin<'_>, message: &Message) -> BTreeMap<&'static str, String> {
    let Incident { problem, object } = Incident::of(message);
    let origin = message.former_origin.as_ref().map_or(origin, OwnedOrigin::borrowed);
    let is_of_node = origin.cluster.is_none() || !is_common(problem);
    let object_label = if matches!(problem, Occasion::Event(_)) { "object" } else { "service" };

    let mut labels = BTreeMap::new();
    labels.insert("alertname", format!("lvsd_{}", problem.name()));
    labels.insert(object_label, object.to_string());
    if let Some(cluster) = origin.cluster {
        labels.insert("cluster", cluster.to_owned());
    }
    if is_of_node {
        labels.insert("node", origin.node.to_owned());
    }
    // The timestamp makes each test alert a new incident, so that it notifies even while the previous test is open.
    if problem == Occasion::Test {
        labels.insert("at", message.at.to_string());
    }
    labels
}

fn severity(message: &Message) -> &'static str {
    match Incident::of(message).problem {
        Occasion::Down | Occasion::ServiceDown => "critical",
        Occasion::Event(kind) if kind.level() == Level::ERROR => "critical",
        Occasion::Event(kind) if kind.level() == Level::WARN => "warning",
        _ => "info",
    }
}

fn details(message: &Message) -> Vec<String> {
    let mut lines = message.text.detail.lines().filter(|line| !line.is_empty());
    let mut shown: Vec<_> =
        lines.by_ref().take(MAX_LINES).map(|line| truncated(line, MAX_LINE_LENGTH)).collect();
    let omitted = lines.count();
    if omitted > 0 {
        shown.push(format!("and {omitted} more"));
    }
    shown
}

fn signature(origin: Origin<'_>, message: &Message) -> String {
    format!("Reported by {} at {}.", origin.node, message.at.strftime("%F %T UTC"))
}
