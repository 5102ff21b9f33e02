//! The keys of an `[[alert]]` with `mail`.

use healthcheck::Secret;
use lettre::message::Mailbox;
use lettre::{AsyncSmtpTransport, Tokio1Executor};
use reqwest::Url;
use toml::de::DeValue;

use super::url::is_remote;
use crate::reading::secret::{self, secret};
use crate::reading::section::{Section, one_or_many, read_all};
use crate::reading::value;
use crate::report::{Fault, Reported, quoted};

const SERVER_HELP: &str = "write smtp = \"smtps://USER:PASSWORD@mail.example.com\" for TLS, \
                           \"smtp://mail.example.com?tls=required\" for STARTTLS, or \"smtp://192.0.2.25\" for neither";

/// The addresses and the SMTP server of a mail alert.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Mail {
    pub to: Vec<Mailbox>,
    /// The sender address. With `None`, lvsd chooses an address that the mail server is likely to accept.
    pub from: Option<Mailbox>,
    /// The URL of the SMTP server, in the syntax of [`AsyncSmtpTransport::from_url`].
    pub server: Secret<Url>,
    /// The content of `password_file`: the password of the user in the `server` URL.
    pub password: Option<Secret>,
}

pub(super) fn mail(section: &Section<'_>) -> Result<Mail, Reported> {
    const TO: &str = "write mail = \"oncall@example.com\", or a list of addresses";
    const LOCAL_SERVER: &str = "smtp://127.0.0.1";
    let recipients = section.get("mail").map_or_default(one_or_many);
    let to = read_all(section.problems, recipients, mailbox(TO));
    let from = section.optional("from", mailbox("write from = \"lvsd@example.com\""));
    let server = section.optional("smtp", secret(section.directory, SERVER_HELP, server));
    let password = section
        .optional("password_file", |path| secret::file(section.directory, path, |text| Ok(text.to_owned())));

    let to = to?;
    if to.is_empty() {
        return Err(section.problems.add(
            section.key_or_table_span("mail"),
            "this alert has no recipient",
            TO,
        ));
    }
    let server = server?.unwrap_or_else(|| Secret::new(Url::parse(LOCAL_SERVER).expect("a valid URL")));
    let mail = Mail { to, from: from?, server, password: password? };
    check_login(section, &mail)?;
    check_parameters(section, mail.server.expose());
    Ok(mail)
}

fn mailbox(help: &'static str) -> impl Fn(&DeValue<'_>) -> Result<Mailbox, Fault> {
    move |value| {
        let text = value::text(value, help)?;
        crate::address::mailbox(text)
            .ok_or_else(|| Fault::new(format!("{} is not a mail address", quoted(text)), help))
    }
}

fn server(text: &str) -> Result<Url, Fault> {
    if let Ok(url) = Url::parse(text)
        && AsyncSmtpTransport::<Tokio1Executor>::from_url(used_part(&url).as_str()).is_ok()
    {
        return Ok(url);
    }
    // The errors of the URL parsers are replaced, because they do not say how to correct the URL.
    Err(Fault::new("this is not the URL of a mail server", SERVER_HELP))
}

/// Returns a mail server's URL without what lvsd ignores: the fragment, and all parameters but the first `tls`.
fn used_part(url: &Url) -> Url {
    let mut used = url.clone();
    used.set_fragment(None);
    used.set_query(None);
    if let Some((key, value)) = url.query_pairs().find(|(key, _)| key == "tls") {
        used.query_pairs_mut().append_pair(&key, &value);
    }
    used
}

/// With a misspelt `tls`, mail is sent without TLS. The warning quotes nothing, since the URL can be secret.
fn check_parameters(section: &Section<'_>, url: &Url) {
    let used = used_part(url).query_pairs().count();
    if url.query_pairs().count() > used || url.fragment().is_some() {
        let what = "lvsd ignores the end of this URL, since its only parameter is `tls`";
        section.problems.warn(section.key_or_table_span("smtp"), what, SERVER_HELP);
    }
}

fn check_login(section: &Section<'_>, mail: &Mail) -> Result<(), Reported> {
    let url = mail.server.expose();
    if let Some(span) = section.key_span("password_file") {
        let help = "write smtp = \"smtps://USER@mail.example.com\", or remove `password_file`";
        if url.password().is_some() {
            return Err(section.problems.add(span, "`smtp` already has a password", help));
        }
        if url.username().is_empty() {
            section.not_misspelt("smtp")?;
            return Err(section.problems.add(span, "`smtp` has no user for this password", help));
        }
    }
    if url.password().is_some() && mail.server.file().is_none() {
        section.problems.note_secret(section.key_or_table_span("smtp"));
    }

    // `tls=opportunistic` does not count as TLS: an on-path attacker can strip the STARTTLS offer.
    let starttls = url.query_pairs().find(|(key, _)| key == "tls").map(|(_, value)| value);
    let has_tls = url.scheme() == "smtps" || starttls.as_deref() == Some("required");
    let has_password = url.password().is_some() || mail.password.is_some();
    if has_password && !has_tls && is_remote(url) {
        let what = "the password for this mail server can be sent without TLS";
        section.problems.warn(section.key_or_table_span("smtp"), what, "use smtps:// or ?tls=required");
    }
    Ok(())
}
