//! The incidents in the state directory. With them, the next daemon resolves the problems that have ended while no daemon ran.

use std::sync::Arc;
use std::time::Instant;

use config::Occasion;
use serde::{Deserialize, Serialize};
use support::events::Kind;

use super::{Entry, OpenIncidents, is_wanted, key};
use crate::incident::Incident;
use crate::message::{Message, OwnedOrigin};
use crate::queue::Delivery;
use crate::recipient::Recipient;
use crate::scope::is_common;

/// An incident that may be open at its receiver. Readers ignore unknown fields, and skip an incident with an unknown occasion.
#[derive(Debug, Serialize, Deserialize)]
pub struct SavedIncident {
    /// See [`Recipient::saved_id`].
    recipient: String,
    origin: OwnedOrigin,
    message: Message,
    is_reported: bool,
    /// See [`Message::is_of_fault`]. Releases up to 0.4.0 do not write this field.
    #[serde(default)]
    is_of_fault: Option<bool>,
}

impl SavedIncident {
    /// The incident, if this director has reported it.
    pub(crate) fn reported(&self) -> Option<Incident> {
        self.is_reported.then(|| Incident::of(&self.message))
    }

    fn is_of_fault(&self) -> bool {
        let is_released_fault =
            matches!(self.message.occasion, Occasion::Event(Kind::KernelError | Kind::RulesError));
        self.is_of_fault.unwrap_or(is_released_fault)
    }

    /// Whether messages from `origin` belong to another incident at the receiver.
    fn is_renamed(&self, origin: &OwnedOrigin) -> bool {
        if origin.cluster.is_some() && is_common(self.message.occasion) {
            self.origin.cluster != origin.cluster
        } else {
            self.origin != *origin
        }
    }
}

impl OpenIncidents {
    /// All incidents, if they have changed since the last call.
    pub(crate) fn take_unsaved(&mut self) -> Option<Vec<SavedIncident>> {
        if !self.has_unsaved_changes {
            return None;
        }
        self.has_unsaved_changes = false;

        let save = |entry: &Entry| {
            let Delivery { alert, message } = &entry.delivery;
            Some(SavedIncident {
                recipient: Recipient::all(alert).next()?.saved_id()?,
                origin: message.former_origin.as_ref().unwrap_or(&self.origin).clone(),
                // Receivers with incidents get neither list.
                message: Message { realservers: Vec::new(), failing: Vec::new(), ..message.clone() },
                is_reported: entry.is_reported,
                is_of_fault: Some(message.is_of_fault),
            })
        };
        Some(self.open.values().chain(self.closing.values()).filter_map(save).collect())
    }

    /// Takes over the incidents whose receivers are among `recipients`.
    pub(crate) fn restore(&mut self, incidents: Vec<SavedIncident>, recipients: &[Recipient], now: Instant) {
        let alerts_by_id: Vec<_> = recipients
            .iter()
            .filter_map(|recipient| Some((recipient.saved_id()?, &recipient.alert)))
            .collect();
        for saved in incidents {
            self.has_unsaved_changes = true;
            let incident = Incident::of(&saved.message);
            let alerts =
                alerts_by_id.iter().filter(|(id, _)| *id == saved.recipient).map(|(_, alert)| *alert);
            let is_wanted_by_any = alerts.clone().any(|alert| is_wanted(alert, &incident));
            let is_renamed = saved.is_renamed(&self.origin);
            let is_of_fault = saved.is_of_fault();
            let message =
                Message { former_origin: is_renamed.then_some(saved.origin), is_of_fault, ..saved.message };

            // If no alert wants the incident any more, all alerts of its receiver get it, and resolve it.
            for alert in alerts.filter(|alert| !is_wanted_by_any || is_wanted(alert, &incident)) {
                let delivery = Delivery { alert: Arc::clone(alert), message: message.clone() };
                let entry = Entry {
                    delivery,
                    updated_at: now,
                    seen_at: now,
                    is_reported: saved.is_reported,
                    is_inherited: true,
                };
                if !is_renamed {
                    if let Some(key) = key(&entry.delivery) {
                        self.open.insert(key, entry);
                    }
                } else if saved.is_reported {
                    self.renamed.push(entry);
                }
            }
        }
    }
}
