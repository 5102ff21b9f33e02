//! Writes and sends mail.

use std::fmt::Write as _;
use std::hash::BuildHasher as _;
use std::net::IpAddr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use config::Mail;
use config::address::mailbox;
use healthcheck::percent_decoded;
use healthcheck::tls::Verifier;
use jiff::tz::TimeZone;
use lettre::address::{Address, Envelope};
use lettre::message::Mailboxes;
use lettre::message::header::{self, ContentType};
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, CertificateStore, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::{self, SMTP_PORT, SUBMISSION_PORT, SUBMISSIONS_PORT};
use reqwest::Url;
use rustc_hash::FxBuildHasher;
use rustls::RootCertStore;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use super::attempt::{CONNECT_TIMEOUT, Retry, Undelivered};
use super::host_name;
use super::message::Message;
use super::reason::publishable;

/// Mails a notification to one of an alert's addresses, the one at index `mailbox` of `mail.to`.
pub(super) async fn send(
    mail: &Mail,
    mailbox: usize,
    node: &str,
    message: &Message,
    trusted: RootCertStore,
) -> Result<(), Undelivered> {
    let result = transfer(mail, mailbox, node, message, trusted).await;
    result.map_err(|failure| Undelivered { why: publishable(&failure.why, &secrets(mail)), ..failure })
}

fn refused(error: smtp::Error) -> Undelivered {
    // A mail server that greylists answers with 4xx, which is not permanent: RFC 6647.
    let retry = if error.is_permanent() { Retry::Never } else { Retry::Later };
    Undelivered { retry, ..error.into() }
}

/// The user name and password for SMTP authentication.
fn login(mail: &Mail) -> Option<(String, String)> {
    let url = mail.server.expose();
    let password = match &mail.password {
        Some(password) => password.expose().clone(),
        None => percent_decoded(url.password()?),
    };
    Some((percent_decoded(url.username()), password))
}

/// The strings to redact from errors: the SMTP password, also as AUTH PLAIN and AUTH LOGIN encode it.
fn secrets(mail: &Mail) -> Vec<String> {
    let Some((user, password)) = login(mail) else { return Vec::new() };
    vec![BASE64_STANDARD.encode(format!("\0{user}\0{password}")), BASE64_STANDARD.encode(&password), password]
}

async fn transfer(
    mail: &Mail,
    mailbox: usize,
    node: &str,
    message: &Message,
    trusted: RootCertStore,
) -> Result<(), Undelivered> {
    let url = mail.server.expose();
    let to = &mail.to.get(mailbox).ok_or_else(|| Undelivered::later("there is no such recipient"))?.email;
    let host = host_name::qualified().await;
    let from = match &mail.from {
        Some(from) => from.clone(),
        None => default_sender(node, host.as_deref(), url, to)?.into(),
    };
    let envelope = Envelope::new(Some(from.email.clone()), vec![to.clone()])?;

    let subject = message.subject();
    // The Message-ID is the same for all attempts, so that recipients can recognise duplicates.
    let id = format!("<{}.{:x}@{node}>", message.at.as_nanosecond(), FxBuildHasher.hash_one(&subject));
    // lettre's builder parses the addresses in its headers again, and refuses `_` in a domain. It therefore gets a placeholder.
    let mut letter = lettre::Message::builder()
        .message_id(Some(id))
        .envelope(envelope)
        .from(Address::new("lvsd", "localhost")?.into())
        .subject(subject)
        .header(ContentType::TEXT_PLAIN)
        .body(body(node, message))?;
    letter.headers_mut().set(header::From::from(Mailboxes::from(from)));
    letter.headers_mut().set(header::To::from(Mailboxes::from_iter(mail.to.clone())));

    let mut server = connect(mail, host, trusted).await?;
    server.send(letter.envelope(), &letter.formatted()).await.map_err(refused)?;
    server.abort().await;
    Ok(())
}

/// Connects to the mail server that a URL of [`lettre::AsyncSmtpTransport::from_url`] describes. That function is not used, since it
/// has its own rules for certificates.
async fn connect(
    mail: &Mail,
    own_name: Option<String>,
    trusted: RootCertStore,
) -> Result<AsyncSmtpConnection, Undelivered> {
    let url = mail.server.expose();
    let host = host(url);
    let starttls = url.query_pairs().find_map(|(key, value)| (key == "tls").then_some(value));
    let has_implicit_tls = url.scheme() == "smtps";
    let default_port = if has_implicit_tls {
        SUBMISSIONS_PORT
    } else if starttls.is_some() {
        SUBMISSION_PORT
    } else {
        SMTP_PORT
    };
    let hello = match url.path().trim_matches('/') {
        "" => own_name.map_or_default(ClientId::Domain),
        name => ClientId::Domain(name.to_owned()),
    };

    // Turn off lettre's verification, since the mail server's certificate is verified below.
    let tls = TlsParameters::builder(host.to_owned())
        .certificate_store(CertificateStore::None)
        .dangerous_accept_invalid_certs(true)
        .dangerous_accept_invalid_hostnames(true)
        .build()?;
    let address = (host, url.port().unwrap_or(default_port));
    let implicit_tls = has_implicit_tls.then(|| tls.clone());
    let mut connection =
        AsyncSmtpConnection::connect_tokio1(address, Some(CONNECT_TIMEOUT), &hello, implicit_tls, None)
            .await
            .map_err(refused)?;
    if !has_implicit_tls
        && let Some(mode) = &starttls
        && (mode == "required" || connection.can_starttls())
    {
        connection.starttls(tls, &hello).await.map_err(refused)?;
    }

    if connection.is_encrypted() {
        let chain = connection.certificate_chain()?.into_iter().map(CertificateDer::from).collect::<Vec<_>>();
        let (certificate, intermediates) =
            chain.split_first().ok_or_else(|| Undelivered::later("the server has no certificate"))?;
        let name = ServerName::try_from(host)?;
        Verifier::new(trusted).verify_server_cert(certificate, intermediates, &name, &[], UnixTime::now())?;
    }
    if let Some((user, password)) = login(mail) {
        let credentials = Credentials::new(user, password);
        connection.auth(&[Mechanism::Plain, Mechanism::Login], &credentials).await.map_err(refused)?;
    }
    Ok(connection)
}

/// The host of a URL, without the brackets of an IPv6 address, which the resolver does not accept.
fn host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

/// The sender address if `from` is not set. Mail servers refuse a sender without a fully qualified domain (RFC 5321, section 2.3.5); only a
/// mail server on this machine completes a bare host name.
pub(super) fn default_sender(
    node: &str,
    own_name: Option<&str>,
    server: &Url,
    to: &Address,
) -> Result<Address, Undelivered> {
    let is_local = host(server) == "localhost"
        || host(server).parse().is_ok_and(|address: IpAddr| address.is_loopback());
    let domain = if is_local || node.contains('.') {
        node
    } else if let Some(login) = mailbox(&percent_decoded(server.username())) {
        return Ok(login.email);
    } else {
        own_name.unwrap_or_else(|| to.domain())
    };
    let sender =
        Address::new("lvsd", domain).ok().or_else(|| Some(mailbox(&format!("lvsd@{domain}"))?.email));
    sender.ok_or_else(|| Undelivered::later(format!("{domain:?} cannot be a domain; set `from`")))
}

pub(super) fn body(node: &str, message: &Message) -> String {
    let mut body = format!("{}\n\n", message.subject());
    if !message.text.detail.is_empty() {
        let _ = writeln!(body, "{}\n", message.text.detail.trim_end());
    }
    let time = message.at.to_zoned_datetime(TimeZone::system());
    let _ = write!(
        body,
        "Reported by {node} at {}.\n\n\
         `lvsd status` shows what works now, and `lvsd events` what has happened before.\n\
         Runbooks for all symptoms: /usr/share/doc/lvsd/docs/README.md\n",
        time.strftime("%F %T %Z")
    );
    body
}
