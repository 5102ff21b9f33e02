//! Calls alert programs like mon does, so that those written for mon work unchanged.
//!
//! Source: `call_alert` in mon 1.3.6. In addition, programs can get `-l`, as mon's manual says.

use config::{Alert, Occasion};
use jiff::Timestamp;

use super::incident::ended_problem;
use super::message::Message;

/// The maximum size of an argument or environment variable, in bytes. `execve` fails from 128 KiB on (`MAX_ARG_STRLEN`).
const MAX_SIZE: usize = 64 * 1024;

/// The arguments of the alert program: mon's standard options, followed by the configured arguments.
pub(super) fn arguments(alert: &Alert, message: &Message, configured: &[String]) -> Vec<String> {
    let realservers = message.realservers.join(" ");
    let at = message.at.as_second().to_string();
    let mut arguments: Vec<String> =
        ["-s", &message.service, "-g", &message.group, "-h", truncate(&realservers), "-t", &at]
            .map(str::to_owned)
            .into();
    if alert.append_every
        && let Some(every) = alert.every
    {
        arguments.extend(["-l".to_owned(), every.as_secs().to_string()]);
    }
    if is_upalert(message) {
        arguments.push("-u".to_owned());
    }
    arguments.extend_from_slice(configured);
    arguments
}

pub(super) fn environment(message: &Message) -> Vec<(String, String)> {
    let Message { group, service, text, history, .. } = message;
    // `MON_OPSTATUS` is 0 for failed, 1 for good and 7 for untested. `MON_RETVAL` is the exit status of a monitor.
    let (alert_type, status, exit_status) = match message.occasion {
        Occasion::Startup => ("startup", "7", "0"),
        Occasion::Test => ("test", "7", "0"),
        _ if is_upalert(message) => ("up", "1", "0"),
        _ => ("failure", "0", "1"),
    };
    let time = |at: Option<Timestamp>| at.map(|at| at.as_second().to_string());
    let variables = [
        ("MON_GROUP", Some(group.clone())),
        ("MON_SERVICE", Some(service.clone())),
        ("MON_ALERTTYPE", Some(alert_type.to_owned())),
        ("MON_OPSTATUS", Some(status.to_owned())),
        ("MON_RETVAL", Some(exit_status.to_owned())),
        ("MON_DESCRIPTION", Some(format!("{group} {service}"))),
        ("MON_LAST_SUMMARY", Some(truncate(&text.summary).to_owned())),
        ("MON_LAST_OUTPUT", Some(truncate(&input(message)).to_owned())),
        ("LVSD_OCCASION", Some(message.occasion.name().to_owned())),
        ("MON_FIRST_FAILURE", time(history.first_failure)),
        ("MON_LAST_FAILURE", time(history.last_failure)),
        ("MON_FIRST_SUCCESS", time(history.first_success)),
        ("MON_LAST_SUCCESS", time(history.last_success)),
    ];
    variables.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

/// The standard input of the alert program: the output of the monitor that failed.
pub(super) fn input(message: &Message) -> String {
    let text = &message.text;
    if text.summary.is_empty() { String::new() } else { format!("{}\n{}", text.summary, text.detail) }
}

fn truncate(text: &str) -> &str {
    let end = (0..=MAX_SIZE.min(text.len())).rev().find(|&end| text.is_char_boundary(end));
    text.get(..end.unwrap_or(0)).unwrap_or_default()
}

/// Whether the message says that a problem has ended.
fn is_upalert(message: &Message) -> bool {
    match message.occasion {
        Occasion::Up | Occasion::ServiceUp => true,
        Occasion::Event(kind) => ended_problem(kind).is_some(),
        Occasion::Down | Occasion::ServiceDown | Occasion::Startup | Occasion::Test => false,
    }
}
