//! Many services at the same time. In each, one realserver stays healthy and the others fail in the same way.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::{Duration, Instant},
};

use harness::client::{Client, Load, Pace, Request, Transport};
use harness::director::Director;
use harness::network::{Node, Process};
use harness::nginx;
use harness::realserver::{Forward, Realserver, endpoint};
use harness::topology::{Topology, VIP, VIP6};
use jiff::Timestamp;
use lvsd::{
    config::Config,
    status::{self, Check, RealserverState, Status},
};
use nix::sys::signal::Signal;

use super::faults::{Case, Fault};
use super::server::Server;
use super::table_watcher::TableWatcher;
use super::tls::NAME;
use super::{all_up, event_kinds, service_with_monitor, status, until, until_saved, weights};

/// An address family.
#[derive(Clone, Copy)]
pub(super) enum Family {
    V4,
    V6,
}

impl Family {
    /// Returns the name and the address of a VIP.
    const fn vip(self) -> (&'static str, &'static str) {
        match self {
            Self::V4 => ("web", VIP),
            Self::V6 => ("web6", VIP6),
        }
    }

    fn address(self, realserver: &Realserver) -> &str {
        match self {
            Self::V4 => &realserver.address,
            Self::V6 => &realserver.address6,
        }
    }

    fn entry(self, realserver: &Realserver) -> String {
        match self {
            Self::V4 => realserver.toml(),
            Self::V6 => realserver.toml6(),
        }
    }
}

/// The additional time that an emulated guest needs.
const TOLERANCE: Duration = Duration::from_secs(5);

/// In this many requests to a service, each of its realservers answers at least once.
pub(super) const FINAL_REQUESTS: usize = 6;

/// The first realserver, `rs1`, stays healthy. The others fail in every service except `healthy`.
pub(super) struct FailureScenario {
    pub(super) director: Director,
    failing: Vec<FailingService>,
    good: Realserver,
    bad: Vec<Realserver>,
    family: Family,
    topology: Topology,
}

/// A service whose realservers fail, except the first.
struct FailingService {
    case: Case,
    port: u16,
    backends: Vec<Option<Backend>>,
    /// When the failure began.
    began: Option<Timestamp>,
    _good: Server,
}

/// Clients of all HTTP services, and a watcher of the director's table.
pub(super) struct Clients {
    /// By the port of the service.
    loads: BTreeMap<u16, Load>,
    /// The same moment on the clock of requests, and on the clock of events.
    started: Instant,
    started_at: Timestamp,
    table: TableWatcher,
}

/// The server behind a port.
enum Backend {
    Server(Server),
    Nginx(Process),
}

impl FailureScenario {
    /// Waits until all realservers are up. `forwards` has one forwarding method for each failing realserver. The first
    /// also applies to the healthy one.
    pub(super) fn new(topology: Topology, forwards: &[Forward], family: Family, cases: Vec<Case>) -> Self {
        let good = topology.realserver(forwards[0]);
        let bad: Vec<_> = forwards.iter().map(|&forward| topology.realserver(forward)).collect();
        let failing: Vec<_> = cases
            .into_iter()
            .zip(8001..)
            .map(|(case, port)| FailingService::new(case, port, &good, &bad))
            .collect();
        for realserver in &bad {
            let chain = "add table inet lab; add chain inet lab input { type filter hook input priority 0; }";
            realserver.node.run(["nft", chain]);
            // A refused datagram causes an ICMP error. By default, the kernel limits these to fewer than the checks
            // need.
            for limit in ["ipv4/icmp_ratelimit", "ipv6/icmp/ratelimit"] {
                realserver.node.set_sysctl(limit, "0");
            }
        }
        let entries: Vec<_> =
            [&good].into_iter().chain(&bad).map(|realserver| family.entry(realserver)).collect();
        let services = failing.iter().map(|service| {
            service_with_monitor(
                &service.name(),
                service.port,
                service.case.keys,
                &service.case.monitor,
                &entries,
            )
        });
        // This service must not fail because the guest is busy.
        let patient = "type = 'http', interval = '1s', timeout = '10s', rise = 1, fall = 2";
        let healthy = service_with_monitor("healthy", 80, "", patient, &entries);
        let services = services.chain([healthy]).collect::<String>();
        let director =
            topology.start_director(&services.replace("vip = 'web'", &format!("vip = '{}'", family.vip().0)));
        let scenario = Self { director, failing, good, bad, family, topology };
        scenario.until_recovered();
        scenario
    }

    pub(super) fn fail(&mut self) {
        self.failing.iter_mut().for_each(|service| service.fail(&self.bad));
    }

    pub(super) fn restore(&mut self) {
        for realserver in &self.bad {
            realserver.node.run(["nft", "flush chain inet lab input"]);
        }
        self.failing.iter_mut().for_each(|service| service.restore(&self.bad));
    }

    /// Starts a client for each HTTP service, which sends a request at this interval.
    pub(super) fn clients(&self, interval: Duration) -> Clients {
        let web = self.failing.iter().filter(|service| service.case.is_web());
        let start = |port, tls| {
            let mut client = Client::new(&self.topology.client, &endpoint(self.family.vip().1, port));
            if let Some(connector) = tls {
                client.transport = Transport::Tls(connector, NAME.try_into().unwrap());
            }
            (port, Load::new(client).with_requests(Pace::Every(interval)))
        };
        Clients {
            loads: web.map(|service| start(service.port, service.case.tls.clone())).collect(),
            started: Instant::now(),
            started_at: Timestamp::now(),
            table: TableWatcher::start(&self.topology.director),
        }
    }

    pub(super) fn restart(&mut self, signal: Signal) {
        self.director.stop(signal);
        self.director.start_again();
    }

    /// Returns the number of realservers that have failed, and of those that should.
    pub(super) fn progress(&self) -> (usize, usize) {
        let seen = status(&self.director);
        let all = self.failing.iter().flat_map(|service| service.realservers(&seen));
        let out = all.filter(|realserver| realserver.state == RealserverState::Down);
        (out.count(), self.failing.len() * self.bad.len())
    }

    /// Waits until the daemon has saved all failures.
    pub(super) fn until_saved(&self) {
        for realserver in &self.bad {
            until_saved(&self.director, &format!("\"{}\":false", realserver.name()), self.failing.len());
        }
    }

    /// Waits until each failed realserver has been removed for the expected reason.
    pub(super) fn until_removed(&self) {
        let mut found = Vec::new();
        until("all failed realservers are removed", || {
            let seen = status(&self.director);
            let checks = self.failing.iter().flat_map(|service| {
                service
                    .realservers(&seen)
                    .filter_map(|realserver| Some((service.case.name, failure(realserver)?)))
            });
            found = checks.collect();
            found.len() == self.failing.len() * self.bad.len()
        });
        let each = self.failing.iter().flat_map(|service| self.bad.iter().map(move |_| service));
        let expected = each.map(|service| (service.case.name, service.case.expected));
        let found = found.iter().map(|(name, check)| (*name, (check.code.as_str(), check.detail.as_str())));
        assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        self.assert_removed();
    }

    /// Asserts that failed realservers get no requests, and that no others were removed.
    #[track_caller]
    pub(super) fn assert_removed(&self) {
        let table = weights(&self.topology.director);
        assert_eq!(table["80"].len(), 1 + self.bad.len(), "{table:?}");
        for service in &self.failing {
            let (port, case) = (service.port, service.case.name);
            let good = endpoint(self.family.address(&self.good), port);
            assert_eq!(table[&port.to_string()].keys().collect::<Vec<_>>(), [&good], "{case}: {table:?}");
            if service.case.is_web() && service.case.tls.is_none() {
                let server = endpoint(self.family.vip().1, port);
                assert_eq!(self.topology.client.requests(&server, 3), ["rs1"; 3], "{case}");
            }
        }
        for realserver in &self.bad {
            let kinds = event_kinds(&self.director, &format!("healthy/{}", realserver.name()));
            assert!(!kinds.contains(&"realserver_down".to_owned()), "{kinds:?}");
        }
    }

    /// Asserts that each realserver was removed before the latest time that its monitor's settings allow.
    pub(super) fn assert_removed_in_time(&self) {
        let path = self.director.config();
        let config = Config::parse(&path, &fs::read(&path).unwrap()).expect("a valid file");
        let events = self.director.events();
        for service in &self.failing {
            let (name, case) = (service.name(), service.case.name);
            let configured = config.services.iter().find(|service| service.name.as_str() == name).unwrap();
            let monitor = &configured.monitors[0];
            let more = monitor.pace.fall.get() - 1;
            let bound = monitor.pace.interval
                + monitor.timeout
                + more * (monitor.pace.fast_interval + monitor.timeout)
                + TOLERANCE;
            for realserver in &self.bad {
                let object = format!("{name}/{}", realserver.name());
                let down =
                    events.iter().find(|event| event.kind == "realserver_down" && event.object == object);
                let took = down.unwrap().at.duration_since(service.began.expect("service fails"));
                println!("{case}, {object}: removed after {took:#} of {bound:?}");
                assert!(took.unsigned_abs() < bound, "{case}, {object}: {took:#}, not {bound:?}");
            }
        }
    }

    /// Asserts that requests failed only between the failure and the removal, and that all realservers answer in the
    /// end.
    pub(super) fn assert_served(&self, clients: Clients) {
        clients.loads.values().for_each(Load::end_requests);
        let mut reports: BTreeMap<_, _> =
            clients.loads.into_iter().map(|(port, load)| (port, load.stop())).collect();
        let history = clients.table.stop();
        let time = |instant: Instant| clients.started_at + (instant - clients.started);
        let everybody = [&self.good].into_iter().chain(&self.bad).map(Realserver::name);
        let everybody: BTreeSet<&str> = everybody.collect();
        // Some broken servers answer with status 200.
        let has_failed =
            |request: &&Request| !answered_by(request).is_some_and(|name| everybody.contains(name));
        assert!(reports.values().any(|report| report.failed() > 0), "no request failed");
        for service in self.failing.iter().filter(|service| service.case.is_web()) {
            let (case, began) = (service.case.name, service.began.expect("service fails"));
            let left = history.first(service.port, 1).expect("the realserver left the table");
            let mut report = reports.remove(&service.port).unwrap();
            let after = report.requests.iter().filter(|request| time(request.began) > left).count();
            println!("{case}: {report}; {after} requests began after the removal");
            assert!(after > FINAL_REQUESTS, "{case}: {report}");
            for request in report.requests.iter().filter(has_failed) {
                let lasted = time(request.began)..time(request.ended);
                assert!(
                    lasted.end >= began && lasted.start <= left,
                    "{case}, left at {left}: {lasted:?}: {:?}",
                    request.answer
                );
            }
            report.requests.sort_by_key(|request| request.began);
            let last = report.requests.iter().rev().take(FINAL_REQUESTS);
            let names: BTreeSet<_> = last.filter_map(answered_by).collect();
            assert_eq!(names, everybody, "{case}");
        }
    }

    /// Waits until all realservers are up.
    pub(super) fn until_recovered(&self) {
        until("all realservers are up", || all_up(&self.director));
        let table = weights(&self.topology.director);
        assert_eq!(table.len(), self.failing.len() + 1, "{table:?}");
        assert!(table.values().all(|realservers| realservers.len() == 1 + self.bad.len()), "{table:?}");
    }
}

impl Clients {
    pub(super) fn wait_for_requests(&self, count: usize) {
        // All loads have the same pace, and this one was started last.
        self.loads.values().last().unwrap().wait_for_requests(count);
    }
}

/// The name of the realserver, to which nginx adds further words.
fn answered_by(request: &Request) -> Option<&str> {
    request.answer.as_ref().ok()?.split_whitespace().next()
}

/// Returns the failed check of a realserver that was removed.
fn failure(realserver: &status::Realserver) -> Option<Check> {
    let is_removed = realserver.state == RealserverState::Down && !realserver.in_kernel;
    realserver.check.as_deref().cloned().filter(|_| is_removed)
}

impl FailingService {
    fn new(case: Case, port: u16, good: &Realserver, bad: &[Realserver]) -> Self {
        let server = |node: &Node| Server::start(node, port, case.healthy.clone());
        let good = server(&good.node);
        let backend = |realserver: &Realserver| match case.fault {
            Fault::Freeze => Backend::Nginx(nginx::start(&realserver.node, port)),
            _ => Backend::Server(server(&realserver.node)),
        };
        let backends = bad.iter().map(|realserver| Some(backend(realserver))).collect();
        Self { case, port, backends, began: None, _good: good }
    }

    fn name(&self) -> String {
        format!("s{}", self.port)
    }

    /// Returns the realservers that fail.
    fn realservers<'a>(&self, seen: &'a Status) -> impl Iterator<Item = &'a status::Realserver> + use<'a> {
        let name = self.name();
        let service = seen.services.iter().find(|service| service.name == name).unwrap();
        service.realservers.iter().skip(1)
    }

    fn fail(&mut self, bad: &[Realserver]) {
        self.began = Some(Timestamp::now());
        for (backend, realserver) in self.backends.iter_mut().zip(bad) {
            match (&self.case.fault, &backend) {
                (Fault::Behave(behaviour), Some(Backend::Server(server))) => {
                    server.set_behaviour(behaviour.clone())
                }
                (Fault::Freeze, Some(Backend::Nginx(nginx))) => nginx.signal(Signal::SIGSTOP),
                (Fault::Filter(rules), _) => {
                    for rule in *rules {
                        let rule = rule.replace("PORT", &self.port.to_string());
                        realserver.node.run(["nft", &format!("add rule inet lab input {rule}")]);
                    }
                }
                _ => *backend = None,
            }
        }
    }

    fn restore(&mut self, bad: &[Realserver]) {
        for (backend, realserver) in self.backends.iter_mut().zip(bad) {
            match (&self.case.fault, &backend) {
                (Fault::Behave(_), Some(Backend::Server(server))) => {
                    server.set_behaviour(self.case.healthy.clone())
                }
                (Fault::Freeze, Some(Backend::Nginx(nginx))) => nginx.signal(Signal::SIGCONT),
                (Fault::Filter(_), _) => {}
                _ => {
                    let server = Server::start(&realserver.node, self.port, self.case.healthy.clone());
                    *backend = Some(Backend::Server(server));
                }
            }
        }
    }
}
