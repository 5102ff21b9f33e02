//! Tests whether interfaces pass packets. A port of a switch can have a carrier for half a minute before it forwards anything.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use failover::BootTime;

use super::requests::ArpRequest;
use crate::config::Interface;

const INTERVAL: Duration = Duration::from_millis(500);
/// A test ends after this time: the hosts may be silent for another reason.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct LinkTests {
    /// Any of them may answer.
    hosts: BTreeSet<Ipv4Addr>,
    running: BTreeMap<Interface, LinkTest>,
}

#[derive(Clone, Copy, Debug, Default)]
struct LinkTest {
    /// `None` before the first request.
    end: Option<BootTime>,
    next_request: BootTime,
}

impl LinkTests {
    pub(super) fn set_hosts(&mut self, hosts: BTreeSet<Ipv4Addr>) {
        self.hosts = hosts;
    }

    /// An interface has a carrier again.
    pub(super) fn start(&mut self, interface: Interface) {
        self.running.insert(interface, LinkTest::default());
    }

    /// A host has answered, or the interface has lost its carrier.
    pub(super) fn end(&mut self, interface: &Interface) {
        self.running.remove(interface);
    }

    /// Whether an interface has not passed any packet yet.
    pub(super) fn is_any_running(&self) -> bool {
        !self.hosts.is_empty() && !self.running.is_empty()
    }

    /// Returns the requests to send now.
    pub(super) fn poll(&mut self, now: BootTime) -> Vec<ArpRequest> {
        let (hosts, mut requests) = (&self.hosts, Vec::new());
        self.running.retain(|interface, test| {
            let is_running = now < *test.end.get_or_insert(now + TIMEOUT);
            if is_running && test.next_request <= now {
                test.next_request = now + INTERVAL;
                let request = |address: &Ipv4Addr| ArpRequest::Resolve {
                    interface: interface.clone(),
                    address: *address,
                };
                requests.extend(hosts.iter().map(request));
            }
            is_running
        });
        requests
    }

    pub(super) fn poll_timeout(&self) -> Option<BootTime> {
        let tests = self.running.values().filter(|_| !self.hosts.is_empty());
        tests.map(|test| test.end.map_or(test.next_request, |end| end.min(test.next_request))).min()
    }
}
