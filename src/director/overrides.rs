//! Decides where an operator's override of a realserver is stored.
//!
//! The override goes into the cluster's document, which each director reads. Without a majority, or if a node could not read the document,
//! it goes into this director's state file.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::cluster::ClusterMember;
use super::cluster::overrides::{Accepted, Confirmation, SharedCommand, Unshared};
use super::error::Reply;
use super::{Director, RequestError};
use crate::config::Config;
use crate::realservers::overrides::bindings::Change;
use crate::realservers::overrides::{Action, Override, Overrides};
use crate::reconcile::Reconciler;
use crate::status::findings::Code;
use crate::support::events::{Cause, Kind, MAX_EVENTS};
use crate::support::object::Object;

/// An operator's command that overrides the state of a realserver.
#[derive(Clone, Debug)]
pub struct OverrideCommand {
    /// The service in which the realserver is overridden, or `None` for all services. `realserver` can then also be an address.
    pub service: Option<String>,
    pub realserver: String,
    pub action: Action,
    pub duration: Option<Duration>,
    pub user: Option<String>,
    /// Whether the realserver override is only for this director.
    pub is_local: bool,
}

impl Director {
    pub(super) fn set_override(&mut self, command: OverrideCommand, reply: Reply) {
        let (new, effect) =
            match self.realservers.check_override(&self.config, &self.reconciler, &self.node, command) {
                Ok(checked) => checked,
                Err(refusal) => return drop(reply.send(Err(refusal))),
            };
        let accepted = Accepted { new, effect, reply };
        let level = self.reconciler.state().cluster_format_level;
        let outcome = match &mut self.cluster {
            _ if accepted.new.is_local => Unshared::Unwanted,
            None => Unshared::Alone,
            Some(member) => match member.sharing_obstacle(level) {
                Some(obstacle) => obstacle,
                None => return member.share(accepted, &self.config),
            },
        };
        self.finish_override(SharedCommand { accepted, result: Err(outcome) });
    }

    /// Answers an operator's realserver override command. An override that the cluster has not stored applies only to this director.
    pub(super) fn finish_override(&mut self, SharedCommand { accepted, result }: SharedCommand) {
        let Accepted { new, effect, reply } = accepted;
        let scope = match &result {
            Ok(confirmation) => scope(confirmation),
            Err(Unshared::Full) => return drop(reply.send(Err(RequestError::TooManyOverrides))),
            Err(why) => {
                set_locally(&self.config, &mut self.reconciler, &new);
                why.to_string()
            }
        };
        let object =
            new.service.as_ref().map(|service| format!("{service}/")).unwrap_or_default() + &new.realserver;
        let what = format!("{effect}; {scope}");
        let message = format!("{object}: {what}");
        self.events.record(Kind::OperatorCommand, object.clone(), what, Cause::Operator);
        self.update_overrides(true);
        match result {
            Ok(confirmation) if confirmation.late.is_empty() => drop(reply.send(Ok(message))),
            Ok(_) | Err(Unshared::Unchanged(_)) => {
                drop(reply.send(Err(RequestError::Pending { object: object.into(), why: scope })))
            }
            Err(_) => self.storage.reply_when_saved(reply, message),
        }
    }

    /// Records an event for each override that a new configuration has carried over or ended. The status shows those that have ended.
    pub(super) fn report_override_changes(&mut self, changes: &[Change], cause: Cause) {
        let describe = |it: &Change| {
            (Object::Member(it.before.service.clone(), it.before.realserver.clone()), it.to_string())
        };
        self.events.record_all(Kind::OverrideChanged, changes, describe, "not listed", cause);
        for ended in changes.iter().filter(|it| it.carried_to.is_none()).take(MAX_EVENTS) {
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
        ("NOT in force on", late),
        ("not yet confirmed by", absent),
        ("it needs the same names in the different file of", other_file),
    ];
    let exceptions = exceptions.into_iter().filter(|(_, nodes)| !nodes.is_empty());
    let mut parts =
        vec![if late.is_empty() { "on all directors" } else { "the cluster has stored it" }.to_owned()];
    parts.extend(exceptions.map(|(text, nodes)| format!("{text} {}", nodes.join(", "))));
    parts.join("; ")
}

/// The realserver overrides in the cluster's committed CIB.
pub(super) fn shared_overrides(cluster: Option<&ClusterMember>) -> Overrides {
    cluster.map(|member| member.overrides.committed.clone()).unwrap_or_default()
}

/// Saves a realserver override in this director's state file, once for each service that it applies to.
fn set_locally(config: &Config, reconciler: &mut Reconciler, new: &Override) {
    let mut local = reconciler.state().overrides.clone();
    let members = config.realservers().filter(|(service, it)| new.applies_to(service, it));
    let members = members.map(|(service, it)| (service.name.to_string(), it.name.to_string()));
    let omitted = local.iter().filter(|it| it.realserver == new.realserver);
    let omitted = omitted.filter_map(|it| Some((it.service.clone()?, it.realserver.clone())));
    let omitted = omitted.filter(|(service, _)| new.service.as_ref().is_none_or(|name| name == service));
    for (service, realserver) in members.chain(omitted).collect::<BTreeSet<_>>() {
        local.set(Override { service: Some(service), realserver, is_local: true, ..new.clone() });
    }
    reconciler.set_overrides(local, reconciler.state().override_bindings.clone());
}
