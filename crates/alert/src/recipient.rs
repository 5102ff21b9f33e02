//! A program, a webhook or a mailbox, and one attempt to notify it.

use std::fmt;
use std::sync::Arc;

use config::{Action, Alert, Webhook, WebhookFormat};
use healthcheck::child::{self, Program};
use healthcheck::passwords::{self, redact_arguments};
use healthcheck::tls;
use rustls::RootCertStore;
use sha2::{Digest, Sha256};
use support::format::hex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::attempt::{ATTEMPT_TIMEOUT, Retry, Undelivered};
use super::message::{Message, Origin};
use super::mon::{arguments, environment, input};
use super::{mail, webhook};

/// A SHA-256 digest that identifies an alert recipient. It is the same on all directors.
pub(super) type RecipientId = [u8; 32];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Recipient {
    id: RecipientId,
    identity: RecipientId,
    pub(super) alert: Arc<Alert>,
    /// For mail, the index of this recipient's address in `to`.
    mailbox: usize,
}

impl Recipient {
    /// The recipients of an alert. Each mail address is a recipient of its own, since a server can refuse or defer each.
    pub(super) fn all(alert: &Arc<Alert>) -> impl Iterator<Item = Self> + use<> {
        let names = match &alert.action {
            Action::Program(program) => {
                vec![format!("{}\0{}", program.path.display(), program.arguments.join("\0"))]
            }
            Action::Webhook(webhook) => vec![format!("{}{}", webhook.url.expose(), options(webhook))],
            Action::Mail(mail) => mail.to.iter().map(|mailbox| mailbox.email.to_string()).collect(),
        };
        let user_or_server = match &alert.action {
            Action::Program(program) => program.user.as_ref().map_or_default(|user| user.name.clone()),
            Action::Webhook(_) => String::new(),
            Action::Mail(mail) => mail.server.expose().to_string(),
        };

        let alert = Arc::clone(alert);
        let recipient = move |(mailbox, name)| Self {
            identity: Sha256::digest(format!("{user_or_server}\0{name}")).into(),
            id: Sha256::digest(name).into(),
            alert: Arc::clone(&alert),
            mailbox,
        };
        names.into_iter().enumerate().map(recipient)
    }

    /// The recipient's ID, a hash of the alert program with its arguments, the webhook or the mail address.
    pub(super) const fn id(&self) -> &RecipientId {
        &self.id
    }

    /// A stricter recipient identifier than `id`: it also covers the user that runs a program, and the mail server.
    pub(super) const fn identity(&self) -> &RecipientId {
        &self.identity
    }

    /// Whether both recipients are the same program with different users.
    pub(super) fn differs_in_user(&self, other: &Self) -> bool {
        matches!(self.alert.action, Action::Program(_))
            && self.id == other.id
            && self.identity != other.identity
    }

    /// Finds this alert recipient again after a reload, which may have corrected its mail server or changed the token in a header.
    pub(super) fn successor<'a>(&self, recipients: impl IntoIterator<Item = &'a Self>) -> Option<&'a Self> {
        let is_same = |other: &&Self| match (&self.alert.action, &other.alert.action) {
            (Action::Webhook(former), Action::Webhook(webhook)) => receiver(former) == receiver(webhook),
            _ => other.id == self.id && !other.differs_in_user(self),
        };
        // Prefer an equal recipient, then one with the same identity: `false` sorts first.
        recipients
            .into_iter()
            .filter(is_same)
            .min_by_key(|other| (other.identity != self.identity, *other != self))
    }

    /// Finds a webhook again after a restart. It covers no password, which may change, and could be guessed from its hash.
    pub(super) fn saved_id(&self) -> Option<String> {
        let Action::Webhook(webhook) = &self.alert.action else { return None };
        let mut url = webhook.url.expose().clone();
        url.set_password(None).ok()?;
        Some(hex(&Sha256::digest(format!("{url}{}", options_without_tokens(webhook)))))
    }

    pub(super) fn is_known_to_earlier_releases(&self) -> bool {
        !matches!(&self.alert.action, Action::Webhook(webhook) if !options(webhook).is_empty())
    }

    pub(super) async fn notify(&self, origin: Origin<'_>, message: &Message) -> Result<(), Undelivered> {
        let sent = match &self.alert.action {
            Action::Program(program) => {
                let arguments = arguments(&self.alert, message, &program.arguments);
                let environment = environment(message);
                let input = input(message);
                let invocation = Program {
                    path: &program.path,
                    arguments: &arguments,
                    environment: &environment,
                    input: input.as_bytes(),
                    user: program.user.as_ref(),
                    sandbox: true,
                };
                let run = child::run(invocation, ATTEMPT_TIMEOUT).await;
                let result = run.into_result().map_err(|why| redact_arguments(&why, &program.arguments));
                // Never retry an alert program: it may have notified somebody before it failed.
                return result.map_err(|why| Undelivered { why, retry: Retry::Never });
            }
            Action::Webhook(webhook) => {
                let post = async { webhook::notify(webhook, origin, message, trusted().await).await };
                timeout(ATTEMPT_TIMEOUT, post).await
            }
            Action::Mail(mail) => {
                let send =
                    async { mail::send(mail, self.mailbox, origin.node, message, trusted().await).await };
                timeout(ATTEMPT_TIMEOUT, send).await
            }
        };
        sent.unwrap_or_else(|_| Err(Undelivered::later("the server did not answer in time")))
    }
}

/// Names the recipient without revealing secrets.
impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.alert.action {
            Action::Program(program) => program.path.display().fmt(f),
            Action::Webhook(Webhook { url, .. }) => {
                write!(f, "the webhook at {}", url.expose().host_str().unwrap_or_default())
            }
            Action::Mail(mail) => mail.to.get(self.mailbox).map_or(Ok(()), |mailbox| mailbox.email.fmt(f)),
        }
    }
}

/// What distinguishes webhooks with the same URL. Empty for the defaults, which keeps the ids of earlier releases.
fn options(Webhook { format, headers, .. }: &Webhook) -> String {
    let mut options: Vec<String> =
        headers.iter().map(|(name, value)| format!("\0{name}: {}", value.expose())).collect();
    options.sort();
    match format {
        WebhookFormat::Lvsd => {}
        WebhookFormat::PagerDuty { routing_key } => {
            options.push(format!("\0{} {}", format.name(), routing_key.expose()))
        }
        _ => options.push(format!("\0{}", format.name())),
    }
    options.concat()
}

/// All that identifies a webhook, except for the headers with tokens.
fn receiver(webhook: &Webhook) -> String {
    format!("{}{}", webhook.url.expose(), options_without_tokens(webhook))
}

fn options_without_tokens(webhook: &Webhook) -> String {
    let mut webhook = webhook.clone();
    webhook.headers.retain(|header| !passwords::is_in_entry(header));
    options(&webhook)
}

/// The CA certificates that this machine trusts now.
async fn trusted() -> RootCertStore {
    spawn_blocking(tls::system_store).await.unwrap_or_else(|_| RootCertStore::empty())
}
