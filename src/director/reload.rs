//! Applies a configuration completely, or not at all.
//!
//! 1. The [`ConfigLoader`](super::loading::ConfigLoader) lets `rollout` read and admit the file, in another thread.
//! 2. [`plan()`] computes the changes from copies of the current state. `lvsd plan` prints this result.
//! 3. The state file gets what lvsd will own. The director handles other events until the disk has it, and then plans again.
//! 4. The reconciler changes the kernel: sysctls, removed addresses, the IPVS table, NAT rules, added addresses. If a step fails, it undoes
//!    the earlier steps, and the former configuration stays active.
//!    If `nft` is slow, the kernel returns to the former configuration too. The director handles other events until the rules are
//!    installed, and then repeats this step with a new plan.
//! 5. Only then do health checks, alerts and the cluster get the new configuration.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::mem::take;
use std::sync::Arc;

use failover::core::Shutdown;

use super::address_transfers::TransferEffects;
use super::candidate::{ActiveFile, Loaded};
use super::error::Reply;
use super::first_checks::{PendingForecast, Watch, Watches};
use super::loading::{Activated, Job, LoadKind, Step};
use super::overrides::shared_overrides;
use super::plan::{
    Applied, Current, ONLY_SETTINGS, Preview, ReloadPlan, Removal, check_interfaces, missing_interfaces, plan,
};
use super::{Director, RequestError};
use crate::config::{Config, Name};
use crate::kernel::Failure;
use crate::realservers::health::HealthTracker;
use crate::realservers::overrides::Overrides;
use crate::reconcile::{ATTEMPTS, ApplyError};
use crate::support::events::{Cause, Kind};
use crate::support::watchdog::{Component, REPORT_INTERVAL, Watchdog};

impl Director {
    pub(super) async fn on_step(&mut self, job: Job, step: Step) {
        let loaded = match step {
            Step::Read(Ok(loaded)) if matches!(job, Job::Preview { .. }) => Ok(*loaded),
            Step::Read(Ok(loaded)) | Step::RulesInstalled(loaded, Ok(())) => {
                match self.dry_run(&loaded.config, job.removal()) {
                    Ok(plan) => {
                        // The state file must name an object before the kernel has it.
                        let is_saving = self.reconciler.save_plan(&plan.kernel);
                        if is_saving {
                            self.loader.wait_for_disk(job, loaded, &self.storage.store);
                            return;
                        }
                        Ok(*loaded)
                    }
                    Err(error) => Err(error),
                }
            }
            Step::Read(Err(error)) => Err(error),
            Step::Saved(loaded, Ok(())) => Ok(*loaded),
            Step::Saved(_, Err(error)) => Err(RequestError::Store(error)),
            Step::RulesInstalled(_, Err(error)) => {
                Err(ApplyError::Failed(vec![Failure::Refused(error)]).into())
            }
        };
        Box::pin(self.finish_job(job, loaded)).await;
        self.reconciler.discard_plan();
        if self.loader.is_idle() {
            self.reconciler.stop_awaiting_rules();
        }
        self.loader.start_next_job(&self.config);
    }

    async fn finish_job(&mut self, job: Job, loaded: Result<Loaded, RequestError>) {
        if let Job::Preview { reply, .. } = job {
            return self.answer_preview(loaded, reply);
        }
        let mut loaded = match loaded {
            Ok(loaded) => loaded,
            Err(error) => return self.report_load(job, Err(error), None),
        };

        let is_watched = matches!(job, Job::Load { kind, .. } if kind != LoadKind::Keys);
        let watch = is_watched.then(|| self.watch_change(&loaded.config, loaded.changed_targets.clone()));
        match self.reload(&mut loaded, job.removal(), job.cause()).await {
            Err(RequestError::Apply(ApplyError::SlowRules(request))) => {
                tracing::warn!(
                    "nft is slow; the former configuration stays active until the new rules are set"
                );
                self.reconciler.await_rules();
                self.loader.wait_for_rules(job, Box::new(loaded), request);
            }
            result => self.report_load(job, result, watch),
        }
    }

    /// Answers a job, and begins to watch the change that it has made.
    fn report_load(&mut self, job: Job, result: Result<Applied, RequestError>, watch: Option<Watch>) {
        match job {
            Job::Load { kind, reply } => {
                if result.is_ok() {
                    let watch = watch.map(Watch::started);
                    match kind {
                        LoadKind::Version => self.watches = Watches { version: watch, reload: None },
                        LoadKind::Reload(_) => self.watches.on_reload(watch),
                        LoadKind::Keys => {}
                    }
                }
                match &result {
                    Ok(_) => self.loader.on_loaded(kind),
                    Err(error) => self.loader.on_refused(&self.config, kind, error),
                }
                let answer = result.map(|applied| Activated { applied, file: ActiveFile::of(&self.config) });
                let _ = reply.send(answer);
            }
            // A preview loads nothing.
            Job::Preview { .. } => {}
            Job::Interfaces => {
                if let Err(error) = result {
                    self.events.record(
                        Kind::Refused,
                        self.config.path.display().to_string(),
                        error.to_string(),
                        Cause::Drift,
                    );
                }
            }
            Job::Discovery { source, .. } => {
                self.loader.lookups.set_rejection(source, result.err().map(|error| (error.headline(), None)));
            }
        }
    }

    /// Applies a configuration after the start, and passes its settings to the cluster. Only a success empties `loaded`.
    async fn reload(
        &mut self,
        loaded: &mut Loaded,
        removal: Removal,
        cause: Cause,
    ) -> Result<Applied, RequestError> {
        // The sync daemons of IPVS could make the kernel refuse realservers of the new configuration.
        if let Some(member) = &mut self.cluster
            && self.config.syncs_connections()
            && !loaded.config.syncs_connections()
        {
            member.handle.sync.stop().await;
        }

        let result = self.replace_config(loaded, removal, cause).await;
        if result.is_err() {
            self.reconciler.on_change(&self.config, self.realservers.health().decisions());
            if let Some(member) = &self.cluster {
                member.handle.resume_sync();
            }
        } else if let (Some(member), Some(settings)) = (&mut self.cluster, loaded.cluster.take()) {
            member.configure(&self.config, settings);
        }
        result
    }

    /// Answers `lvsd plan`. A trial runs on the check thread, and ends if the operator does not wait for it.
    fn answer_preview(&mut self, loaded: Result<Loaded, RequestError>, mut reply: Reply<Preview>) {
        let planned = loaded.and_then(|loaded| {
            let plan = self.dry_run(&loaded.config, Removal::Drain)?;
            Ok((loaded, plan))
        });
        let (Loaded { config, warnings, differences, trial, .. }, plan) = match planned {
            Ok(planned) => planned,
            Err(error) => {
                let _ = reply.send(Err(error));
                return;
            }
        };

        let keys = config.cluster.as_ref().map(|cluster| &cluster.keys);
        let active_keys = self.config.cluster.as_ref().map(|cluster| &cluster.keys);
        let mut preview = Preview {
            differences,
            warnings: warnings.iter().map(ToString::to_string).collect(),
            changes_keys: keys != active_keys,
            ..self.describe(&plan)
        };
        preview.notes.extend(self.unusable_settings(&config));
        let TransferEffects { notes, conflicts } = self.transfer_effects(&config);
        preview.notes.extend(notes);
        // A plan, a rollback and `--force` are not refused, and so need the conflicts as notes.
        preview.notes.extend_from_slice(&conflicts);
        let interfaces = missing_interfaces(&config, self.reconciler.observed());
        preview.without_interface = interfaces.iter().map(|missing| missing.vip.name.to_string()).collect();
        if preview.changes.is_empty() && !preview.differences.is_empty() {
            ONLY_SETTINGS.clone_into(&mut preview.summary);
        }

        let Some(trial) = trial else {
            let _ = reply.send(Ok(preview));
            return;
        };
        let directory = self.storage.store.directory().to_owned();
        let forecast = PendingForecast::new(
            &config,
            &self.config,
            self.realservers.health(),
            self.reconciler.observed(),
        );
        let health = plan.health;
        self.realservers.checks().runtime.spawn(async move {
            let tried = tokio::select! {
                tried = trial.run(&directory) => tried,
                () = reply.closed() => return,
            };
            preview.forecast = forecast.complete(&config, &health, &tried);
            preview.forecast.outages.extend(conflicts);
            preview.tried = Some(tried);
            drop(reply.send(Ok(preview)));
        });
    }

    fn transfer_effects(&self, config: &Config) -> TransferEffects {
        match &self.cluster {
            Some(member) if !config.is_witness => {
                let report = Arc::clone(&member.handle.report.borrow());
                TransferEffects::predict(&config.vips, &self.config.vips, &report.view)
            }
            _ => TransferEffects::default(),
        }
    }

    /// Describes the settings that this machine accepts, but cannot use.
    fn unusable_settings(&self, config: &Config) -> Vec<String> {
        let interfaces = missing_interfaces(config, self.reconciler.observed());
        interfaces.into_iter().map(|missing| missing.message).chain(self.page.try_address(config)).collect()
    }

    /// What a reload with this configuration would change in the kernel now.
    #[cfg(test)]
    pub(super) fn preview(&mut self, config: &Config) -> Result<Preview, RequestError> {
        self.dry_run(config, Removal::Drain).map(|plan| self.describe(&plan))
    }

    fn describe(&self, plan: &ReloadPlan) -> Preview {
        plan.preview(&self.nat.rules.changes(&plan.kernel.rules))
    }

    /// Plans the changes for a configuration without applying them.
    fn dry_run(&mut self, config: &Config, removal: Removal) -> Result<ReloadPlan, RequestError> {
        let plan = self.plan(config, BTreeSet::new(), removal);
        // Planning makes the kernel thread watch the sysctls of the planned configuration. Return to those of the active one.
        self.reconciler.on_change(&self.config, self.realservers.health().decisions());
        plan
    }

    /// Applies a configuration to the kernel first, and to everything else only after that has succeeded.
    pub(super) async fn replace_config(
        &mut self,
        Loaded { config, warnings, differences, .. }: &mut Loaded,
        removal: Removal,
        cause: Cause,
    ) -> Result<Applied, RequestError> {
        let is_reload = self.reconciler.is_configured();
        let mut attempt = 1;
        loop {
            let plan = self.plan(config, BTreeSet::new(), removal)?;
            let mut lines = plan.kernel.moved_clients();
            lines.extend(plan.kernel.untranslated_flows());
            let has_only_settings = !differences.is_empty() && plan.kernel.is_empty();
            let summary = match self.reconciler.apply(plan.kernel, cause).await {
                Ok(_) if has_only_settings => ONLY_SETTINGS.to_owned(),
                Ok(summary) => summary,
                // Another program has changed the kernel since the plan.
                Err(error) if error.is_raced() && attempt < ATTEMPTS => {
                    attempt += 1;
                    continue;
                }
                Err(error) => return Err(error.into()),
            };

            lines.extend(plan.override_changes.iter().map(ToString::to_string));
            if is_reload {
                lines.extend(self.unusable_settings(config));
                let TransferEffects { notes, conflicts } = self.transfer_effects(config);
                lines.extend(notes);
                lines.extend(conflicts);
            }
            lines.push(summary.clone());

            self.report_override_changes(&plan.override_changes, cause);
            let path = config.path.display().to_string();
            for warning in warnings.iter() {
                self.events.record(Kind::Warned, path.clone(), warning.to_string(), cause);
            }
            self.events.record(
                Kind::Applied,
                path,
                format!("lvsd applied the configuration: {summary}"),
                cause,
            );
            self.realservers.report_service_changes(&plan.service_changes, cause);

            self.routed_vips = plan.routed_vips;
            self.configure_components(take(config), plan.health, plan.overrides, cause).await;
            return Ok(Applied { differences: take(differences), message: lines.join("\n") });
        }
    }

    async fn configure_components(
        &mut self,
        config: Config,
        health: HealthTracker,
        overrides: Overrides,
        cause: Cause,
    ) {
        if config.discovered != self.config.discovered {
            self.storage.store.save_discovered(&config.discovered);
        }
        self.config = config;
        self.loader.on_applied(&self.config);
        self.realservers.configure(&self.config, &mut self.reconciler, health, overrides, cause).await;
        self.alerts.reload(&self.config);
        self.page.configure(&self.config);
    }

    /// Compares a configuration with the current state. `examined` are the services that `lvsd doctor` probes.
    pub(super) fn plan(
        &self,
        config: &Config,
        examined: BTreeSet<Name>,
        removal: Removal,
    ) -> Result<ReloadPlan, RequestError> {
        let observed = self.reconciler.observe(config, examined)?;
        // At a boot, an interface can appear after the start of lvsd.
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
        plan(config, current, observed, removal)
    }

    /// Removes everything that lvsd owns from the kernel, addresses first.
    pub(super) async fn release(&mut self) -> Result<String, RequestError> {
        self.leave(Shutdown::Stop, true).await;
        let summary = tokio::select! {
            summary = self.reconciler.release() => summary?,
            // The wait for a slow `nft` is no hang, and has its own timeout.
            never = keep_reporting(&self.watchdog) => match never {},
        };
        self.config = Config::default();
        Ok(summary)
    }
}

async fn keep_reporting(watchdog: &Watchdog) -> Infallible {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        watchdog.report(Component::Director);
    }
}
