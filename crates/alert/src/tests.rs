//! The tests observe a service with two realservers once a second.

mod cluster;
mod delivery;
mod incidents;
mod limit;
mod mail;
mod policy;
mod prometheus;
mod receivers;
mod relay;
mod restarts;
mod retries;

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balancer::reconcile::state::Store;
use config::{Action, After, Alert, Compare, Config, Name, Occasion, Period, Program};
use healthcheck::Code;
use jiff::civil::date;
use jiff::tz::TimeZone;
use support::events::Events;

use super::message::Origin;
use super::{Alerts, Delivery, Failure, Moment, ServiceSample};

const ORIGIN: Origin<'static> = Origin { node: "litsha21", cluster: None };

/// A file with these alerts, and with the service `http` of [`sample`].
fn config(alerts: &str) -> Config {
    let service = "[[pool]]\nname = 'web'\nrealservers = ['192.0.2.10']\n[[service]]\nname = 'http'\n\
                   address = '192.0.2.205'\nport = 80\nforward = 'nat'\npool = 'web'\nmonitor = 'none'";
    Config::parse("lvsd.toml".as_ref(), format!("{service}\n{alerts}").as_bytes())
        .unwrap_or_else(|report| panic!("{report}"))
}

/// Alerts that really send their messages.
fn started(text: &str) -> Alerts {
    let mut alerts = Alerts::new(ORIGIN.node, Events::default());
    alerts.reload(&config(text));
    alerts
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// Sends every message once, without delay.
fn alert() -> Alert {
    Alert {
        on: [Occasion::Down, Occasion::Up].into(),
        action: Action::Program(Program { path: "/bin/true".into(), arguments: Vec::new(), user: None }),
        services: None,
        after: After::default(),
        every: None,
        compare: Compare::default(),
        limit: None,
        period: Period::default(),
        up_after: Duration::ZERO,
        always_up: false,
        append_every: true,
    }
}

fn with_alerts(configured: &[Alert]) -> Alerts {
    let mut alerts = Alerts::new("litsha21", Events::default());
    alerts.set_alerts(configured);
    alerts
}

/// Returns the messages instead of sending them.
fn observe(alerts: &mut Alerts, now: &Moment, samples: &[ServiceSample]) -> Vec<Delivery> {
    alerts.track_outages(now, samples);
    alerts.outage_deliveries(now, samples)
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn limit(count: u32) -> Option<NonZeroU32> {
    NonZeroU32::new(count)
}

/// A clock that shows 08:59:50 UTC on Friday, 2026-11-20 when it starts.
struct Clock(Instant);

impl Clock {
    fn start() -> Self {
        Self(Instant::now())
    }

    fn after(&self, elapsed: Duration) -> Moment {
        let start = date(2026, 11, 20).at(8, 59, 50, 0).to_zoned_datetime(TimeZone::UTC).unwrap();
        Moment { instant: self.0 + elapsed, wall: start.checked_add(elapsed).unwrap() }
    }
}

fn sample(service: &str, failing: &[(&str, &str)], failures: u32) -> ServiceSample {
    let failure = |detail: &str| Failure { code: Code::L4Connection, detail: detail.to_owned() };
    ServiceSample {
        service: name(service),
        group: name("web"),
        realservers: vec![name("web1"), name("web2")],
        failing: failing.iter().map(|(who, detail)| (name(who), failure(detail))).collect::<BTreeMap<_, _>>(),
        down: failing.iter().map(|(who, _)| (*who).to_owned()).collect(),
        failures,
        unserved_for: (failing.len() == 2).then_some(failures),
        is_known: true,
        interval: seconds(6),
        suppressed_by: None,
    }
}

/// Alerts that keep their incidents in a state directory, as those of a daemon do.
fn alerts_with_store(node: &str, events: Events, store: &Arc<Store>) -> Alerts {
    let store = Arc::clone(store);
    Alerts::new(node, events).with_incidents(store.incidents(), move |open| store.save_incidents(open))
}
