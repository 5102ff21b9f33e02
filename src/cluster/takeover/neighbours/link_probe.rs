//! Tests whether interfaces pass packets. A port of a switch can have a carrier for half a minute before it forwards anything.
//!
//! When an interface gains a carrier, the ping hosts and the other nodes are asked by ARP. Until a host answers, for a minute at most, the
//! link counts as untested, and the heartbeats of a returning director say that it is not ready.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use failover::BootTime;

use super::requests::ArpRequest;
use crate::config::Interface;

const INTERVAL: Duration = Duration::from_millis(500);
/// The ARP test of an interface gives up after this time: the hosts may be silent although the interface works.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct LinkProbes {
    /// The hosts to ask by ARP. One reply is enough to show that an interface passes packets.
    hosts: BTreeSet<Ipv4Addr>,
    running: BTreeMap<Interface, LinkTest>,
}

#[derive(Clone, Copy, Debug, Default)]
struct LinkTest {
    /// The deadline of the interface's ARP test. `None` before the first request.
    end: Option<BootTime>,
    next_request: BootTime,
}

impl LinkProbes {
    pub(super) fn set_hosts(&mut self, hosts: BTreeSet<Ipv4Addr>) {
        self.hosts = hosts;
    }

    /// Starts testing an interface that has gained a carrier.
    pub(super) fn start(&mut self, interface: Interface) {
        self.running.insert(interface, LinkTest::default());
    }

    /// Ends the ARP test of an interface, because a host has answered or the carrier is lost.
    pub(super) fn end(&mut self, interface: &Interface) {
        self.running.remove(interface);
    }

    /// Whether any interface that has gained a carrier is still waiting for its first ARP reply.
    pub(super) fn is_any_running(&self) -> bool {
        !self.hosts.is_empty() && !self.running.is_empty()
    }

    /// Returns the ARP requests that are due for the interfaces under test.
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
