//! `lvsd doctor`: finds faults that keep clients from being served, beyond the results of health checks.
//!
//! ```text
//!  Config, Status, Host ---> findings ----------------------> Finding, in each status
//!                               |
//!  `lvsd doctor` --> DoctorRun -+-> paths, transit, network -> Diagnosis
//!                                   (packets)
//! ```
//!
//! The status already has the [`findings`] that need no packets. A [`DoctorRun`] adds active probes, on a `doctor` thread that exists
//! only during the examination. The director first sets up via-VIP check paths to the realservers, and removes them afterwards.
//!
//! - `transit` follows a client's handshake through this director's firewall and IPVS, with the TCP of `client`.
//! - `paths` probes each realserver through the VIP, and `mtu` finds path MTU black holes.
//! - `local_programs` probes the programs at VIPs without services.
//! - `network` finds address conflicts, and clients in the subnet of a NAT realserver.
//! - `routing` examines local routes and reverse path filtering, and `exposure` writes notes.
//! - `flowtables` finds rules that take flows away from IPVS.
//! - `peers` compares the nodes' configurations and probes the heartbeat links. `links` warns about link addresses from DHCP.
//!
//! Three modules run in the command line's process instead: [`managers`] looks for programs that interfere with lvsd, [`processes`] for
//! monitored programs that do not listen at their VIP, and `drill` is the test client of `lvsd vip drill`.

mod client;
pub mod drill;
pub mod exposure;
pub mod findings;
mod flowtables;
mod links;
mod listeners;
mod local_programs;
pub mod managers;
mod mtu;
mod network;
mod paths;
mod peers;
pub mod processes;
mod routing;
#[cfg(test)]
mod tests;
mod transit;

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use balancer::realservers::health::PathMonitors;
use balancer::reconcile::path_checks::Hops;
use balancer::reconcile::paths::RoutingProblem;
use balancer::reconcile::route_effects::RouteWarning;
use config::{Config, Name, VirtualService};
use kernel::tables::{self, Overflows};
use kernel::{Host, KernelState};
use status::redundancy::LostRedundancy;
use status::{Code, Diagnosis, Finding, Service, Status, Topic};
use support::object::Object;
use support::threads;

use findings::{host, services};

pub use links::dynamic_links;
pub use paths::change::{ChangedPath, PathTest, PathVerdict, test_paths};

/// Whether a diagnosed problem may cost clients their connections while a VIP moves.
#[must_use]
pub fn predicts_loss(finding: &Finding, status: &Status, vip: &str) -> bool {
    // A code that only a later release knows may be harmful.
    let Some(code) = finding.code() else { return true };
    let service_named = |name: &str| status.services.iter().find(|service| service.name == name);
    let may_use_vip = |service: &Service| service.vip.as_ref().is_none_or(|name| name == vip);

    let is_concerned = match &finding.object {
        Object::Vip(name) => name == vip,
        // Status problems of files, heartbeat links and nodes do not affect a VIP's move. The failover drill checks connection
        // synchronisation separately.
        Object::File | Object::Source(_) | Object::Link(..) | Object::Node(_) => code != Code::StatusProblem,
        Object::Service(name) => service_named(name).is_none_or(|service| {
            let is_harmless = code == Code::StatusProblem && service.serving > 0;
            may_use_vip(service) && !is_harmless
        }),
        Object::Realserver(service_name, name) => service_named(service_name).is_none_or(|service| {
            let is_quiesced =
                service.realservers.iter().any(|server| server.name == name && server.effective_weight == 0);
            // A realserver that answers ARP for the VIP gets clients even with weight 0.
            let is_harmless = is_quiesced && code != Code::RealserverAnswersArp;
            may_use_vip(service) && !is_harmless
        }),
        _ => true,
    };
    is_concerned && !code.is_harmless_in_move()
}

/// A snapshot of the director for `lvsd doctor`. The kernel is already set up to probe the examined services through their VIPs.
pub struct DoctorRun {
    pub config: Config,
    pub status: Arc<Status>,
    pub examined: BTreeSet<Name>,
    pub kernel: Arc<KernelState>,
    pub host: Host,
    pub routing_problems: Vec<RoutingProblem>,
    pub route_warnings: BTreeSet<RouteWarning>,
    pub hops: Hops,
    pub monitors: PathMonitors,
    /// The effects of lvsd's sysctls on the host and on other services.
    pub side_effects: Vec<String>,
}

impl DoctorRun {
    /// Runs the tests of `lvsd doctor`, blocking for a few seconds. Returns `None` if the process is out of file descriptors.
    #[must_use]
    pub fn run(self) -> Option<Diagnosis> {
        let mut diagnosis = Diagnosis::default();
        let runtime = threads::runtime().ok()?;
        runtime.block_on(self.examine_paths(&mut diagnosis));
        let has_overflowed = self.has_overflowed();
        if has_overflowed {
            diagnosis.findings.clear();
            diagnosis.skipped.push(
                "the path of clients was not tested, because a full kernel table of this director \
                 drops the probes"
                    .to_owned(),
            );
        }

        self.examine_addresses(&mut diagnosis);
        if self.examined.len() == self.config.services.len() && !self.config.is_witness {
            runtime.block_on(self.examine_local_programs(&mut diagnosis));
        }
        self.examine_flowtables(&mut diagnosis);
        let findings = &mut diagnosis.findings;
        findings.extend(self.local_clients());
        findings.extend(self.routing_problems());
        findings.extend(findings::routes::findings(&self.config, &self.route_warnings));
        findings.extend(self.asymmetric_routes());
        findings.extend(self.unrouted_answers());
        findings.extend(host::findings(&self.config, &self.host));
        findings.extend(self.services().filter_map(|service| services::scheduler(&self.config, service)));
        findings.extend(findings::peers::findings(&self.status));
        findings.extend(self.other_files());
        findings.extend(runtime.block_on(self.heartbeat_links()));
        findings.extend(self.changed_file());

        // The trace comes last, because the other findings can explain the loss of its packets.
        if !has_overflowed {
            self.examine_transit(&mut diagnosis);
        }

        let problems = self.other_problems(&diagnosis.findings);
        diagnosis.findings.extend(problems);
        if !diagnosis.findings.iter().any(|finding| finding.topic == Topic::Redundancy) {
            diagnosis.notes.extend(LostRedundancy::of(&self.status).and_then(|loss| loss.note()));
        }
        if let Some(me) = self.config.cluster.as_ref().and_then(|cluster| cluster.node(&self.status.node)) {
            diagnosis.notes.extend(dynamic_links(&me.links));
        }
        diagnosis.notes.extend(self.exposure());
        diagnosis.side_effects.clone_from(&self.side_effects);
        diagnosis.notes.extend(self.load_warnings());
        Some(diagnosis)
    }

    fn load_warnings(&self) -> impl Iterator<Item = String> {
        let bursts = self.status.services.iter().filter_map(services::syn_burst);
        let ports =
            self.status.services.iter().filter_map(|service| findings::ports::scarce(&self.config, service));
        let buckets = findings::buckets::small_connection_table(&self.status, &self.host);
        let is_mirror = |finding: &&Finding| finding.code.parse() == Ok(Code::MirrorFull);
        let mirror = self.status.findings.iter().find(is_mirror).cloned();
        let all = bursts.chain(ports).chain(buckets).chain(mirror);
        all.map(|finding| format!("{}: {}: {}", finding.code, finding.object, finding.what))
    }

    fn services(&self) -> impl Iterator<Item = &VirtualService> {
        self.config.services.iter().filter(|service| self.examined.contains(&service.name))
    }

    /// Whether a full table of the kernel has dropped packets since the examination began.
    fn has_overflowed(&self) -> bool {
        let mut overflows = Overflows::default();
        for reading in [&self.host.tables, &tables::read()] {
            overflows.record(Instant::now(), reading);
        }
        !overflows.latest.is_empty()
    }

    fn is_own(&self, address: IpAddr) -> bool {
        address.is_loopback() || self.kernel.is_local(address)
    }

    fn changed_file(&self) -> Option<Finding> {
        if self.config.is_reduced() {
            return None;
        }
        let text = fs::read(&self.config.path).ok()?;
        if text == *self.config.text.expose() {
            return None;
        }
        let what = format!("{} differs from what the daemon has loaded", self.config.path.display());
        Some(Code::FileNotLoaded.finding(Object::File, what, "lvsd reload"))
    }

    /// The problems in the status that `lvsd doctor` has neither explained nor tested again.
    fn other_problems(&self, findings: &[Finding]) -> Vec<Finding> {
        let mut covered_objects: BTreeSet<Object> =
            findings.iter().map(|finding| finding.object.clone()).collect();
        for service in &self.status.services {
            let is_examined = Name::new(&service.name).is_some_and(|name| self.examined.contains(&name));
            let mut is_explained = !is_examined;
            for realserver in &service.realservers {
                let object = Object::realserver(&service.name, &realserver.name);
                // The probes accept any response, so they cover only layer 4 failures, not a wrong response.
                let is_tested = realserver.broken_path().is_some_and(|path| path.check.is_unreachable());
                if !is_examined || is_tested || covered_objects.contains(&object) {
                    is_explained = true;
                    covered_objects.insert(object);
                }
            }
            if is_explained {
                covered_objects.insert(Object::Service(service.name.clone()));
            }
        }

        // Skip address conflicts, which stay in the status for a while after they have ended.
        let is_conflict = |problem: &Finding| problem.code() == Some(Code::AddressConflict);
        let is_covered = |problem: &Finding| match problem.code() {
            Some(Code::ConntrackFull | Code::NeighboursFull) => {
                findings.iter().any(|finding| finding.code == problem.code)
            }
            _ => covered_objects.contains(&problem.object),
        };
        let mut others: Vec<_> = self
            .status
            .problems
            .iter()
            .filter(|problem| !is_covered(problem) && !is_conflict(problem))
            .cloned()
            .collect();
        // For failing handshakes, the status suggests `lvsd doctor`, which the operator has just run.
        for problem in others.iter_mut().filter(|problem| problem.code() == Some(Code::HandshakesFail)) {
            "tcpdump -ni any -c 50 'tcp[tcpflags] & tcp-syn != 0 or ip6 proto 6'"
                .clone_into(&mut problem.command);
        }
        others
    }
}
