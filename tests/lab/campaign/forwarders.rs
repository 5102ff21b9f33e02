//! Finds the directors that get the packets of each VIP, by the addresses in their kernels.
//!
//! For routed VIPs, this module also sets the routes of the router. BIRD with BFD would do the same at a much higher cost.

use std::collections::BTreeSet;
use std::mem;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::background::BackgroundThread;
use harness::network::Node;
use harness::three_directors::ThreeDirectors;

use super::action::Outage;
use super::model::Model;
use super::scenario::{address, host_number};

const INTERVAL: Duration = Duration::from_millis(400);

/// The owner of a VIP, or the directors that advertise a routed VIP.
#[derive(Clone, Default)]
pub(super) struct Forwarders {
    pub(super) first: BTreeSet<usize>,
    pub(super) last: BTreeSet<usize>,
    /// All directors that forwarded at some time of the period.
    pub(super) seen: BTreeSet<usize>,
    /// The time of the last change in the period.
    pub(super) changed: Option<Instant>,
}

pub(super) struct ForwarderWatcher {
    state: Arc<Mutex<State>>,
    _thread: BackgroundThread<()>,
}

struct State {
    model: Model,
    nodes: [Node; 3],
    router: Node,
    vips: Vec<Forwarders>,
}

impl ForwarderWatcher {
    pub(super) fn start(model: &Model, cluster: &ThreeDirectors) -> Self {
        let vips = vec![Forwarders::default(); model.scenario.vips.len()];
        let state = State {
            model: model.clone(),
            nodes: cluster.nodes.clone(),
            router: cluster.router.clone(),
            vips,
        };
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        let thread = BackgroundThread::start(move |stopped| {
            while !stopped.load(Ordering::Relaxed) {
                shared.lock().unwrap().poll();
                sleep(INTERVAL);
            }
        });
        Self { state, _thread: thread }
    }

    pub(super) fn update(&self, model: &Model, cluster: &ThreeDirectors) {
        let mut state = self.state.lock().unwrap();
        (state.model, state.nodes) = (model.clone(), cluster.nodes.clone());
    }

    /// Returns the forwarders of each VIP in the current period.
    pub(super) fn current(&self) -> Vec<Forwarders> {
        let mut state = self.state.lock().unwrap();
        state.poll();
        state.vips.clone()
    }

    /// Ends the period, and returns its forwarders.
    pub(super) fn take(&self) -> Vec<Forwarders> {
        let mut state = self.state.lock().unwrap();
        state.poll();
        let next = |it: &Forwarders| Forwarders {
            first: it.last.clone(),
            last: it.last.clone(),
            seen: it.last.clone(),
            changed: None,
        };
        state.vips.iter_mut().map(|it| mem::replace(it, next(it))).collect()
    }
}

impl State {
    fn poll(&mut self) {
        let scenario = &self.model.scenario;
        for (vip, forwarders) in self.vips.iter_mut().enumerate() {
            let (addresses, is_routed) = (scenario.vip_addresses(vip), scenario.vips[vip].is_routed);
            let forwards = |node: &usize| match self.model.outage(*node) {
                Some(outage) if !outage.has_uplink() => false,
                _ if is_routed => self.nodes[*node].has_address("lvsd-vips", &addresses[0]),
                // The address outlasts the lease. Rule 1 tests by ARP that the kernel no longer answers for it.
                Some(Outage::Killed | Outage::Frozen) => false,
                _ => self.nodes[*node].has_address("eth0", &addresses[0]),
            };
            let now: BTreeSet<usize> = (0..scenario.directors).filter(forwards).collect();
            if now == forwarders.last {
                continue;
            }
            for address in addresses.iter().filter(|_| is_routed) {
                set_route(&self.router, address, &now);
            }
            forwarders.seen.extend(&now);
            (forwarders.last, forwarders.changed) = (now, Some(Instant::now()));
        }
    }
}

fn set_route(router: &Node, vip: &str, directors: &BTreeSet<usize>) {
    let hop = |node: &usize| format!(" nexthop via {}", address(host_number(*node), vip.contains(':')));
    let hops: String = directors.iter().map(hop).collect();
    let verb = if directors.is_empty() { "delete" } else { "replace" };
    router.run(format!("ip route {verb} {vip}{hops}").split(' '));
}
