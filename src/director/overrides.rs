//! Decides where an operator's override of a realserver is stored.
//!
//! The override goes into the cluster's document, which each director reads. Without a majority, or if a node could not read the document,
//! it goes into this director's state file.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::zip;
use std::time::{Duration, Instant};

use healthcheck::Reason;

use super::cluster::ClusterMember;
use super::cluster::overrides::{Accepted, Batch, Confirmation, SharedCommand, Unshared};
use super::command::Overridden;
use super::error::Reply;
use super::{Director, RequestError};
use crate::config::{Config, VirtualService};
use crate::model::{Action, ServiceState};
use crate::realservers::minimum::Minimum;
use crate::realservers::overrides::bindings::Change;
use crate::realservers::overrides::{Override, Overrides, selected};
use crate::reconcile::Reconciler;
use crate::status::Code;
use crate::support::events::{Cause, Kind, MAX_EVENTS};
use crate::support::object::Object;

/// An operator's command that overrides the state of a realserver.
#[derive(Clone, Debug)]
pub struct OverrideCommand {
    /// The service in which the realserver is overridden, or `None` for all services.
    pub service: Option<String>,
    pub realserver: String,
    pub action: Action,
    pub duration: Option<Duration>,
    pub user: Option<String>,
    /// Whether the realserver override is only for this director.
    pub is_local: bool,
    /// How many other realservers must serve in each service of the realserver.
    pub keep: Option<usize>,
}

impl Director {
    /// Carries out all commands, or none.
    pub(super) fn set_override(
        &mut self,
        commands: Vec<OverrideCommand>,
        token: Option<String>,
        reply: Reply<Overridden>,
    ) {
        let batch = match self.check_batch(commands) {
            Ok(batch) => batch,
            Err(refusal) => {
                let _ = reply.send(Err(refusal));
                return;
            }
        };
        let accepted = Accepted { batch, token, reply };

        let level = self.reconciler.state().cluster_format_level;
        let mut why_unshared = if accepted.batch.is_local() {
            Unshared::Unwanted
        } else if let Some(member) = &mut self.cluster {
            let Some(obstacle) = member.sharing_obstacle(level) else {
                // The event loop calls `finish_override` when the cluster has answered.
                member.share(accepted, &self.config);
                self.update_overrides(true);
                return;
            };
            obstacle
        } else {
            Unshared::Alone
        };

        if let Some(minimum) = &accepted.batch.minimum
            && let Err(too_few) = minimum.check(&shared_overrides(self.cluster.as_ref()))
        {
            why_unshared = Unshared::TooFew(too_few);
        }
        self.finish_override(SharedCommand { accepted, result: Err(why_unshared) });
    }

    pub(super) fn check_batch(&self, commands: Vec<OverrideCommand>) -> Result<Batch, RequestError> {
        let keep = commands.iter().filter_map(|command| command.keep).max();
        let mut new = Vec::new();
        let mut effects = Vec::new();
        let mut loads = BTreeMap::new();
        for command in commands {
            let (checked, effect) = self.realservers.check_override(
                &self.config,
                &self.reconciler,
                &self.node,
                command,
                &mut loads,
            )?;
            new.push(checked);
            effects.push(effect);
        }
        let minimum = keep.map(|count| self.minimum(count, &new));
        Ok(Batch { new, effects, minimum })
    }

    fn minimum(&self, count: usize, new: &[Override]) -> Minimum {
        Minimum::new(
            count,
            new,
            &self.config,
            self.realservers.health(),
            self.reconciler.state().overrides.clone(),
        )
    }

    /// Answers an operator's realserver override command. An override that the cluster has not stored applies only to this director.
    pub(super) fn finish_override(&mut self, SharedCommand { accepted, result }: SharedCommand) {
        let Accepted { batch: Batch { new, effects, minimum }, token, reply } = accepted;
        if let Some(member) = &mut self.cluster {
            member.overrides.finish(&new);
        }
        let scope = match &result {
            Ok(confirmation) => scope(confirmation),
            Err(why) => {
                if let Some(refusal) = why.refusal(minimum.is_some()) {
                    self.update_overrides(true);
                    let _ = reply.send(Err(refusal));
                    return;
                }
                set_locally(&self.config, &mut self.reconciler, &new);
                why.to_string()
            }
        };

        let mut lines = Vec::new();
        for (entry, effect) in zip(&new, effects) {
            let object = entry.target();
            let what = format!("{effect}; {scope}");
            lines.push(format!("{object}: {what}"));
            if lines.len() <= MAX_EVENTS {
                self.events.record_command(object, &what, token.as_deref());
            }
        }
        if new.len() > MAX_EVENTS {
            let what = format!("these realservers got the same command; {scope}");
            self.events.record_command(Object::More(new.len() - MAX_EVENTS), &what, token.as_deref());
        }
        let message = lines.join("\n");
        self.update_overrides(true);

        let warnings = self.outage_warnings(&new);
        match result {
            Ok(confirmation) if confirmation.late.is_empty() => {
                let _ = reply.send(Ok(Overridden { done: true, message, warnings }));
            }
            Ok(_) | Err(Unshared::Unchanged(_)) => {
                let pending = |entry: &Override| {
                    RequestError::Pending { object: entry.target().into(), why: scope.clone() }.to_string()
                };
                let message = new.iter().map(pending).collect::<Vec<_>>().join("\n");
                let _ = reply.send(Ok(Overridden { done: false, message, warnings }));
            }
            Err(_) => {
                // The override is only in this director's state file, so the reply waits for the disk.
                let saved = self.storage.when_saved(message);
                tokio::spawn(async move {
                    let message = saved.await;
                    let _ = reply.send(Ok(Overridden { done: true, message, warnings }));
                });
            }
        }
    }

    /// Warns about the services that have no realserver now that `new` is in force.
    fn outage_warnings(&self, new: &[Override]) -> Vec<String> {
        if new.iter().all(|entry| matches!(entry.action, Action::Enable | Action::Weight(1..))) {
            return Vec::new();
        }
        let new: Overrides = new.iter().cloned().collect();
        let health = self.realservers.health();
        let warning = |service: &VirtualService| {
            let mut members = health.decisions().get(&service.name)?.members.values();
            let has_healthy =
                members.any(|member| matches!(member.reason, Reason::Passing | Reason::SlowStart));
            let effect = match health.service(&service.name)?.state {
                ServiceState::Down => "are refused",
                ServiceState::Fallback => "get the fallback",
                ServiceState::Panic if !has_healthy => "get those that fail their checks",
                _ => return None,
            };
            let name = &service.name;
            Some(format!(
                "service {name} has no working realserver left, so new clients {effect}; `lvsd realserver enable` undoes the command"
            ))
        };

        self.config.services.iter().filter(|service| new.affects(service)).filter_map(warning).collect()
    }

    /// Records an event for each override that a new configuration has carried over or ended. The status shows those that have ended.
    pub(super) fn report_override_changes(&mut self, changes: &[Change], cause: Cause) {
        let describe = |change: &Change| {
            (
                Object::Member(change.before.service.clone(), change.before.realserver.clone()),
                change.to_string(),
            )
        };
        self.events.record_all(Kind::OverrideChanged, changes, describe, cause);
        for ended in changes.iter().filter(|change| change.carried_to.is_none()).take(MAX_EVENTS) {
            let object = Object::realserver(&ended.before.service, &ended.before.realserver);
            self.status.add_finding(Code::OverrideEnded.finding(object, ended.to_string(), "lvsd events"));
        }
    }

    /// Applies the realserver overrides of a new CIB, and ends the overrides whose time is over. `has_changed` says that local overrides
    /// are new.
    pub(super) fn update_overrides(&mut self, mut has_changed: bool) {
        if let Some(member) = &mut self.cluster {
            has_changed |= member.read_overrides();
            member.tidy_overrides(&self.config);
            member.share_carried(self.reconciler.state());
            if let Some(level) = member.format_level() {
                self.reconciler.set_cluster_format_level(level);
            }
        }
        if has_changed || self.realservers.next_override_end().is_some_and(|end| end <= Instant::now()) {
            self.realservers.apply_overrides(
                &self.config,
                &mut self.reconciler,
                &shared_overrides(self.cluster.as_ref()),
            );
        }
    }
}

/// Says on which directors a committed override applies.
fn scope(Confirmation { late, absent, other_file }: &Confirmation) -> String {
    let exceptions = [
        ("it is NOT in force on", late),
        ("it is not yet confirmed by", absent),
        ("it needs the same names in the different configuration of", other_file),
    ];
    let headline =
        if late.is_empty() { "this applies on all directors" } else { "the cluster has stored it" };
    let mut clauses = vec![headline.to_owned()];
    for (text, nodes) in exceptions {
        if !nodes.is_empty() {
            clauses.push(format!("{text} {}", nodes.join(", ")));
        }
    }
    clauses.join("; ")
}

/// The realserver overrides in the cluster's committed CIB, and those that this director is adding to it.
pub(super) fn shared_overrides(cluster: Option<&ClusterMember>) -> Overrides {
    cluster.map_or_default(|member| member.overrides.in_force())
}

/// Saves realserver overrides in this director's state file, with one write.
fn set_locally(config: &Config, reconciler: &mut Reconciler, new: &[Override]) {
    let mut local = reconciler.state().overrides.clone();
    for entry in new {
        set_for_each_service(config, &mut local, entry);
    }
    reconciler.set_overrides(local, reconciler.state().override_bindings.clone());
}

fn set_for_each_service(config: &Config, local: &mut Overrides, new: &Override) {
    let mut targets = BTreeSet::new();
    for (service, realserver) in selected(config, new.service.as_deref(), &new.realserver) {
        targets.insert((service.name.to_string(), realserver.name.to_string()));
    }
    // An earlier override can name a realserver that DNS omits at the moment.
    for earlier in local.iter().filter(|earlier| earlier.realserver == new.realserver) {
        if let Some(service) = &earlier.service
            && new.service.as_ref().is_none_or(|name| name == service)
        {
            targets.insert((service.clone(), earlier.realserver.clone()));
        }
    }

    for (service, realserver) in targets {
        local.set(Override { service: Some(service), realserver, is_local: true, ..new.clone() });
    }
}
