//! Remembers the open incidents, to repeat them and to resolve those whose service, realserver, VIP or node is gone.
//!
//! Each director does this, whichever one sends the messages, so that any director can continue. `saved` lets the next
//! daemon continue.

mod saved;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::{Alert, Name, Occasion};
use support::events::{Event, Kind};
use support::object::Object;

use super::incident::{Ending, Incident, ending, is_end, is_selected};
use super::message::{Message, OwnedOrigin};
use super::outage::{Moment, ServiceSample};
use super::queue::Delivery;
use super::recipient::{Recipient, RecipientId};
use super::scope::{is_common, is_of_outage};
use super::send::MAX_AGE;

pub use saved::SavedIncident;

/// How often an open incident is sent again. Prometheus resends its alerts at the same interval.
const REPETITION_INTERVAL: Duration = Duration::from_secs(60);
/// How long a new daemon has for reporting a problem again, if it would not notice that the problem has ended before its start.
const REDETECTION: Duration = Duration::from_secs(300);
/// How long a fault without an event for its end must stay away before its incident is resolved. A name service that fails now and then
/// thus causes one incident.
const HOLD_DOWN: Duration = Duration::from_secs(300);

type Key = (RecipientId, Incident);

#[derive(Debug, Default)]
pub(super) struct OpenIncidents {
    open: BTreeMap<Key, Entry>,
    /// The ended incidents whose resolution may still be undelivered. The next daemon resolves them again.
    closing: BTreeMap<(Key, Option<OwnedOrigin>), Entry>,
    /// The incidents that an earlier daemon has opened with another name of the node or the cluster.
    renamed: Vec<Entry>,
    /// The incidents of this node that this daemon has resolved. A release that saves no incidents may have left any other one open.
    resolved: BTreeSet<Key>,
    /// The members of the cluster with their numbers of links, if there is a cluster.
    pub(super) nodes: Option<BTreeMap<Name, usize>>,
    /// The names of the VIPs in the file, once a file is loaded.
    pub(super) vips: Option<BTreeSet<String>>,
    pub(super) origin: OwnedOrigin,
    /// The lasting faults, the failing monitors of VIPs, and the present problems for which a new daemon records no event.
    pub(super) lasting: BTreeSet<Incident>,
    has_unsaved_changes: bool,
}

#[derive(Debug)]
struct Entry {
    /// The last notification about the problem.
    delivery: Delivery,
    /// When the incident was last opened, restored, repeated or resolved.
    updated_at: Instant,
    /// When the problem was last reported or among the lasting problems.
    seen_at: Instant,
    /// Whether this director has sent the notification, rather than left it to another.
    is_reported: bool,
    /// Whether only an earlier daemon has found the problem.
    is_inherited: bool,
}

/// What this director knows about the problem of an open incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Problem {
    Continues,
    Ended,
    Unknown,
}

/// Whether the receiver needs a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sending {
    Needed,
    Needless,
}

impl OpenIncidents {
    /// After a reload, assigns each open incident to the alert that now has its recipient, and forgets incidents without such an alert.
    pub(super) fn retain(&mut self, recipients: &[Recipient]) {
        let count = self.open.len();
        for ((_, incident), mut entry) in mem::take(&mut self.open) {
            let Some(former) = Recipient::all(&entry.delivery.alert).next() else { continue };
            let interested = recipients.iter().filter(|recipient| is_wanted(&recipient.alert, &incident));
            // An alert that no longer wants the incident still takes it, in order to resolve it.
            let successor = former.successor(interested).or_else(|| former.successor(recipients));
            let Some(recipient) = successor else { continue };
            entry.delivery.alert = Arc::clone(&recipient.alert);
            self.open.insert((*recipient.id(), incident), entry);
        }
        self.has_unsaved_changes |= self.open.len() != count;
    }

    /// Records the incidents that the `due` messages open or resolve. Drops needless resolutions, and adds repetitions and missing
    /// resolutions. Inherited incidents wait until the director `has_settled`.
    pub(super) fn update(
        &mut self,
        due: &mut Vec<Delivery>,
        samples: &[ServiceSample],
        has_settled: bool,
        now: &Moment,
    ) {
        let count = self.closing.len();
        self.closing.retain(|_, entry| now.instant < entry.updated_at + MAX_AGE);
        self.has_unsaved_changes |= self.closing.len() != count;

        due.retain(|delivery| {
            if !delivery.alert.action.has_incidents() {
                return true;
            }
            self.note(delivery, now.instant) == Sending::Needed
        });
        for entry in mem::take(&mut self.renamed) {
            due.push(entry.resolution(now));
            self.close(entry, now.instant);
        }
        if self.open.is_empty() {
            return;
        }

        let services: HashMap<_, _> =
            samples.iter().map(|sample| (sample.service.as_str(), sample)).collect();
        for ((recipient, incident), mut entry) in mem::take(&mut self.open) {
            if self.lasting.contains(&incident) {
                entry.seen_at = now.instant;
            }
            let problem = if entry.is_inherited && !has_settled {
                Problem::Unknown
            } else {
                self.judge(&incident, &entry, &services, now.instant)
            };
            match problem {
                Problem::Ended => {
                    due.push(entry.resolution(now));
                    self.close(entry, now.instant);
                    continue;
                }
                Problem::Continues => due.extend(entry.take_repetition(now.instant)),
                Problem::Unknown => {}
            }
            self.open.insert((recipient, incident), entry);
        }
    }

    /// Keeps the incidents open whose problems the daemon has found again during its start. These `events` cause no messages.
    pub(super) fn confirm(&mut self, events: &[Event]) {
        let mut found = BTreeSet::new();
        for message in events.iter().map(Message::event) {
            if is_end(&message) {
                found.remove(&Incident::of(&message));
            } else {
                found.insert(Incident::of(&message));
            }
        }
        for ((_, incident), entry) in &mut self.open {
            if found.contains(incident) {
                entry.is_inherited = false;
            }
        }
    }

    /// Records which incidents this director reports itself.
    pub(super) fn mark_reported(&mut self, sent: &[Delivery]) {
        for key in sent.iter().filter_map(key) {
            if let Some(entry) = self.open.get_mut(&key) {
                self.has_unsaved_changes |= !entry.is_reported;
                entry.is_reported = true;
            }
        }
    }

    /// Records that a message opens or resolves an incident.
    fn note(&mut self, delivery: &Delivery, now: Instant) -> Sending {
        let Some(key) = key(delivery) else { return Sending::Needed };
        let former = self.open.remove(&key);
        if !is_end(&delivery.message) {
            self.has_unsaved_changes |= former.is_none();
            let mut delivery = delivery.clone();
            // A single event can have the kind and the object of a lasting fault.
            delivery.message.is_of_fault |=
                former.as_ref().is_some_and(|entry| entry.delivery.message.is_of_fault);
            let is_reported = former.is_some_and(|entry| entry.is_reported);
            // `None` selects the present origin. An incident under a former name must still be resolved.
            self.closing.remove(&(key.clone(), None));
            self.open.insert(
                key,
                Entry { delivery, updated_at: now, seen_at: now, is_reported, is_inherited: false },
            );
            return Sending::Needed;
        }

        let was_open = former.is_some();
        if let Some(entry) = former {
            self.close(entry, now);
        }
        // Another director may have opened the incident. Receivers ignore the end of an unknown incident.
        if is_common(delivery.message.occasion) || ending(&delivery.message) != Ending::Certain {
            return Sending::Needed;
        }
        // If the receiver needs no periodic resends, unsaved incidents from before a restart never expire there, so resolve each once.
        if !delivery.alert.action.needs_repetition() {
            let is_first_resolution = self.resolved.insert(key);
            if is_first_resolution {
                return Sending::Needed;
            }
        }
        if was_open { Sending::Needed } else { Sending::Needless }
    }

    fn close(&mut self, entry: Entry, now: Instant) {
        self.has_unsaved_changes = true;
        if !entry.delivery.alert.action.needs_repetition()
            && let Some(key) = key(&entry.delivery)
        {
            let origin = entry.delivery.message.former_origin.clone();
            self.closing.insert((key, origin), Entry { updated_at: now, ..entry });
        }
    }

    fn judge(
        &self,
        incident: &Incident,
        entry: &Entry,
        services: &HashMap<&str, &ServiceSample>,
        now: Instant,
    ) -> Problem {
        if !is_wanted(&entry.delivery.alert, incident) {
            return Problem::Ended;
        }
        let judge_service = |name: &str, fails: &dyn Fn(&ServiceSample) -> bool| match services.get(name) {
            Some(sample) if fails(sample) => Problem::Continues,
            Some(sample) if !sample.is_known => Problem::Unknown,
            _ => Problem::Ended,
        };
        // Links are numbered from 1, so a node that lacks link 1 has left the cluster.
        let is_removed = |name: &str, link: u8| {
            let has_link =
                |(node, links): (&Name, &usize)| node.as_str() == name && usize::from(link) <= *links;
            self.nodes.as_ref().is_some_and(|nodes| !nodes.iter().any(has_link))
        };
        let is_removed_vip = |name: &str| self.vips.as_ref().is_some_and(|vips| !vips.contains(name));
        let is_removed_realserver = |service: &str, name: &str| match services.get(service) {
            Some(sample) => {
                sample.is_known && !sample.realservers.iter().any(|realserver| realserver.as_str() == name)
            }
            None => true,
        };

        match (incident.problem, &incident.object) {
            (Occasion::Down, service) => {
                judge_service(&service.to_string(), &|sample| !sample.failing.is_empty())
            }
            (Occasion::ServiceDown, service) => {
                judge_service(&service.to_string(), &|sample| sample.unserved_for.is_some())
            }
            (Occasion::Event(Kind::RealserverDown), Object::Member(service, realserver)) => {
                judge_service(service, &|sample| sample.down.contains(realserver))
            }
            // No event tells that a monitor was removed, or that certain faults have ended. One event can also summarise many objects.
            _ if entry.is_listed_while_it_lasts() && !self.lasting.contains(incident) => {
                let has_end_event = incident.end() != incident.problem;
                if has_end_event || now >= entry.seen_at + HOLD_DOWN {
                    Problem::Ended
                } else {
                    Problem::Unknown
                }
            }
            (_, Object::Member(service, name)) if is_removed_realserver(service, name) => Problem::Ended,
            (_, Object::Vip(vip)) if is_removed_vip(vip) => Problem::Ended,
            (_, Object::Node(node)) if is_removed(node, 1) => Problem::Ended,
            (Occasion::Event(Kind::LinkDown), Object::Link(link, node)) if is_removed(node, *link) => {
                Problem::Ended
            }
            _ if !entry.is_inherited || self.lasting.contains(incident) => Problem::Continues,
            _ if now < entry.updated_at + REDETECTION => Problem::Unknown,
            _ => Problem::Ended,
        }
    }
}

impl Entry {
    /// Whether [`OpenIncidents::lasting`] has the problem until it ends.
    fn is_listed_while_it_lasts(&self) -> bool {
        let message = &self.delivery.message;
        if self.is_inherited {
            // A new daemon knows the errors of the kernel from its start, but finds other problems only later.
            return message.occasion == Occasion::Event(Kind::KernelError);
        }
        // The director samples the health of monitors, which is not in the registry of faults.
        message.is_of_fault || message.occasion == Occasion::Event(Kind::VipMonitorFailed)
    }

    fn resolution(&self, now: &Moment) -> Delivery {
        let Delivery { alert, message } = self.delivery.clone();
        let occasion = Incident::of(&message).end();
        let message =
            Message { occasion, ends_problem: true, at: now.timestamp(), failing: Vec::new(), ..message };
        Delivery { alert, message }
    }

    fn take_repetition(&mut self, now: Instant) -> Option<Delivery> {
        if !self.delivery.alert.action.needs_repetition() || now < self.updated_at + REPETITION_INTERVAL {
            return None;
        }
        self.updated_at = now;
        let mut delivery = self.delivery.clone();
        delivery.message.is_repetition = true;
        Some(delivery)
    }
}

/// `None` if lvsd does not follow the incident, which then expires, or waits for an operator.
fn key(Delivery { alert, message }: &Delivery) -> Option<Key> {
    let is_followed = match ending(message) {
        Ending::Certain => alert.action.has_incidents(),
        Ending::Possible => alert.action.has_incidents() && !alert.action.needs_repetition(),
        Ending::Never => false,
    };
    let recipient = Recipient::all(alert).next()?;
    is_followed.then_some((*recipient.id(), Incident::of(message)))
}

/// Whether the alert's configuration still covers an open incident. If not, the alert would never resolve it.
fn is_wanted(alert: &Alert, Incident { problem, object }: &Incident) -> bool {
    let has_service = match &alert.services {
        Some(names) if is_of_outage(*problem) => {
            Name::new(&object.to_string()).is_some_and(|name| names.contains(&name))
        }
        _ => true,
    };
    has_service && is_selected(alert, *problem)
}
