//! Runs the commands of operators for realservers, and puts the overrides of this director and of its cluster into force.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use jiff::Timestamp;

use super::cluster::overrides::{SharedCommand, Unshared};
use super::request::Reply;
use super::{Director, RequestError};
use crate::config::{Realserver, VirtualService};
use crate::realservers::overrides::{Action, InForce, Override, Overrides};
use crate::support::events::{Cause, Kind};
use crate::support::format::instant;

/// What an operator wants for a realserver.
#[derive(Clone, Debug)]
pub struct OverrideCommand {
    /// `None` is all services. `realserver` can then also be an address.
    pub service: Option<String>,
    pub realserver: String,
    pub action: Action,
    pub duration: Option<Duration>,
    pub user: Option<String>,
    /// Whether it is only for this director.
    pub is_local: bool,
}

/// A command that was checked.
pub(super) struct Accepted {
    pub(super) new: Override,
    /// A sentence about its effect.
    effect: String,
    reply: Reply,
}

impl Director {
    pub(super) fn set_override(&mut self, command: OverrideCommand, reply: Reply) {
        let (new, effect) = match self.check_override(command) {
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

    fn check_override(&self, command: OverrideCommand) -> Result<(Override, String), RequestError> {
        let OverrideCommand { service, mut realserver, action, duration, user, is_local } = command;
        if let (None, Ok(address)) = (&service, realserver.parse::<IpAddr>()) {
            realserver = address.to_string();
        }
        let now = Timestamp::now();
        let new = Override {
            at: Some(self.overrides.next_time(now)),
            realserver,
            service,
            action,
            until: duration.and_then(|duration| now.checked_add(duration).ok()),
            by: user,
            node: Some(self.node.clone()),
            is_local,
        };
        let members: Vec<_> =
            self.config.realservers().filter(|(service, it)| new.applies_to(service, it)).collect();
        // A lookup may omit it at the moment.
        let ends = |it: &Override| {
            it.realserver == new.realserver && (new.service.is_none() || new.service == it.service)
        };
        let ends_one = action == Action::Enable && self.overrides.iter().any(ends);
        if members.is_empty() && !ends_one {
            return Err(self.unknown_realserver(new));
        }
        let mut connections: u32 = 0;
        for (service, realserver) in members {
            connections =
                connections.saturating_add(self.reconciler.connections(&service.ids, realserver.endpoint)?);
        }
        let effect = match action {
            Action::Drain => format!("gets no new connections; {connections} connections are left"),
            Action::Disable => format!("removed; {connections} connections were open"),
            Action::Enable => "override removed; its checks decide".to_owned(),
            Action::Weight(weight) => format!("has the weight {weight}"),
        };
        let until = new.until.map(|until| format!("; until {}", instant(until))).unwrap_or_default();
        Ok((new, effect + &until))
    }

    fn unknown_realserver(&self, Override { service, realserver, .. }: Override) -> RequestError {
        let names = || self.config.services.iter().map(|known| known.name.to_string());
        if let Some(name) = service.clone().filter(|name| names().all(|known| known != *name)) {
            return RequestError::Unknown { what: "service", name, present: names().collect() };
        }
        let members = self
            .config
            .realservers()
            .filter(|(it, _)| service.as_ref().is_none_or(|name| name == it.name.as_str()));
        let mut seen = BTreeSet::new();
        let present =
            members.filter(|(_, it)| seen.insert(&it.name)).map(|(_, it)| it.name.to_string()).collect();
        RequestError::Unknown { what: "realserver", name: realserver, present }
    }

    /// Answers a command. What the cluster has not stored applies to this director.
    pub(super) fn finish_override(&mut self, SharedCommand { accepted, result }: SharedCommand) {
        let Accepted { new, effect, reply } = accepted;
        let scope = match &result {
            Ok(late) if late.is_empty() => "on all directors".to_owned(),
            Ok(late) => format!("on all directors; not yet confirmed by {}", late.join(", ")),
            Err(Unshared::Full) => return drop(reply.send(Err(RequestError::TooManyOverrides))),
            Err(why) => {
                self.set_locally(&new);
                why.to_string()
            }
        };
        let object =
            new.service.as_ref().map(|service| format!("{service}/")).unwrap_or_default() + &new.realserver;
        let what = format!("{effect}; {scope}");
        let message = format!("{object}: {what}");
        self.events.record(Kind::OperatorCommand, object, what, Cause::Operator);
        self.follow_cluster_overrides();
        self.apply_overrides();
        match result {
            Ok(_) => drop(reply.send(Ok(message))),
            Err(_) => self.reply_when_saved(reply, message),
        }
    }

    fn set_locally(&mut self, new: &Override) {
        let mut local = self.reconciler.state().overrides.clone();
        let members = self.config.realservers().filter(|(service, it)| new.applies_to(service, it));
        let members = members.map(|(service, it)| (service.name.to_string(), it.name.to_string()));
        let omitted = local.iter().filter(|it| it.realserver == new.realserver);
        let omitted = omitted.filter_map(|it| Some((it.service.clone()?, it.realserver.clone())));
        let omitted = omitted.filter(|(service, _)| new.service.as_ref().is_none_or(|name| name == service));
        for (service, realserver) in members.chain(omitted).collect::<BTreeSet<_>>() {
            local.set(Override { service: Some(service), realserver, is_local: true, ..new.clone() });
        }
        self.reconciler.set_overrides(local);
    }

    /// The overrides of the cluster.
    pub(super) fn shared_overrides(&self) -> Overrides {
        self.cluster.as_ref().map(|member| member.overrides.committed.clone()).unwrap_or_default()
    }

    /// Applies a new document of the cluster, and ends the overrides whose time is over.
    pub(super) fn update_overrides(&mut self) {
        let is_over = self.next_override_end().is_some_and(|end| end <= Instant::now());
        if self.follow_cluster_overrides() || is_over {
            self.apply_overrides();
        }
    }

    /// Returns whether they have changed.
    pub(super) fn follow_cluster_overrides(&mut self) -> bool {
        let Some(member) = &mut self.cluster else { return false };
        let has_changed = member.read_overrides();
        member.tidy_overrides(&self.config);
        if let Some(level) = member.format_level() {
            self.reconciler.set_cluster_format_level(level);
        }
        has_changed
    }

    pub(super) fn next_override_end(&self) -> Option<Instant> {
        let left = Timestamp::now().duration_until(self.overrides.iter().filter_map(|it| it.until).min()?);
        Instant::now().checked_add(left.try_into().unwrap_or_default())
    }

    fn apply_overrides(&mut self) {
        let (shared, now) = (self.shared_overrides(), Timestamp::now());
        let mut local = self.reconciler.state().overrides.clone();
        local.tidy(&shared, &self.config, now);
        let before = std::mem::replace(&mut self.overrides, local.with(&shared, now));
        self.reconciler.set_overrides(local);
        let effect = |it: InForce<'_>| (it.state(), it.weight());
        let changes =
            self.config.realservers().map(|(service, it)| (service, it, self.overrides.get(service, it)));
        let changes: Vec<_> = changes
            .filter(|(service, it, after)| effect(before.get(service, it)) != effect(*after))
            .collect();
        let services: BTreeSet<_> = changes.iter().map(|(service, ..)| service.name.clone()).collect();
        let describe = |(service, realserver, after): (&VirtualService, &Realserver, InForce<'_>)| {
            let what: Vec<_> = after.state.iter().chain(&after.weight).map(ToString::to_string).collect();
            let what = if what.is_empty() { "no override any more".to_owned() } else { what.join("; ") };
            (format!("{}/{}", service.name, realserver.name), what)
        };
        self.events.record_all(Kind::OverrideChanged, changes, describe, "not listed", Cause::Operator);
        if !services.is_empty() {
            let changes = self.update_services(Instant::now(), &services, Cause::Operator);
            self.report_service_changes(&changes, Cause::Operator);
        }
    }
}
