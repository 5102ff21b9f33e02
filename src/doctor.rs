//! Finds what keeps clients from being served, beyond the results of checks.
//!
//! The status has the `findings` that need no packets. An [`DoctorRun`] also sends packets. [`managers`] looks at other programs.

#[cfg(feature = "cli")]
pub(crate) mod drill;
pub mod managers;
mod mtu;
mod network;
mod paths;
mod peers;
mod routing;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;

use crate::config::{Config, Name, VirtualService};
use crate::kernel::{Host, KernelState};
use crate::realservers::health::PathMonitors;
use crate::reconcile::path_checks::Hops;
use crate::reconcile::paths::RoutingProblem;
use crate::status::findings::{self, Code, host, services};
use crate::status::{Diagnosis, Finding, Problem, Status};

/// Whether clients of a VIP may lose connections because of a finding, while the VIP moves.
#[must_use]
pub fn predicts_loss(finding: &Finding, status: &Status, vip: &str) -> bool {
    let Ok(code) = finding.code.parse::<Code>() else { return true };
    let (kind, name) = finding.object.split_once(' ').unwrap_or_default();
    let is_concerned = match kind {
        "vip" => name == vip,
        // These problems do not affect a move. The drill checks the synchronisation of the nodes itself.
        "file" | "source" | "link" | "node" => code != Code::StatusProblem,
        "service" | "realserver" => {
            let (name, realserver) = name.split_once('/').unwrap_or((name, ""));
            let Some(service) = status.services.iter().find(|it| it.name == name) else { return true };
            // One that answers ARP gets clients without any weight.
            let is_idle = code != Code::RealserverAnswersArp
                && service.realservers.iter().any(|it| it.name == realserver && it.effective_weight == 0);
            let is_degraded = kind == "service" && code == Code::StatusProblem && service.serving > 0;
            service.vip.as_ref().is_none_or(|it| it == vip) && !is_idle && !is_degraded
        }
        _ => true,
    };
    is_concerned && !code.is_harmless_in_move()
}

/// A director at one moment. Its kernel has what the checks through VIPs need, for the services in `examined`.
pub struct DoctorRun {
    pub config: Config,
    pub status: Arc<Status>,
    pub examined: BTreeSet<Name>,
    pub kernel: Arc<KernelState>,
    pub host: Host,
    pub routing_problems: Vec<RoutingProblem>,
    pub hops: Hops,
    pub monitors: PathMonitors,
}

impl DoctorRun {
    /// Blocks for some seconds. `None` if this process cannot open more files.
    #[must_use]
    pub fn run(self) -> Option<Diagnosis> {
        let mut diagnosis = Diagnosis::default();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        runtime.block_on(self.examine_paths(&mut diagnosis));
        self.examine_addresses(&mut diagnosis);
        let findings = &mut diagnosis.findings;
        findings.extend(self.local_clients());
        findings.extend(self.routing_problems());
        findings.extend(self.asymmetric_routes());
        findings.extend(host::findings(&self.config, &self.host));
        findings.extend(self.services().filter_map(|service| services::scheduler(&self.config, service)));
        findings.extend(findings::peers::findings(&self.status));
        findings.extend(self.other_files());
        findings.extend(runtime.block_on(self.heartbeat_links()));
        findings.extend(self.changed_file());
        let problems = self.other_problems(findings);
        findings.extend(problems);
        Some(diagnosis)
    }

    fn services(&self) -> impl Iterator<Item = &VirtualService> {
        self.config.services.iter().filter(|service| self.examined.contains(&service.name))
    }

    fn changed_file(&self) -> Option<Finding> {
        fs::read(&self.config.path).ok().filter(|text| text != self.config.text.expose())?;
        let what = format!("{} differs from what the daemon has loaded", self.config.path.display());
        Some(Code::FileNotLoaded.finding("file", what, "lvsd reload"))
    }

    /// The problems of the status that the examination has neither explained nor looked at again.
    fn other_problems(&self, findings: &[Finding]) -> Vec<Finding> {
        let mut known: BTreeSet<String> = findings.iter().map(|finding| finding.object.clone()).collect();
        for service in &self.status.services {
            let is_examined = Name::new(&service.name).is_some_and(|name| self.examined.contains(&name));
            let mut is_explained = !is_examined;
            for realserver in &service.realservers {
                let object = format!("realserver {}/{}", service.name, realserver.name);
                // The examination accepts any answer, so it does not explain a wrong one.
                let is_tested =
                    realserver.broken_path().is_some_and(|path| path.check.code.starts_with("L4"));
                if !is_examined || is_tested || known.contains(&object) {
                    is_explained = true;
                    known.insert(object);
                }
            }
            known.extend(is_explained.then(|| format!("service {}", service.name)));
        }
        // The status shows a conflict for some minutes after its end.
        let is_conflict = |problem: &Problem| problem.command.starts_with("arping ");
        let others = self.status.problems.iter().filter(|it| !known.contains(&it.object) && !is_conflict(it));
        others.map(|it| Code::StatusProblem.finding(&it.object, &it.what, &it.command)).collect()
    }
}
