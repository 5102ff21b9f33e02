//! Alerts by mail.

use lettre::Address;

use super::draft::Draft;
use super::source::Location;
use crate::document::{Section, Value};

/// How another program sends mail.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MailSettings<'a> {
    pub(super) from: Option<&'a str>,
    /// Host and port, separated by a blank or a colon.
    pub(super) server: Option<&'a str>,
    /// The interval of repetitions, in seconds.
    pub(super) every: Option<u32>,
}

impl Draft {
    /// Adds an alert for failures of realservers and directors.
    pub(super) fn add_mail_alert<'a>(
        &mut self,
        at: &Location,
        recipients: impl IntoIterator<Item = &'a str>,
        settings: MailSettings<'_>,
    ) {
        let mut valid = Vec::new();
        for recipient in recipients {
            match address(recipient) {
                Some(address) => valid.push(address),
                None => self.note(at, recipient, "this is not a mail address"),
            }
        }
        if valid.is_empty() {
            return;
        }
        let mut section = Section::new("[[alert]]", &[]);
        section.keys.set("mail", valid.into_iter().collect::<Value>());
        section.keys.set_if_some("from", settings.from.and_then(address));
        let server = settings.server.map(|server| format!("smtp://{}", server.replace([' ', '\t'], ":")));
        section.keys.set_if_some("smtp", server);
        section.keys.set_if_some("every", settings.every.map(|seconds| format!("{seconds}s")));
        if !self.sections.contains(&section) {
            self.sections.push(section);
        }
    }
}

/// A user without a domain is one of this machine.
fn address(text: &str) -> Option<String> {
    let text = if text.contains('@') { text.to_owned() } else { format!("{text}@localhost") };
    text.parse::<Address>().is_ok().then_some(text)
}
