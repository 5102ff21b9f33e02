//! The real connections, which count losses and gaps.

use std::io::ErrorKind;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use common::Outcome;
use common::failover::udp_probe::{EchoServer, UdpProbe};
use common::rows::counts_instructions;
use harness::client::{Activity, Client, Connection, Load, Report, Session};
use harness::network::Node;
use harness::three_directors::{ThreeDirectors, VIP};

use crate::report;
use crate::site::{DIRECTORS, REALSERVERS, SERVICE, holds_within};

const ROUND_TRIP: Duration = Duration::from_millis(40);
const NEW_PER_SECOND: u32 = 50;
const PROBE_INTERVAL: Duration = Duration::from_millis(2);
/// How long new connections continue after a step. TCP repeats a lost SYN after a second.
const AFTERMATH: Duration = Duration::from_secs(3);
/// For so long before a crash, downloads begin one after the other. Each takes two round trips to open.
const RECENT: Duration = Duration::from_secs(4);
const RECENT_TIMEOUT: Duration = Duration::from_secs(10);
const WAITING: usize = 100;

struct Group {
    name: &'static str,
    activity: Activity,
    count: usize,
}

const GROUPS: [Group; 3] = [
    Group { name: "idle", activity: Activity::Idle, count: 100 },
    Group { name: "uploading", activity: Activity::Upload, count: 20 },
    Group { name: "downloading", activity: Activity::Download, count: 20 },
];

/// The connections that stay open, in the order of `GROUPS`.
pub(crate) struct Sessions([Load; 3]);

impl Sessions {
    pub(crate) fn open(client: &Client) -> Self {
        let open = |group: Group| Load::new(client.clone()).with_sessions(group.count, group.activity);
        let sessions = Self(GROUPS.map(open));
        client.node.eth(0).delay(ROUND_TRIP / 2);
        sessions
    }

    pub(crate) fn count() -> usize {
        GROUPS.iter().map(|group| group.count).sum()
    }

    pub(crate) fn finish(self) {
        // Each group can wait for a timeout.
        let threads = self.0.map(|load| thread::spawn(|| load.stop()));
        for (Group { name, count, .. }, thread) in GROUPS.into_iter().zip(threads) {
            let Report { lost, longest_session_gap, .. } = thread.join().expect("the load stops");
            report(name, format!("lost {} of {count}; longest wait {longest_session_gap:.2?}", lost.len()));
        }
    }
}

/// Downloads that show from which age on a connection survives a crash.
pub(crate) struct Recent {
    sessions: Vec<Session>,
    crash: Instant,
}

impl Recent {
    /// The crash must follow at once.
    pub(crate) fn open(client: &Client) -> Outcome<Self> {
        let begin = Instant::now();
        let mut sessions = Vec::new();
        while begin.elapsed() < RECENT {
            sessions.push(client.open()?.start(Activity::Download));
        }
        Ok(Self { sessions, crash: Instant::now() })
    }

    pub(crate) fn finish(mut self) {
        let count = self.sessions.len();
        let asked = Instant::now();
        self.sessions.iter().for_each(Session::send_request);
        holds_within(RECENT_TIMEOUT, || {
            self.sessions.retain(|session| !session.is_answered_since(asked));
            self.sessions.iter().all(|session| session.end().is_some())
        });
        let mut parts = vec![format!("lost {} of {count}", self.sessions.len())];
        if let Some(oldest) = self.sessions.first() {
            parts.push(format!("the oldest was {:.2?} old", self.crash - oldest.opened + ROUND_TRIP));
            let waiting = self.sessions.iter().filter(|session| session.end().is_none()).count();
            parts.push(format!("{waiting} got no reset"));
        }
        report(&format!("downloads of the last {RECENT:?}"), parts.join("; "));
    }
}

/// New connections during a step.
pub(crate) struct Arrivals {
    load: Load,
    /// Measures the gap more finely than connections do. With the real clock, that gap would mostly show other work of this machine.
    probe: Option<UdpProbe>,
    _echo_servers: [EchoServer; 2],
    pub(crate) step_began: Instant,
}

impl Arrivals {
    pub(crate) fn start(network: &ThreeDirectors) -> Outcome<Self> {
        let vip = VIP.parse()?;
        let echo_servers = DIRECTORS.map(|index| EchoServer::start(&network.nodes[index]));
        let probe = counts_instructions().then(|| UdpProbe::start(&network.station, vip, PROBE_INTERVAL));
        let load = Load::at_rate(&network.client, SERVICE, NEW_PER_SECOND);
        load.wait_for_answers(NEW_PER_SECOND as usize);
        Ok(Self { load, probe, _echo_servers: echo_servers, step_began: Instant::now() })
    }

    pub(crate) fn finish(self) {
        sleep(AFTERMATH);
        if let Some(probe) = self.probe {
            report("gap of the VIP", format!("{:.1?}", probe.since(self.step_began).gap));
        }
        let ended = Instant::now();
        let result = self.load.stop();
        let answered = || result.requests.iter().filter(|request| request.answer.is_ok());
        let slowest = answered().map(|request| request.ended - request.began).max().unwrap_or_default();
        // `Report::longest_gap` would include the wait for stragglers, during which no connection begins.
        let answers = answered().map(|request| request.ended).filter(|time| *time < ended);
        let times: Vec<_> = answers.chain([ended]).collect();
        let gap = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
        let count = result.requests.len();
        report(
            "new",
            format!("lost {} of {count}; longest wait {slowest:.2?}; gap {gap:.0?}", result.failed()),
        );
        if let Some(began) = result.failures().map(|request| request.began).min() {
            let offset = (ended - self.step_began).as_secs_f64() - (ended - began).as_secs_f64();
            report("oldest lost new connection", format!("began at {offset:+.2}s of the step"));
        }
    }
}

/// Clients of one realserver that send nothing.
pub(crate) struct Waiting(Vec<Connection>);

impl Waiting {
    /// Relies on round robin, so nobody else may connect meanwhile.
    pub(crate) fn open(client: &Node, realserver: &Node) -> Outcome<Self> {
        let all = (0..WAITING * REALSERVERS.len()).map(|_| client.connect(SERVICE));
        let mut connections = all.collect::<Result<Vec<_>, _>>()?;
        connections.retain(|connection| connection.realserver == realserver.name());
        client.eth(0).delay(ROUND_TRIP / 2);
        Ok(Self(connections))
    }

    pub(crate) fn finish(mut self) {
        let count = self.0.len();
        let begin = Instant::now();
        holds_within(harness::wait::TIMEOUT, || {
            self.0.retain_mut(|connection| !is_reset(connection));
            self.0.is_empty()
        });
        let reset = count - self.0.len();
        report("waiting clients", format!("{reset} of {count} got a reset within {:.0?}", begin.elapsed()));
    }
}

fn is_reset(connection: &mut Connection) -> bool {
    connection
        .wait_for_end(Duration::from_millis(1))
        .is_err_and(|error| error.kind() == ErrorKind::ConnectionReset)
}
