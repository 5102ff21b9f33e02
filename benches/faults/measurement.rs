//! What the client and the ARP watcher see after a fault.

use std::thread::sleep;
use std::time::{Duration, Instant};

use common::failover::cluster::ARP_SOURCE;
use common::failover::realserver::VIP;
use harness::arp_watcher::ArpWatcher;
use harness::client::{Client, Ending, Load, Pace};

use crate::faults::Fault;
use crate::setup::Setup;
use crate::site::Site;

/// The address has recovered if so many requests at the end are all answered.
pub(crate) const LAST_REQUESTS: usize = 20;
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
/// The watcher asks more often after the announcement of a new owner.
const ARP_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Figures {
    pub(crate) answered: usize,
    pub(crate) has_recovered: bool,
    pub(crate) two_owners: Duration,
}

/// Causes the fault in a new site, so that no result depends on earlier faults.
pub(crate) fn measure(setup: Setup, fault: Fault) -> Figures {
    let mut site = Site::start(setup, fault);
    let watcher = ArpWatcher::start(&site.network.station, ARP_SOURCE, VIP, ARP_INTERVAL);
    assert_eq!(count_owners(&watcher), 1, "the owners before the fault");
    (fault.cause)(&mut site);
    let answers = send_requests(&mut site, fault);
    if count_owners(&watcher) == 0 {
        // The watcher stops only after an answer has shown that it still hears.
        site.network.router.add_address("eth0", &format!("{VIP}/32"));
    }
    let replies = watcher.stop();
    Figures {
        answered: answers.iter().filter(|is_answered| **is_answered).count(),
        has_recovered: answers.ends_with(&[true; LAST_REQUESTS]),
        two_owners: replies.two_owners(),
    }
}

fn count_owners(watcher: &ArpWatcher) -> usize {
    watcher.take_most_owners();
    sleep(2 * ARP_INTERVAL);
    watcher.take_most_owners()
}

/// Returns for each request whether it was answered before the next one began.
fn send_requests(site: &mut Site, fault: Fault) -> Vec<bool> {
    let server = format!("{VIP}:80");
    let client = Client {
        timeout: REQUEST_INTERVAL,
        ending: Ending::Reset,
        ..Client::new(&site.network.client, &server)
    };
    let load = Load::new(client).with_requests(Pace::Every(REQUEST_INTERVAL));
    let end = Instant::now() + REQUEST_INTERVAL * u32::from(fault.requests());
    if let Some(course) = fault.course {
        course(site);
    }
    sleep(end.saturating_duration_since(Instant::now()));
    let mut requests = load.stop().requests;
    requests.sort_by_key(|request| request.began);
    let requests = requests.get(..usize::from(fault.requests())).expect("the client keeps its pace");
    requests.iter().map(|request| request.answer.is_ok()).collect()
}
