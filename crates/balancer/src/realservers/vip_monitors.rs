//! Notes the passes of the monitors of VIPs, and collects their results for the cluster thread.

use std::collections::HashMap;
use std::sync::Arc;

use config::{Config, Vip};
use failover::{BootTime, VipId};
use healthcheck::Monitor;
use model::vip_monitors::{LastPass, MonitorResult, MonitorResults};

use super::health::{HealthTracker, vip_monitors};

/// When each monitor of a VIP last passed.
#[derive(Debug, Default)]
pub(super) struct Passes(HashMap<Arc<Monitor>, Arc<LastPass>>);

impl Passes {
    /// Follows a new configuration. Unchanged monitors keep their passes.
    pub(super) fn configure(&mut self, config: &Config, now: BootTime) {
        let monitors = config.vips.iter().flat_map(|vip| &vip.monitors).map(|entry| &entry.monitor);
        let pass = |monitor: &Monitor| {
            self.0.get(monitor).cloned().unwrap_or_else(|| Arc::new(LastPass::new(monitor, now)))
        };
        self.0 = monitors.map(|monitor| (Arc::clone(monitor), pass(monitor))).collect();
    }

    pub(super) fn record(&self, monitor: &Monitor, passed: bool) {
        if let Some(pass) = self.0.get(monitor) {
            pass.record(passed, monitor.pace.rise.get(), BootTime::now());
        }
    }

    pub(super) fn results(&self, config: &Config, health: &HealthTracker) -> MonitorResults {
        if config.is_witness {
            return MonitorResults::default();
        }
        let mut results_by_vip = Vec::new();
        for vip in config.vips.iter().filter(|vip| !vip.monitors.is_empty()) {
            if let Some(results) = self.results_of_vip(vip, health) {
                results_by_vip.push((VipId::of(vip.name.as_str()), results));
            }
        }
        MonitorResults(results_by_vip)
    }

    /// `None` if the VIP has a monitor that [`Self::configure`] has not seen.
    fn results_of_vip(&self, vip: &Vip, health: &HealthTracker) -> Option<Vec<MonitorResult>> {
        let mut results = Vec::new();
        for (key, vip_monitor) in vip_monitors(vip) {
            let pass = self.0.get(&vip_monitor.monitor)?;
            results.push(MonitorResult {
                object: key.object(),
                required: vip_monitor.required,
                health: health.get(&key).map_or_default(|record| record.health),
                pass: Arc::clone(pass),
            });
        }
        Some(results)
    }
}
