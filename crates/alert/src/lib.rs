//! Notifies people of outages and events, by mail, by webhooks, and by programs that are called like alerts of mon.
//!
//! ```text
//!  ServiceSample --> outage --> policy --+
//!                                        +--> shared --> send --> mail, webhook, program
//!  Events ---------> event_filter -------+                |
//!                                                         +--> Peers --> another director
//! ```
//!
//! The director's thread owns `Alerts` and passes it a `ServiceSample` of every service once a second. The `alerts` thread delivers the
//! resulting messages and the `downtime` thread writes the downtime log, so a slow recipient or disk does not block the director.
//!
//! 1. `outage` tracks the outages of each service, `policy` decides when a message is due, and `event_filter` selects events.
//!    `open_incidents` adds the repetitions and missing resolutions that receivers such as Alertmanager need, also after a restart.
//! 2. In a cluster, every director derives the same messages from its own checks and events. `shared` leaves the sending to the first
//!    director that is not cut off (see `cut_off`).
//! 3. `send` tries each recipient. After a failure it asks the other directors for one attempt each, through [`Peers`]. The
//!    original director remains responsible for ordering and retries.
//! 4. On the other director, `callee` makes the attempt only if the local configuration could have produced the message (see `relay`).

mod attempt;
mod callee;
mod configured;
mod cut_off;
mod downtime_log;
mod event_filter;
pub mod host_name;
mod incident;
mod mail;
mod message;
mod mon;
mod open_incidents;
mod outage;
mod peers;
mod policy;
mod queue;
mod reason;
mod recipient;
mod relay;
mod scope;
mod send;
mod shared;
#[cfg(test)]
mod tests;
mod trial;
mod webhook;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::{Alert, Config, Name, Occasion};
use strum::VariantArray as _;
use support::events::{Events, Kind};
use support::object::Object;

use downtime_log::DowntimeLog;
use event_filter::{EventFilter, NewEvent};
use incident::{Ending, Incident, ending, is_follow_up, is_selected};
use message::{Message, OwnedOrigin};
use open_incidents::OpenIncidents;
use outage::{Downtime, Extent, OutageTracker};
use policy::{AlertState, Suppressed};
use queue::Delivery;
use recipient::Recipient;
use scope::is_common;
use send::Sender;
use shared::SharedMessages;

pub use cut_off::Reach;
pub use open_incidents::SavedIncident;
pub use outage::{Failure, Moment, ServiceSample};
pub use peers::{Answer, Peers};
pub use shared::{DirectorState, Directors};

/// How often the health of services is sampled for alerts, with [`Alerts::observe`].
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A value for each service and each extent of its outages.
type ByOutage<T> = HashMap<(Name, Extent), T>;

/// Writes the open incidents for the next daemon, without waiting for the disk.
type SaveIncidents = Box<dyn Fn(&[SavedIncident]) + Send + Sync>;

/// The alerts of the configuration and their state.
pub struct Alerts {
    node: String,
    events: Events,
    configured: Vec<(Arc<Alert>, ByOutage<AlertState>)>,
    outages: ByOutage<OutageTracker>,
    event_filter: EventFilter,
    incidents: OpenIncidents,
    save_incidents: Option<SaveIncidents>,
    /// The incidents of the previous daemon, until a configuration has a recipient of incidents.
    saved: Vec<SavedIncident>,
    shared: SharedMessages,
    /// Whether the health of services has been sampled since alerts were enabled.
    is_started: bool,
    downtime_log: Option<DowntimeLog>,
    sender: Option<Sender>,
    peers: Option<Arc<dyn Peers>>,
    /// When service health is next sampled. `None` if neither alerts nor a downtime log are configured.
    next_check: Option<Instant>,
}

impl Alerts {
    /// Creates the alerting state, which has no alerts until the first call of [`reload`](Self::reload).
    #[must_use]
    pub fn new(node: &str, events: Events) -> Self {
        Self {
            node: node.to_owned(),
            events,
            configured: Vec::new(),
            outages: HashMap::new(),
            event_filter: EventFilter::default(),
            incidents: OpenIncidents::default(),
            save_incidents: None,
            saved: Vec::new(),
            shared: SharedMessages::default(),
            is_started: false,
            downtime_log: None,
            sender: None,
            peers: None,
            next_check: None,
        }
    }

    /// Enables relaying: the directors deliver each other's messages when a direct attempt fails.
    #[must_use]
    pub fn with_peers(self, peers: impl Peers + 'static) -> Self {
        Self { peers: Some(Arc::new(peers)), ..self }
    }

    /// Continues the incidents that the previous daemon has `saved`, and calls `save` whenever the open incidents change.
    #[must_use]
    pub fn with_incidents(
        self,
        saved: Vec<SavedIncident>,
        save: impl Fn(&[SavedIncident]) + Send + Sync + 'static,
    ) -> Self {
        Self { saved, save_incidents: Some(Box::new(save)), ..self }
    }

    /// Applies a new configuration. Alerts that do not change keep their state.
    pub fn reload(&mut self, config: &Config) {
        if config.alerts.is_empty() && config.downtime_log.is_none() {
            *self = Self {
                peers: self.peers.take(),
                save_incidents: self.save_incidents.take(),
                saved: std::mem::take(&mut self.saved),
                ..Self::new(&self.node, self.events.clone())
            };
            return;
        }

        let was_disabled = self.next_check.is_none();
        if was_disabled {
            self.next_check = Some(Instant::now() + CHECK_INTERVAL);
            self.event_filter.skip(&self.events);
        }
        if self.downtime_log.as_ref().map(|log| &log.path) != config.downtime_log.as_ref() {
            self.downtime_log =
                config.downtime_log.clone().map(|path| DowntimeLog::start(path, self.events.clone()));
        }

        self.incidents.nodes = config
            .cluster
            .as_ref()
            .map(|cluster| cluster.nodes.iter().map(|node| (node.name.clone(), node.links.len())).collect());
        let vips =
            config.vips.iter().map(|vip| &vip.name).chain(config.routed_vips.iter().map(|vip| &vip.name));
        self.incidents.vips = Some(vips.map(Name::to_string).collect());
        self.incidents.origin = OwnedOrigin {
            node: self.node.clone(),
            cluster: config.cluster.as_ref().map(|cluster| cluster.name.to_string()),
        };
        self.set_alerts(&config.alerts);

        let services: HashSet<&Name> = config.services.iter().map(|service| &service.name).collect();
        self.outages.retain(|(name, _), _| services.contains(name));
        for (_, states) in &mut self.configured {
            states.retain(|(name, _), _| services.contains(name));
        }

        if self.sender.is_none() && !self.configured.is_empty() {
            match Sender::start(&self.node, self.events.clone(), self.peers.clone()) {
                Ok(sender) => self.sender = Some(sender),
                Err(error) => {
                    let text = format!(
                        "lvsd sends no alerts until the next reload, because their thread did not start: \
                         {error}"
                    );
                    self.events.record(Kind::AlertFailed, "alerts", text, "alert");
                }
            }
        }
        if let Some(sender) = &self.sender {
            sender.configure(config);
        }
    }

    fn set_alerts(&mut self, alerts: &[Alert]) {
        let mut former = std::mem::take(&mut self.configured);
        for alert in alerts {
            let with_state = match former.iter().position(|(former_alert, _)| **former_alert == *alert) {
                Some(index) => former.swap_remove(index),
                None => (Arc::new(alert.clone()), HashMap::new()),
            };
            self.configured.push(with_state);
        }
        let recipients: Vec<_> =
            self.configured.iter().flat_map(|(alert, _)| Recipient::all(alert)).collect();
        self.incidents.retain(&recipients);

        // The incidents of the previous daemon wait for a configuration with a recipient of incidents.
        if self.saved.is_empty() || !alerts.iter().any(|alert| alert.action.has_incidents()) {
            return;
        }
        let saved = std::mem::take(&mut self.saved);
        self.shared.inherit(saved.iter().filter_map(SavedIncident::reported));
        self.incidents.restore(saved, &recipients, Instant::now());
        self.incidents.confirm(&self.events.since(0));
    }

    /// Keeps the incidents of these problems open: lasting faults, failing monitors of VIPs, and inherited problems. A problem is named
    /// by the kind and the object of its event.
    pub fn set_lasting_problems(&mut self, problems: &[(Kind, Object)]) {
        // The object of an incident is parsed from a message, which can yield another variant.
        let incident = |(kind, object): &(Kind, Object)| Incident {
            problem: Occasion::Event(*kind),
            object: Object::from(object.to_string()),
        };
        self.incidents.lasting = problems.iter().map(incident).collect();
    }

    /// Sends a test message to each recipient. Returns one line per recipient, as `Err` if any delivery failed.
    pub fn test(&self) -> impl Future<Output = Result<String, String>> + use<> {
        let task = match &self.sender {
            _ if self.configured.is_empty() => {
                Err("the active file has no [[alert]]; add one, and run `lvsd reload`")
            }
            None => Err("the thread for alerts has not started; run `lvsd reload`"),
            Some(sender) => Ok(sender.test(&self.node)),
        };
        async move { task?.await.map_err(|_| "a reload has removed the alerts during the test")? }
    }

    /// Whether this director has run long enough to send notifications for its cluster.
    #[must_use]
    pub fn has_settled(&self) -> bool {
        self.shared.has_settled()
    }

    /// When the health of services must next be sampled for alerts.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        self.next_check
    }

    /// Sends the notifications that are due, and logs the outages that have ended. Needs a health sample of every service, and in a cluster
    /// the state of its directors.
    pub fn observe(&mut self, now: &Moment, samples: &[ServiceSample], directors: Option<&Directors>) {
        self.next_check = Some(now.instant + CHECK_INTERVAL);
        let downtimes = self.track_outages(now, samples);
        let deliveries = self.due(now, samples, directors);
        if let Some(sender) = &self.sender {
            for delivery in deliveries {
                sender.send(delivery);
            }
        }
        if let Some(log) = &self.downtime_log {
            log.append(downtimes);
        }
    }

    /// Advances the state of alerts and incidents, saves the incidents, and returns the notifications that this director has to send.
    fn due(
        &mut self,
        now: &Moment,
        samples: &[ServiceSample],
        directors: Option<&Directors>,
    ) -> Vec<Delivery> {
        let mut due = self.outage_deliveries(now, samples);
        due.extend(self.event_deliveries(now));
        // The samples of a director that has just started lack the checks of the other directors.
        let has_settled = directors.is_none() || self.shared.has_settled();
        self.incidents.update(&mut due, samples, has_settled, now);

        if let Some(directors) = directors {
            let is_shared = |Delivery { message, .. }: &mut Delivery| {
                is_common(message.occasion) && message.former_origin.is_none()
            };
            let common = due.extract_if(.., is_shared).collect();
            due.extend(self.shared.select(common, directors, now.instant));
        }

        self.incidents.mark_reported(&due);
        if let Some(save) = &self.save_incidents
            && let Some(incidents) = self.incidents.take_unsaved()
        {
            save(&incidents);
        }
        due
    }

    /// Updates each service's outage state from its health sample, and returns the outages that have ended.
    fn track_outages(&mut self, now: &Moment, samples: &[ServiceSample]) -> Vec<Downtime> {
        let mut downtimes = Vec::new();
        for sample in samples {
            for &extent in Extent::VARIANTS {
                let key = (sample.service.clone(), extent);
                let tracker = self.outages.entry(key).or_insert_with(|| OutageTracker::new(extent));
                let ended = tracker.update(now, sample);
                if let Some(outage) = ended
                    && extent == Extent::Any
                {
                    downtimes.push(Downtime::new(sample, outage, now));
                }
            }
        }
        downtimes
    }

    /// Returns the due notifications about the health of services, and counts them as sent.
    fn outage_deliveries(&mut self, now: &Moment, samples: &[ServiceSample]) -> Vec<Delivery> {
        let is_start = !self.is_started;
        self.is_started = true;

        let mut deliveries = Vec::new();
        for (alert, states) in &mut self.configured {
            let is_wanted =
                |name: &Name| alert.services.as_ref().is_none_or(|services| services.contains(name));
            let sends_startup = is_start
                && alert.period.contains(now.wall.datetime())
                && is_selected(alert, Occasion::Startup);
            let extents: &[Extent] =
                if alert.action.has_incidents() { &[Extent::Any, Extent::Total] } else { &[Extent::Any] };

            let mut messages = Vec::new();
            for sample in samples.iter().filter(|sample| is_wanted(&sample.service)) {
                for &extent in extents {
                    let key = (sample.service.clone(), extent);
                    let Some(tracker) = self.outages.get(&key) else { continue };
                    let state = states.entry(key).or_default();
                    let due = state.update(alert, tracker, sample.suppressed_by.as_deref(), now);
                    // An outage message takes precedence over the startup message.
                    if let Some(occasion) = due
                        && is_selected(alert, occasion)
                    {
                        messages.push(Message::outage(occasion, sample, tracker, now));
                    } else if sends_startup && extent == Extent::Any {
                        messages.push(Message::outage(Occasion::Startup, sample, tracker, now));
                    }
                }
            }
            let messages = message::limit(alert, messages);
            deliveries.extend(Delivery::all(alert, messages));
        }
        deliveries
    }

    /// Consumes the events since the last call, and returns the notifications about them.
    fn event_deliveries(&mut self, now: &Moment) -> Vec<Delivery> {
        let events = self.event_filter.select(&self.events, now.instant);
        let mut deliveries = Vec::new();
        for (alert, _) in &self.configured {
            let is_in_period = alert.period.contains(now.wall.datetime());
            let mut messages = Vec::new();
            for NewEvent { event, is_news } in &events {
                if !is_selected(alert, Occasion::Event(event.kind)) {
                    continue;
                }
                let message = Message::event(event);
                // An incident receiver such as Alertmanager needs every start and end of a problem, or it shows the wrong state.
                let is_needed =
                    *is_news || (alert.action.has_incidents() && ending(&message) != Ending::Never);
                if is_needed && (is_in_period || is_follow_up(alert, &message)) {
                    messages.push(message);
                }
            }

            // A digest must not mix the two kinds, since another director may send the messages of the cluster.
            let (cluster_messages, node_messages) =
                messages.into_iter().partition(|message| is_common(message.occasion));
            deliveries.extend(Delivery::all(alert, message::limit(alert, cluster_messages)));
            deliveries.extend(Delivery::all(alert, message::limit(alert, node_messages)));
        }
        deliveries
    }

    /// Why outages cause no notification now, by service. Omits outages with a notification, sent or due.
    #[must_use]
    pub fn suppressed(&self) -> BTreeMap<Name, String> {
        let is_listed = |reason: &Suppressed| {
            matches!(reason, Suppressed::By(_) | Suppressed::OutsidePeriod | Suppressed::Limit(_))
        };
        let reasons = self.suppressions().filter(|(_, reason)| is_listed(reason));
        reasons.map(|(service, reason)| (service.clone(), reason.to_string())).collect()
    }

    fn suppressions(&self) -> impl Iterator<Item = (&Name, &Suppressed)> {
        let states = self.configured.iter().flat_map(|(_, states)| states);
        states.filter_map(|((service, _), state)| Some((service, state.suppressed.as_ref()?)))
    }
}
