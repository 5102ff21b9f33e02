//! Health checks: realservers fail and recover, and the table follows.

mod failure_scenario;
mod failures;
mod faults;
mod flapping;
mod min_serving;
mod mon_programs;
mod overrides;
mod paths;
pub(crate) mod programs;
mod replacement;
mod restarts;
mod root_programs;
pub(crate) mod server;
mod table_watcher;
mod table_writes;
pub(crate) mod tls;
mod unprivileged_programs;
mod weights;

use std::{collections::BTreeMap, fs, thread, time::Duration};

use harness::director::Director;
use harness::network::Node;
use harness::wait;
use lvsd::status::{Realserver, RealserverState, Service, ServiceState, Status};

/// Short intervals keep tests fast. The timeout allows for a busy guest.
const INTERVALS: &str = "interval = '500ms', timeout = '2s', rise = 1, fall = 2";

/// The interval at which lvsd updates its status. More frequent requests would only keep the guest busy.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// Returns a `[[service]]` whose realservers are checked at the default intervals.
pub(crate) fn monitored_service(
    name: &str,
    port: u16,
    keys: &str,
    monitor: &str,
    realservers: &[String],
) -> String {
    service_with_monitor(name, port, keys, &format!("{monitor}, {INTERVALS}"), realservers)
}

/// Returns a `[[service]]` whose monitor includes its intervals.
fn service_with_monitor(name: &str, port: u16, keys: &str, monitor: &str, realservers: &[String]) -> String {
    let realservers = realservers.join(",\n  ");
    format!(
        "[[service]]\nname = '{name}'\nvip = 'web'\nport = {port}\nscheduler = 'rr'\n{keys}\n\
         monitor = {{ {monitor} }}\nrealservers = [\n  {realservers}\n]\n"
    )
}

/// Returns the daemon's status.
pub(crate) fn status(director: &Director) -> Status {
    let (status, snapshot) = director.request("GET", "/v1/status").expect("lvsd answers");
    assert_eq!(status, 200, "{snapshot}");
    serde_json::from_str(&snapshot).expect("a snapshot is JSON")
}

fn service_status(director: &Director, name: &str) -> Service {
    let mut services = status(director).services.into_iter();
    services.find(|service| service.name == name).unwrap_or_else(|| panic!("no service {name}"))
}

fn realserver_status(director: &Director, service: &str, name: &str) -> Realserver {
    let mut realservers = service_status(director, service).realservers.into_iter();
    realservers
        .find(|realserver| realserver.name == name)
        .unwrap_or_else(|| panic!("no realserver {service}/{name}"))
}

/// Waits until a condition on the status holds.
#[track_caller]
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    wait::until(what, || {
        let held = holds();
        if !held {
            thread::sleep(STATUS_INTERVAL);
        }
        held
    });
}

#[track_caller]
pub(crate) fn until_realserver(
    director: &Director,
    service: &str,
    name: &str,
    state: RealserverState,
) -> Realserver {
    let mut seen = realserver_status(director, service, name);
    until(&format!("{service}/{name} is {}", state.into_str()), || {
        seen = realserver_status(director, service, name);
        seen.state == state
    });
    seen
}

#[track_caller]
fn until_service(director: &Director, name: &str, state: ServiceState) -> Service {
    let mut seen = service_status(director, name);
    until(&format!("{name} is {}", state.into_str()), || {
        seen = service_status(director, name);
        seen.state == state
    });
    seen
}

/// Whether every realserver has been checked and is up.
pub(crate) fn all_up(director: &Director) -> bool {
    let seen = status(director);
    let mut all = seen.services.iter().flat_map(|service| &service.realservers);
    all.all(|realserver| realserver.state == RealserverState::Up && realserver.check.is_some())
}

/// Returns the weights in a director's kernel, by the service's port and the realserver's endpoint.
fn weights(director: &Node) -> BTreeMap<String, BTreeMap<String, u32>> {
    let rules = director.run(["ipvsadm", "-S", "-n"]);
    let mut services: BTreeMap<String, BTreeMap<String, u32>> = BTreeMap::new();
    // Those with a mark are for checks through the VIP.
    for rule in rules.lines().filter(|rule| !rule.contains(" -f ")) {
        let words: Vec<&str> = rule.split(' ').collect();
        let value = |option: &str| {
            let at = words.iter().position(|word| *word == option)?;
            words.get(at + 1).copied()
        };
        let service = value("-t")
            .or_else(|| value("-u"))
            .expect("a service of an address")
            .rsplit(':')
            .next()
            .expect("a port");
        let realservers = services.entry(service.to_owned()).or_default();
        if let (Some(realserver), Some(weight)) = (value("-r"), value("-w")) {
            realservers.insert(realserver.to_owned(), weight.parse().expect("a weight"));
        }
    }
    services
}

/// Returns the kinds of all events of an object, oldest first.
fn event_kinds(director: &Director, object: &str) -> Vec<String> {
    let events = director.events().into_iter().filter(|event| event.object == object);
    events.map(|event| event.kind).collect()
}

/// Waits until the daemon has saved this many such results, which takes about a second.
#[track_caller]
fn until_saved(director: &Director, verdict: &str, count: usize) {
    let file = director.state().with_file_name("verdicts.json");
    until("the results are saved", || {
        let kept = fs::read_to_string(&file).unwrap_or_default();
        kept.matches(verdict).count() == count
    });
}

/// Waits until a realserver has been checked.
#[track_caller]
fn until_checked(director: &Director, service: &str, name: &str) {
    until(&format!("{service}/{name} was checked"), || {
        realserver_status(director, service, name).check.is_some()
    });
}
