//! The request by which a director asks another one for a delivery, and its checks.
//!
//! A request can start a program as root. So the director delivers only what one of its own alerts could have sent.
//!
//! Directors pass a failed alert on instead of comparing what they have sent: their checks notice a failure at different times, so their
//! messages differ.

use config::{Action, Alert, Name, Occasion};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use model::Pseudonyms;
use serde::{Deserialize, Serialize};
use support::events::Kind;

use super::configured::Configured;
use super::incident::{is_follow_up, is_selected};
use super::message::{GROUP, Message};
use super::recipient::{Recipient, RecipientId};
use super::scope::{is_common, is_of_total_outage};

/// The maximum length of a name in a request to relay a notification, in bytes. The longest objects of events are paths.
const MAX_NAME: usize = 4096;

/// Asks another director to try once to deliver a notification. The answer is a `Result<(), Undelivered>`. Readers ignore unknown fields.
#[derive(Serialize, Deserialize)]
pub(super) struct Request {
    /// The ID of the notification's recipient, or zeros to keep a director with an earlier release from delivering it.
    recipient: RecipientId,
    /// A keyed hash of [`Recipient::identity`], which names the notification's recipient. Earlier releases send none.
    #[serde(default)]
    identity: Option<Vec<u8>>,
    pub(super) node: String,
    pub(super) message: Message,
}

/// Why a request to relay a notification is refused. The error texts quote nothing from the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the request cannot be read")]
    Unreadable,
    #[error("the message names another director as its sender")]
    Sender,
    #[error("the message has an invalid name")]
    Name,
    #[error("the file of this director does not have the recipient, or has another `user` for it")]
    Recipient,
    #[error("no [[alert]] of this director sends such a message to the recipient")]
    Unwanted,
    #[error("the program has several users, and the request of an earlier release names none")]
    Ambiguous,
    #[error("too many of its messages to the recipient are under way")]
    Busy,
}

impl Request {
    pub(super) fn new(
        node: &str,
        recipient: &Recipient,
        message: &Message,
        configured: &Configured,
        pseudonyms: &Pseudonyms,
    ) -> Self {
        let is_found_by_id = recipient.is_known_to_earlier_releases()
            && !configured.recipients.iter().any(|other| recipient.differs_in_user(other));
        Self {
            recipient: if is_found_by_id { *recipient.id() } else { RecipientId::default() },
            identity: Some(pseudonyms.of(recipient.identity())),
            node: node.to_owned(),
            message: message.clone(),
        }
    }

    /// Parses and validates a request to relay a notification from the authenticated director `caller`.
    pub(super) fn read(bytes: &[u8], caller: &str) -> Result<Self, Refusal> {
        let mut request: Self = serde_json::from_slice(bytes).map_err(|_| Refusal::Unreadable)?;
        if !request.node.eq_ignore_ascii_case(caller) {
            return Err(Refusal::Sender);
        }
        if !has_valid_names(&request.message) {
            return Err(Refusal::Name);
        }
        // Earlier releases quote the lines of a rejected configuration file, with their secrets.
        if request.identity.is_none() && request.message.occasion == Occasion::Event(Kind::Refused) {
            request.message.text.summary = "the file was refused".into();
            request.message.text.detail.clear();
        }
        request.message.make_printable();
        Ok(request)
    }

    pub(super) fn recipient(
        &self,
        configured: &Configured,
        pseudonyms: &Pseudonyms,
    ) -> Result<Recipient, Refusal> {
        let is_exact = |recipient: &Recipient| {
            self.identity.as_ref().is_some_and(|sent| pseudonyms.matches(recipient.identity(), sent))
        };
        // The id of a mail recipient is its address. That id suffices, since each director can have a mail server of its own.
        let id_suffices = |recipient: &Recipient| {
            self.identity.is_none() || matches!(recipient.alert.action, Action::Mail(_))
        };
        let is_named = |recipient: &&Recipient| {
            is_exact(recipient) || (*recipient.id() == self.recipient && id_suffices(recipient))
        };

        let mut candidates: Vec<&Recipient> = configured.recipients.iter().filter(is_named).collect();
        if candidates.is_empty() {
            return Err(Refusal::Recipient);
        }
        candidates.retain(|recipient| would_send(&recipient.alert, &self.message, configured));

        let exact = candidates.iter().find(|recipient| is_exact(recipient));
        let best = *exact.or_else(|| candidates.first()).ok_or(Refusal::Unwanted)?;
        if candidates.iter().any(|other| best.differs_in_user(other)) {
            return Err(Refusal::Ambiguous);
        }
        Ok(best.clone())
    }
}

/// Whether another director may deliver a notification. Events of a single director are not relayed to alert programs, which may act on the
/// machine they run on.
pub(super) fn is_allowed(alert: &Alert, message: &Message) -> bool {
    // Released directors cannot read a total outage, and a request has no place for a former origin.
    if is_of_total_outage(message.occasion) || message.former_origin.is_some() {
        return false;
    }
    !matches!(alert.action, Action::Program(_)) || is_common(message.occasion)
}

/// Whether a local alert could have sent this relayed notification. Ignores the conditions that depend on the requesting director's health
/// checks, such as `after`.
fn would_send(alert: &Alert, message: &Message, configured: &Configured) -> bool {
    if !is_selected(alert, message.occasion) || !is_allowed(alert, message) {
        return false;
    }
    if message.is_repetition && !alert.action.needs_repetition() {
        return false;
    }
    let is_in_period = |at: Timestamp| alert.period.contains(TimeZone::system().to_datetime(at));
    let is_follow_up = is_follow_up(alert, message);
    let is_timely = is_follow_up || is_in_period(message.at) || is_in_period(Timestamp::now());
    if !is_timely {
        return false;
    }

    // Events and digests name no service.
    if message.services != 1 {
        return true;
    }
    let Some(service) = Name::new(&message.service) else { return false };
    let exists = configured.groups.get(&service).is_some_and(|group| group.as_str() == message.group);
    let is_covered = alert.services.as_ref().is_none_or(|services| services.contains(&service));
    // An incident may be resolved after its service has left the configuration.
    is_follow_up || (exists && is_covered)
}

/// Whether the fields of a relayed notification that become program arguments have the form that lvsd gives them.
fn has_valid_names(message: &Message) -> bool {
    let Message { occasion, service, group, services, realservers, failing, .. } = message;
    let is_name = |text: &str, extra_characters: &str| {
        let is_valid =
            |c: char| c.is_ascii_alphanumeric() || "._-:[]".contains(c) || extra_characters.contains(c);
        (1..=MAX_NAME).contains(&text.len()) && text.chars().all(is_valid)
    };
    let is_event = matches!(occasion, Occasion::Event(_));
    let names_one_service = *services == 1;
    if names_one_service {
        let names = realservers.iter().chain(failing.iter().map(|realserver| &realserver.name));
        return !is_event && names.chain([service, group]).all(|name| is_name(name, ""));
    }

    // `service` is the object of a single event, or the size of a digest.
    let is_valid_object = match services {
        0 if !is_event => false,
        0 if is_common(*occasion) => is_name(service, " /()"),
        0 => service.len() <= MAX_NAME && !service.contains(char::is_control),
        count if is_event => *service == format!("{count} events"),
        count => *service == format!("{count} services"),
    };
    is_valid_object && group == GROUP && realservers.is_empty() && failing.is_empty()
}
