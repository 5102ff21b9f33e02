//! Applies a configuration completely, or not at all.

use jiff::Timestamp;

use super::loading::Loaded;
use super::plan::{Current, Preview, ReloadPlan, check_interfaces, plan};
use super::{Director, RequestError};
use crate::config::Config;
use crate::reconcile::ATTEMPTS;
use crate::status::ActiveConfig;
use crate::support::events::{Cause, Kind};

impl Director {
    /// Records why the file was refused, or that it is not any more.
    pub(super) fn report_reload(&mut self, result: &Result<String, RequestError>) {
        self.rejected = result.as_ref().err().map(|refusal| (Timestamp::now(), refusal.headline()));
        if let Err(refusal) = result {
            let (object, what) = (self.config.path.display().to_string(), refusal.to_string());
            self.events.record(Kind::Refused, object, what, Cause::Reload);
        }
    }

    /// `cut` ends connections instead of draining them.
    pub(super) async fn reload(
        &mut self,
        loaded: Result<Loaded, RequestError>,
        cut: bool,
        cause: Cause,
    ) -> Result<String, RequestError> {
        let Loaded { config, warnings, cluster } = loaded?;
        if let Some(member) = &mut self.cluster
            && self.config.syncs_connections()
            && !config.syncs_connections()
        {
            member.handle.sync.stop().await;
        }
        let result = self.replace_config(config, warnings, cut, cause).await;
        if result.is_err() {
            self.watch_current_sysctls();
            if let Some(member) = &self.cluster {
                member.handle.resume_sync();
            }
        } else if let (Some(member), Some(plan)) = (&mut self.cluster, cluster) {
            member.configure(&self.config, plan);
        }
        result
    }

    /// What a reload with this configuration would change now.
    pub(super) fn preview(&mut self, config: &Config) -> Result<Preview, RequestError> {
        let plan = self.plan(config, false, Cause::Reload);
        self.watch_current_sysctls();
        plan.map(|plan| plan.preview(&self.nat.rules.changes(&plan.kernel.rules)))
    }

    /// After a plan, the kernel thread watches the sysctls of the planned configuration.
    pub(super) fn watch_current_sysctls(&mut self) {
        self.reconciler.on_change(&self.config, self.health.decisions());
    }

    /// Changes the kernel first, and everything else only after that has succeeded. Returns which clients move, and a summary.
    pub(super) async fn replace_config(
        &mut self,
        config: Config,
        warnings: Vec<String>,
        cut: bool,
        cause: Cause,
    ) -> Result<String, RequestError> {
        let mut attempt = 1;
        let (summary, mut message, overrides, health, service_changes, routed_vips) = loop {
            let ReloadPlan { overrides, health, service_changes, routed_vips, kernel } =
                self.plan(&config, cut, cause)?;
            let moved_clients = kernel.moved_clients();
            match self.reconciler.apply(kernel, cause).await {
                Ok(summary) => {
                    break (summary, moved_clients, overrides, health, service_changes, routed_vips);
                }
                Err(error) if error.is_raced() && attempt < ATTEMPTS => attempt += 1,
                Err(error) => return Err(error.into()),
            }
        };
        let path = config.path.display().to_string();
        for warning in warnings {
            self.events.record(Kind::Warned, path.clone(), warning, cause);
        }
        if cause == Cause::Reload && config.status != self.config.status {
            let warning = "the changes of [status] need a restart of the daemon";
            self.events.record(Kind::Warned, path.clone(), warning, cause);
            message.push(warning.to_owned());
        }
        message.push(summary.clone());
        self.events.record(Kind::Applied, path, summary, cause);
        self.report_service_changes(&service_changes, cause);

        if config.discovered != self.config.discovered {
            self.store.save_discovered(&config.discovered);
        }
        self.discovery.follow(&config.discovered);
        self.lookup_warnings.retain(|source, _| config.discovered.contains_key(source));
        // A reload accepts what was rejected before.
        self.rejected_lookups
            .retain(|source, lookup| config.discovered.get(source).is_some_and(|it| !lookup.is_applied(it)));
        (self.config, self.overrides, self.health, self.routed_vips) =
            (config, overrides, health, routed_vips);
        self.health.retain(&self.config);
        self.report_path_limits(cause);
        self.file = ActiveConfig::of(&self.config, Timestamp::now());
        self.watch().await;
        self.alerts.reload(&self.config);
        Ok(message.join("\n"))
    }

    /// Compares a configuration with the current state.
    pub(super) fn plan(&self, config: &Config, cut: bool, cause: Cause) -> Result<ReloadPlan, RequestError> {
        let observed = self.reconciler.observe(config)?;
        if cause != Cause::Start {
            check_interfaces(config, &self.config, &observed.kernel)?;
        }
        let current = Current {
            health: &self.health,
            state: self.reconciler.state(),
            overrides: &self.shared_overrides(),
            routed_vips: &self.routed_vips,
            adopt: self.adopt,
        };
        plan(config, current, observed, cut)
    }

    /// Removes everything that lvsd owns from the kernel, addresses first.
    pub(super) async fn release(&mut self) -> Result<String, RequestError> {
        self.leave(true).await;
        let summary = self.reconciler.release().await?;
        self.config = Config::default();
        Ok(summary)
    }
}
