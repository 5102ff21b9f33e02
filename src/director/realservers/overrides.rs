//! Validates the commands of operators for realservers, and puts overrides into force.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Instant;

use jiff::Timestamp;

use super::Realservers;
use crate::config::{Config, Realserver, VirtualService};
use crate::director::names::stored_name;
use crate::director::{OverrideCommand, RequestError};
use crate::realservers::health::has_udp;
use crate::realservers::overrides::{Action, InForce, Override, Overrides, bindings};
use crate::reconcile::Reconciler;
use crate::support::events::{Cause, Kind};
use crate::support::format::instant;
use crate::support::object::Object;

impl Realservers {
    /// Returns the realserver override for an operator's command on the director `node`, and a sentence about its effect.
    pub(in crate::director) fn check_override(
        &self,
        config: &Config,
        reconciler: &Reconciler,
        node: &str,
        command: OverrideCommand,
    ) -> Result<(Override, String), RequestError> {
        let OverrideCommand { service, mut realserver, action, duration, user, is_local, keep: _ } = command;
        if let (None, Ok(address)) = (&service, realserver.parse::<IpAddr>()) {
            realserver = address.to_string();
        }
        // DNS may omit the realserver at the moment. Its override must still be removable.
        let ends =
            |it: &Override| it.realserver == realserver && (service.is_none() || service == it.service);
        let ends_one = action == Action::Enable && self.overrides.iter().any(ends);
        let (service, realserver) =
            if ends_one { (service, realserver) } else { stored_name(config, service, realserver)? };
        let now = Timestamp::now();
        let new = Override {
            at: Some(self.overrides.next_time(now)),
            realserver,
            service,
            action,
            until: duration.and_then(|duration| now.checked_add(duration).ok()),
            by: user,
            node: Some(node.to_owned()),
            is_local,
            former_names: Vec::new(),
        };
        let members: Vec<_> =
            config.realservers().filter(|(service, it)| new.applies_to(service, it)).collect();
        if members.is_empty() && !ends_one {
            return Err(RequestError::unknown_realserver(config, new.service.as_deref(), new.realserver));
        }
        let mut connections: u32 = 0;
        for (service, realserver) in members {
            for (id, destination) in service.destinations(realserver.endpoint) {
                connections =
                    connections.saturating_add(reconciler.load(id, destination)?.open(has_udp(service, id)));
            }
        }
        let effect = match action {
            Action::Drain if connections == 1 => "gets no new connections; 1 connection is left".to_owned(),
            Action::Drain => format!("gets no new connections; {connections} connections are left"),
            Action::Disable if connections == 1 => "removed; 1 connection was open".to_owned(),
            Action::Disable => format!("removed; {connections} connections were open"),
            Action::Enable => "override removed; its checks decide".to_owned(),
            Action::Weight(weight) => format!("has the weight {weight}"),
        };
        let until = new.until.map(|until| format!("; until {}", instant(until))).unwrap_or_default();
        Ok((new, effect + &until))
    }

    pub(in crate::director) fn next_override_end(&self) -> Option<Instant> {
        let left = Timestamp::now().duration_until(self.overrides.iter().filter_map(|it| it.until).min()?);
        Instant::now().checked_add(left.try_into().unwrap_or_default())
    }

    /// Merges the local overrides with the cluster's `shared` overrides, and updates the IPVS table.
    pub(in crate::director) fn apply_overrides(
        &mut self,
        config: &Config,
        reconciler: &mut Reconciler,
        shared: &Overrides,
    ) {
        let now = Timestamp::now();
        let mut local = reconciler.state().overrides.clone();
        local.tidy(shared, config, now);
        let before = std::mem::replace(&mut self.overrides, local.with(shared, now));
        let bindings = bindings::bind(&self.overrides, config, &reconciler.state().override_bindings);
        reconciler.set_overrides(local, bindings);
        let effect = |it: InForce<'_>| (it.state(), it.weight());
        let changes =
            config.realservers().map(|(service, it)| (service, it, self.overrides.get(service, it)));
        let changes: Vec<_> = changes
            .filter(|(service, it, after)| effect(before.get(service, it)) != effect(*after))
            .collect();
        let services: BTreeSet<_> = changes.iter().map(|(service, ..)| service.name.clone()).collect();
        let describe = |(service, realserver, after): (&VirtualService, &Realserver, InForce<'_>)| {
            let what: Vec<_> = after.state.iter().chain(&after.weight).map(ToString::to_string).collect();
            let what = if what.is_empty() { "no override any more".to_owned() } else { what.join("; ") };
            (Object::Member(service.name.to_string(), realserver.name.to_string()), what)
        };
        self.events.record_all(Kind::OverrideChanged, changes, describe, "not listed", Cause::Operator);
        if !services.is_empty() {
            let changes =
                self.update_services(config, reconciler, Instant::now(), &services, Cause::Operator);
            self.report_service_changes(&changes, Cause::Operator);
        }
    }
}
