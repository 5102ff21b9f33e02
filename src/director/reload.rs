//! Applies a configuration completely, or not at all.
//!
//! 1. The [`ConfigLoader`](super::loading::ConfigLoader) reads the file in another thread, and reports all its errors at once.
//! 2. [`plan()`] computes the changes from copies of the current state. `lvsd plan` prints this result.
//! 3. The state file gets what lvsd will own. The director handles other events until the disk has it, and then plans again.
//! 4. The reconciler changes the kernel: sysctls, removed addresses, the IPVS table, NAT rules, added addresses. If a step fails, it undoes
//!    the earlier steps, and the former configuration stays active.
//! 5. Only then do health checks, alerts and the cluster get the new configuration.

use std::collections::BTreeSet;

use failover::core::Shutdown;
use tokio::sync::oneshot;

use super::first_checks::ChangedServices;
use super::loading::{Input, Job, Loaded, Step};
use super::overrides::shared_overrides;
use super::plan::{
    Applied, Current, ONLY_SETTINGS, Preview, ReloadPlan, check_interfaces, missing_interfaces, plan,
};
use super::{Director, RequestError};
use crate::config::{Config, Diagnostic, Difference, Name};
use crate::reconcile::ATTEMPTS;
use crate::support::events::{Cause, Kind};

impl Director {
    pub(super) async fn on_step(&mut self, job: Job, step: Step) {
        let loaded = match step {
            Step::Read(Ok(loaded)) if !matches!(job, Job::Preview { .. }) => {
                match self.dry_run(&loaded.config, matches!(job, Job::Reload { cut: true, .. })) {
                    Ok(plan) if self.reconciler.save_plan(&plan.kernel) => {
                        return self.loader.wait_for_disk(job, loaded, &self.storage.store);
                    }
                    result => result.map(|_| *loaded),
                }
            }
            Step::Read(loaded) => loaded.map(|loaded| *loaded),
            Step::Saved(loaded, saved) => saved.map(|()| *loaded).map_err(RequestError::Store),
        };
        match job {
            Job::Reload { cut, input, reply } => {
                if let (Input::Version(_), Ok(new)) = (&input, &loaded) {
                    self.begin_first_checks(&new.config);
                }
                let result = self.reload(loaded, cut, Cause::Reload).await;
                self.loader.report_reload(&self.config, input, result.as_ref().err());
                drop(reply.send(result));
            }
            Job::Preview { reply, .. } => self.answer_preview(loaded, reply),
            Job::Interfaces => {
                if let Err(error) = self.reload(loaded, false, Cause::Drift).await {
                    self.events.record(
                        Kind::Refused,
                        self.config.path.display().to_string(),
                        error.to_string(),
                        Cause::Drift,
                    );
                }
            }
            Job::Discovery { source, .. } => {
                let error = self.reload(loaded, false, Cause::Discovery).await.err();
                self.loader.lookups.set_rejection(source, error.map(|error| (error.headline(), None)));
            }
        }
        self.reconciler.discard_plan();
        self.loader.start_next_job(&self.config);
    }

    /// Applies a reloaded configuration. `cut` ends connections instead of draining them.
    async fn reload(
        &mut self,
        loaded: Result<Loaded, RequestError>,
        cut: bool,
        cause: Cause,
    ) -> Result<Applied, RequestError> {
        let Loaded { config, warnings, cluster, differences, .. } = loaded?;
        if let Some(member) = &mut self.cluster
            && self.config.syncs_connections()
            && !config.syncs_connections()
        {
            member.handle.sync.stop().await;
        }
        let result = self.replace_config(config, warnings, differences, cut, cause).await;
        if result.is_err() {
            self.reconciler.on_change(&self.config, self.realservers.health().decisions());
            if let Some(member) = &self.cluster {
                member.handle.resume_sync();
            }
        } else if let (Some(member), Some(settings)) = (&mut self.cluster, cluster) {
            member.configure(&self.config, settings);
        }
        result
    }

    /// Answers `lvsd plan`. A trial runs on the check thread, and ends if the operator does not wait for it.
    fn answer_preview(
        &mut self,
        loaded: Result<Loaded, RequestError>,
        mut reply: oneshot::Sender<Result<Preview, RequestError>>,
    ) {
        let (plan, Loaded { config, warnings, differences, trial, .. }) =
            match loaded.and_then(|it| Ok((self.dry_run(&it.config, false)?, it))) {
                Ok(planned) => planned,
                Err(error) => return drop(reply.send(Err(error))),
            };
        let [keys, active_keys] = [&config, &self.config].map(|it| it.cluster.as_ref().map(|it| &it.keys));
        let mut preview = Preview {
            differences,
            warnings: warnings.iter().map(ToString::to_string).collect(),
            changes_keys: keys != active_keys,
            ..self.describe(&plan)
        };
        preview.notes.extend(self.unusable_settings(&config));
        let interfaces = missing_interfaces(&config, self.reconciler.observed());
        preview.without_interface = interfaces.iter().map(|missing| missing.vip.name.to_string()).collect();
        if preview.changes.is_empty() && !preview.differences.is_empty() {
            ONLY_SETTINGS.clone_into(&mut preview.summary);
        }
        let Some(trial) = trial else { return drop(reply.send(Ok(preview))) };
        let directory = self.storage.store.directory().to_owned();
        let (changed, health) =
            (ChangedServices::new(&config, &self.config, self.realservers.health()), plan.health);
        self.realservers.checks().runtime.spawn(async move {
            let tried = tokio::select! {
                tried = trial.run(&directory) => tried,
                () = reply.closed() => return,
            };
            preview.emptied = changed.emptied(&config, &health, &tried);
            preview.tried = Some(tried);
            drop(reply.send(Ok(preview)));
        });
    }

    /// Describes the settings that this machine accepts, but cannot use.
    fn unusable_settings(&self, config: &Config) -> Vec<String> {
        let interfaces = missing_interfaces(config, self.reconciler.observed());
        interfaces.into_iter().map(|missing| missing.message).chain(self.page.try_address(config)).collect()
    }

    /// What a reload with this configuration would change in the kernel now.
    #[cfg(test)]
    pub(super) fn preview(&mut self, config: &Config) -> Result<Preview, RequestError> {
        self.dry_run(config, false).map(|plan| self.describe(&plan))
    }

    fn describe(&self, plan: &ReloadPlan) -> Preview {
        plan.preview(&self.nat.rules.changes(&plan.kernel.rules))
    }

    /// Plans the changes for a configuration without applying them.
    fn dry_run(&mut self, config: &Config, cut: bool) -> Result<ReloadPlan, RequestError> {
        let plan = self.plan(config, BTreeSet::new(), cut);
        // Planning makes the kernel thread watch the sysctls of the planned configuration. Return to those of the active one.
        self.reconciler.on_change(&self.config, self.realservers.health().decisions());
        plan
    }

    /// Applies a configuration to the kernel first, and to everything else only after that has succeeded.
    pub(super) async fn replace_config(
        &mut self,
        config: Config,
        warnings: Vec<Diagnostic>,
        differences: Vec<Difference>,
        cut: bool,
        cause: Cause,
    ) -> Result<Applied, RequestError> {
        let (mut attempt, is_reload) = (1, self.reconciler.is_configured());
        let (summary, mut message, overrides, health, service_changes, routed_vips) = loop {
            let ReloadPlan { overrides, override_changes, health, service_changes, routed_vips, kernel } =
                self.plan(&config, BTreeSet::new(), cut)?;
            let mut message = kernel.moved_clients();
            message.extend(kernel.untranslated_flows());
            let has_only_settings = !differences.is_empty() && kernel.is_empty();
            match self.reconciler.apply(kernel, cause).await {
                Ok(summary) => {
                    let summary = if has_only_settings { ONLY_SETTINGS.to_owned() } else { summary };
                    message.extend(override_changes.iter().map(ToString::to_string));
                    self.report_override_changes(&override_changes, cause);
                    break (summary, message, overrides, health, service_changes, routed_vips);
                }
                Err(error) if error.is_raced() && attempt < ATTEMPTS => attempt += 1,
                Err(error) => return Err(error.into()),
            }
        };
        let path = config.path.display().to_string();
        for warning in warnings {
            self.events.record(Kind::Warned, path.clone(), warning.to_string(), cause);
        }
        if is_reload {
            message.extend(self.unusable_settings(&config));
        }
        message.push(summary.clone());
        self.events.record(Kind::Applied, path, summary, cause);
        self.realservers.report_service_changes(&service_changes, cause);

        if config.discovered != self.config.discovered {
            self.storage.store.save_discovered(&config.discovered);
        }
        (self.config, self.routed_vips) = (config, routed_vips);
        self.loader.on_applied(&self.config);
        self.realservers.configure(&self.config, &mut self.reconciler, health, overrides, cause).await;
        self.alerts.reload(&self.config);
        self.page.configure(&self.config);
        Ok(Applied { differences, message: message.join("\n") })
    }

    /// Compares a configuration with the current state. `examined` are the services that `lvsd doctor` probes.
    pub(super) fn plan(
        &self,
        config: &Config,
        examined: BTreeSet<Name>,
        cut: bool,
    ) -> Result<ReloadPlan, RequestError> {
        let observed = self.reconciler.observe(config, examined)?;
        if self.reconciler.is_configured() {
            check_interfaces(config, &self.config, &observed.kernel)?;
        }
        let current = Current {
            health: self.realservers.health(),
            state: self.reconciler.state(),
            overrides: &shared_overrides(self.cluster.as_ref()),
            routed_vips: &self.routed_vips,
            adopt: self.loader.adopt,
        };
        plan(config, current, observed, cut)
    }

    /// Removes everything that lvsd owns from the kernel, addresses first.
    pub(super) async fn release(&mut self) -> Result<String, RequestError> {
        self.leave(Shutdown::Stop, true).await;
        let summary = self.reconciler.release().await?;
        self.config = Config::default();
        Ok(summary)
    }
}
