//! Alerts by mail.

use std::net::Ipv6Addr;
use std::time::Duration;

use super::directive::Directive;
use crate::document::{Keys, Value};

/// The values of `on` for mail about realservers, and about VIPs.
pub(super) const REALSERVERS: [&str; 2] = ["down", "up"];
pub(super) const VIPS: [&str; 2] = ["vip_moved", "vip_fault"];

/// The mail settings of an imported configuration.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MailSettings<'a> {
    pub(super) from: Option<(&'a Directive, &'a str)>,
    /// The host and port of the SMTP server. The port can be empty.
    pub(super) server: Option<(&'a str, &'a str)>,
    pub(super) every: Option<Duration>,
}

/// The keys of a mail alert. Recipients in `lists` are separated by commas or blanks. `None` if no recipient is valid.
pub(super) fn alert<'a>(
    lists: impl IntoIterator<Item = (&'a Directive, &'a str)>,
    MailSettings { from, server, every }: MailSettings<'_>,
) -> Option<Keys> {
    let parts =
        lists.into_iter().flat_map(|(directive, list)| list.split(',').map(move |part| (directive, part)));
    let words = parts.flat_map(|(directive, part)| {
        let has_name = part.contains('<');
        part.split(move |character: char| character.is_whitespace() && !has_name)
            .map(move |word| (directive, word.trim()))
    });
    let recipients: Vec<String> = words.filter(|(_, word)| !word.is_empty()).filter_map(mailbox).collect();
    let server = server.map(|(host, port)| {
        let host = if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.to_owned() };
        format!("smtp://{host}{}{port}", if port.is_empty() { "" } else { ":" })
    });
    let keys = Keys::default().with("mail", Value::texts(&recipients));
    let keys =
        keys.with_some("from", from.and_then(mailbox)).with_some("smtp", server).with_some("every", every);
    (!recipients.is_empty()).then_some(keys)
}

/// Validates a mail address. A user name without a domain gets `@localhost`.
fn mailbox((directive, text): (&Directive, &str)) -> Option<String> {
    let address = if text.contains('@') { config::text::readable(text) } else { format!("{text}@localhost") };
    if config::address::mailbox(&address).is_none() {
        directive.note(format!("{text:?} is left out: it is not a mail address"));
        return None;
    }
    Some(address)
}
