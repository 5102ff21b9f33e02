//! The clients of a service. Each has an address that no earlier client had.

use std::io;
use std::time::{Duration, Instant};

use harness::client::{self, Activity, Client, Load, Pace, Session, Source, Transport};
use harness::network::Node;
use harness::realserver::endpoint;
use harness::runtime;
use harness::shared_host::Way;

use super::action::{Action, Command, Fault, Outage, Step};
use super::scenario::{Scenario, Service, host_name};

/// The time between two requests of a busy client, and between two new clients of a service.
pub(super) const PAUSE: Duration = Duration::from_secs(1);
/// The time between two new clients in a step that is meant to move VIPs without a loss. Its gaps are shorter than [`PAUSE`].
const PAUSE_IN_MOVES: Duration = Duration::from_millis(100);
/// Within this time, TCP repeats a SYN twice.
const TIMEOUT: Duration = Duration::from_millis(3500);

pub(super) struct Clients {
    client: Client,
    service: usize,
    has_source_nat: bool,
    /// The realservers, each with the name of its host, with which it answers.
    names: Vec<(usize, String)>,
}

/// The only request of a new client.
pub(super) struct Request {
    pub(super) service: usize,
    pub(super) began: Instant,
    /// The realserver that answered.
    pub(super) answer: io::Result<usize>,
}

/// A kind of client that expects to stay with its realserver.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Sends requests all the time.
    Busy,
    /// Receives data all the time.
    Download,
    /// Sends a request after each step.
    Occasional,
    /// Sends a request only after its VIP has moved, and at the end. Each packet lets the kernel synchronise the connection again.
    Idle,
    /// Opens a new connection from the same address after each step.
    Persistent,
}

/// Each realserver gets a session of each kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) realserver: usize,
    pub(super) kind: Kind,
}

impl Kind {
    pub(super) fn all_of(service: &Service) -> Vec<Self> {
        let mut kinds = vec![Self::Idle, Self::Busy, Self::Occasional];
        if !service.is_udp {
            kinds.push(Self::Download);
        }
        if service.is_persistent {
            kinds.push(Self::Persistent);
        }
        kinds
    }

    const fn activity(self) -> Activity {
        match self {
            Self::Busy => Activity::Requests(PAUSE),
            Self::Download => Activity::Download,
            Self::Occasional | Self::Idle => Activity::Idle,
            Self::Persistent => Activity::Persistent,
        }
    }
}

impl Clients {
    pub(super) fn new(node: &Node, scenario: &Scenario, index: usize) -> Self {
        let service = &scenario.services[index];
        let client = Client {
            transport: if service.is_udp { Transport::Udp } else { Transport::Tcp },
            source: Source::Distinct,
            timeout: TIMEOUT,
            ..Client::new(node, &endpoint(&scenario.service_address(service), service.port))
        };
        let names =
            scenario.servers(index).map(|it| (it, host_name(scenario.realservers[it].host))).collect();
        Self { client, service: index, has_source_nat: service.way == Way::SourceNat, names }
    }

    /// Starts a new client after each `pause`.
    pub(super) fn start(&self, pause: Duration) -> Load {
        Load::new(self.client.clone()).with_requests(Pace::Every(pause))
    }

    /// Opens a session for each slot, as far as the scheduler selects the realservers within some attempts.
    pub(super) fn open_sessions(&self, mut missing: Vec<Slot>) -> Vec<(Slot, Session)> {
        let mut sessions = Vec::new();
        let mut client = self.client.clone();
        for _ in 0..3 * missing.len() {
            let Ok(opened) = client.open() else { break };
            let realserver = self.realserver(&opened.realserver);
            let Some(position) = missing.iter().position(|slot| slot.realserver == realserver) else {
                continue;
            };
            let slot = missing.remove(position);
            let session = opened.start(slot.kind.activity());
            if self.has_source_nat {
                // The director must change the port of further sessions, so that the next owner cannot guess their translations.
                client.source = Source::Port(session.source.port());
            }
            sessions.push((slot, session));
            if missing.is_empty() {
                break;
            }
        }
        sessions
    }

    /// Describes a request with the indices of the scenario.
    pub(super) fn identify(&self, request: client::Request) -> Request {
        let answer = request.answer.map(|name| self.realserver(&name));
        Request { service: self.service, began: request.began, answer }
    }

    fn realserver(&self, host: &str) -> usize {
        let found = self.names.iter().find(|(_, name)| name == host);
        found.unwrap_or_else(|| panic!("{host} answers for service{}", self.service)).0
    }
}

/// The time between two new clients of a service during a step.
pub(super) fn pause_in(step: &Step) -> Duration {
    let plans_move = |action: &Action| match action {
        Action::Command(_, command) => !matches!(command, Command::Override(..) | Command::Enable(_)),
        Action::Begin(Fault::Node(_, outage), _) => matches!(outage, Outage::Stopped | Outage::Restarted),
        Action::End(Fault::Node(..)) => true,
        _ => false,
    };
    if step.0.first().is_some_and(plans_move) { PAUSE_IN_MOVES } else { PAUSE }
}

/// Sends `count` requests to each service at the same time.
pub(super) fn burst(services: &[Clients], count: usize) -> Vec<Request> {
    let mut tasks = Vec::new();
    for clients in services {
        for _ in 0..count {
            tasks.push((clients, runtime().spawn(clients.client.clone().request())));
        }
    }
    tasks.into_iter().map(|(clients, task)| clients.identify(runtime().block_on(task).unwrap())).collect()
}
