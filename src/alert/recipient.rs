//! A program, a webhook or a mailbox, and one attempt to notify it.

use std::fmt;
use std::sync::Arc;

use healthcheck::child::{self, Program};
use healthcheck::tls;
use rustls::RootCertStore;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::attempt::{ATTEMPT_TIMEOUT, Retry, Undelivered};
use super::message::Message;
use super::mon::{arguments, environment, input};
use super::{mail, webhook};
use crate::config::{Action, Alert};

/// The same on all directors that have this recipient. It does not reveal the secret in a URL.
pub(super) type RecipientId = [u8; 32];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Recipient {
    id: RecipientId,
    pub(super) alert: Arc<Alert>,
    /// The position of the address in the list of a mail.
    mailbox: usize,
}

impl Recipient {
    /// Each address of a mail is a recipient of its own, since a server can refuse or defer each.
    pub(super) fn all(alert: &Arc<Alert>) -> impl Iterator<Item = Self> + use<> {
        let names = match &alert.action {
            Action::Program(program) => {
                vec![format!("{}\0{}", program.path.display(), program.arguments.join("\0"))]
            }
            Action::Webhook(url) => vec![url.to_string()],
            Action::Mail(mail) => mail.to.iter().map(|mailbox| mailbox.email.to_string()).collect(),
        };
        let alert = Arc::clone(alert);
        let recipient = move |(mailbox, name)| Self {
            id: Sha256::digest(name).into(),
            alert: Arc::clone(&alert),
            mailbox,
        };
        names.into_iter().enumerate().map(recipient)
    }

    pub(super) const fn id(&self) -> &RecipientId {
        &self.id
    }

    /// `node` is the director that reports the message.
    pub(super) async fn notify(&self, node: &str, message: &Message) -> Result<(), Undelivered> {
        let sent = match &self.alert.action {
            Action::Program(program) => {
                let arguments = arguments(&self.alert, message, &program.arguments);
                let (environment, input) = (environment(message), input(message));
                let program = Program {
                    path: &program.path,
                    arguments: &arguments,
                    environment: &environment,
                    input: input.as_bytes(),
                    user: program.user.as_ref(),
                };
                // The queue limits the number of programs already.
                let run = child::run(program, ATTEMPT_TIMEOUT, &Semaphore::new(1)).await;
                // It may have notified somebody before it failed.
                return run.into_result().map_err(|why| Undelivered { why, retry: Retry::Never });
            }
            Action::Webhook(url) => {
                let post = async { webhook::post(url, &webhook::body(node, message), trusted().await).await };
                timeout(ATTEMPT_TIMEOUT, post).await
            }
            Action::Mail(mail) => {
                let send = async { mail::send(mail, self.mailbox, node, message, trusted().await).await };
                timeout(ATTEMPT_TIMEOUT, send).await
            }
        };
        let why = "the server did not answer in time".to_owned();
        sent.unwrap_or(Err(Undelivered { why, retry: Retry::Later }))
    }
}

/// Without secrets.
impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.alert.action {
            Action::Program(program) => program.path.display().fmt(f),
            Action::Webhook(url) => write!(f, "the webhook at {}", url.host_str().unwrap_or_default()),
            Action::Mail(mail) => mail.to.get(self.mailbox).map_or(Ok(()), |mailbox| mailbox.email.fmt(f)),
        }
    }
}

/// The certificates that this machine trusts now.
async fn trusted() -> RootCertStore {
    spawn_blocking(tls::system_store).await.unwrap_or_else(|_| RootCertStore::empty())
}
