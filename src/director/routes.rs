//! Advertises and withdraws routed VIPs.
//!
//! Each director counts the services of a VIP that have a realserver here, and tells its peers in the heartbeats. It advertises the VIP
//! unless a peer can serve more of them. After a start, it waits for the cluster's latest document, which may drain realservers.

mod inputs;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use failover::BootTime;
use failover::core::Shutdown;

use super::{Director, RequestError};
use crate::config::Name;
use crate::reconcile::routed_vips::{Change, RouteInputs};
use crate::support::events::{Cause, Kind};
use crate::support::object::Object;
use crate::support::watchdog::{Component, REPORT_INTERVAL};

use super::vip_programs::Situation;
use inputs::Routing;

/// A running cluster thread reports at least once in each second.
const MAX_REPORT_AGE: Duration = Duration::from_millis(1500);

impl Director {
    pub(super) fn routing(&self) -> Routing<'_> {
        Routing {
            config: &self.config,
            health: self.realservers.health(),
            peers: self.realservers.peers(),
            reconciler: &self.reconciler,
            cluster: self.cluster.as_ref(),
        }
    }

    /// Decides again whether to advertise or withdraw each routed VIP.
    pub(super) fn update_routes(&mut self) {
        self.follow_owned_vips();
        if self.config.routed_vips.is_empty() {
            return;
        }
        let route_inputs = self.routing().all_inputs();
        let changes = self.routed_vips.update(Instant::now(), |vip| inputs(&route_inputs, vip));
        self.apply_routes(&changes, None);
    }

    /// Makes the routes and the programs of failover VIPs follow their moves.
    fn follow_owned_vips(&mut self) {
        let Some(member) = &mut self.cluster else { return };
        let former = std::mem::take(&mut member.routes);
        member.update_routes();
        let routes = &member.routes;

        // `on_acquire` can need a route of its VIP.
        if routes.owned != former.owned && self.reconciler.has_vip_routes() {
            self.reconciler.repair_host(&self.config, self.realservers.health().decisions());
        }
        if routes.cleaned != former.cleaned {
            self.vip_programs.clean_up(&routes.cleaned);
            self.owner_monitors.clean_up(&routes.cleaned);
        }
        let situation = Situation { owned: &routes.owned, faulty: &routes.faulty, stopped: &[] };
        self.vip_programs.update(&self.config.vips, situation);
        // After a pause of the daemon, the last report can name a lease that has ended.
        let report_age = BootTime::now().since(member.handle.report.borrow().at);
        if report_age < MAX_REPORT_AGE {
            self.vip_programs.continue_assignments(&routes.leased, Instant::now());
        }
    }

    /// Keeps the routes that the kernel has withdrawn while this director hung from being restored as drift.
    pub(super) fn expire_routes(&mut self) {
        let now = Instant::now();
        if self.reconciler.have_routes_expired(now) {
            let changes = self.routed_vips.expire(&self.config, now);
            self.apply_routes(&changes, Some("this director has hung, and repeats its checks"));
        }
    }

    /// Leaves the cluster, withdraws routed VIPs, and waits until routers send no more packets. Without `withdraw_all`, it withdraws only
    /// the VIPs that other directors can serve.
    pub(super) async fn leave(&mut self, shutdown: Shutdown, withdraw_all: bool) {
        self.vip_programs.cancel_assignments();
        self.reconciler.finish_expiry(&self.watchdog).await;
        self.reconciler.renew_routes();

        let mut staying_vips = Vec::new();
        let mut faulty = Vec::new();
        let mut stopped = Vec::new();
        if let Some(member) = &mut self.cluster {
            // If all directors stop at the same time, none of them can rely on the others.
            let hear_others = !self.config.routed_vips.is_empty();
            // The last heartbeats of a stopping node lack the results of its required monitors.
            faulty.clone_from(&member.routes.faulty);
            member.leave(shutdown, hear_others, &self.watchdog).await;
            staying_vips = member.staying_vips();
            if shutdown != Shutdown::Restart {
                stopped = member.managed_vips();
            }
            member.update_routes();
        }

        let route_inputs = self.routing().all_inputs();
        // Before a restart, the cluster thread renews the remaining leases until the programs have ended and the routers have followed.
        if shutdown != Shutdown::Restart || staying_vips.is_empty() {
            self.end_cluster_thread();
        }
        let changes = self.routed_vips.leave(Instant::now(), withdraw_all, |vip| inputs(&route_inputs, vip));
        self.apply_routes(&changes, Some("this director stops"));

        loop {
            if let Some(member) = &self.cluster {
                staying_vips = member.staying_vips();
            }
            self.vip_programs
                .update(&[], Situation { owned: &staying_vips, faulty: &faulty, stopped: &stopped });
            let route_timeout = self.routed_vips.next_timeout();
            if route_timeout.is_none() && self.vip_programs.is_idle() {
                break;
            }
            self.watchdog.report(Component::Director);
            self.reconciler.renew_routes();
            let next_report = Instant::now() + REPORT_INTERVAL;
            let wakeup = route_timeout.map_or(next_report, |route_timeout| route_timeout.min(next_report));
            tokio::select! {
                () = tokio::time::sleep_until(wakeup.into()) => {}
                () = self.vip_programs.next_end() => {}
            }
            self.routed_vips.leave(Instant::now(), withdraw_all, |vip| inputs(&route_inputs, vip));
        }

        self.apply_routes(&[], None);
        // Give the next daemon the whole lifetime of the advertised addresses to start.
        self.reconciler.renew_routes();
        self.end_cluster_thread();
    }

    fn end_cluster_thread(&mut self) {
        self.cluster = None;
        self.watchdog.end(Component::Cluster);
    }

    /// Records an event for each change, and updates the kernel. Without a `reason`, each event names the inputs of its decision.
    fn apply_routes(&mut self, changes: &[Change], reason: Option<&str>) {
        for Change { vip, advertised, inputs } in changes {
            let kind = if *advertised { Kind::VipAdvertised } else { Kind::VipWithdrawn };
            let reason = reason.map_or_else(|| inputs.to_string(), str::to_owned);
            let verb = if *advertised { "advertises" } else { "withdraws" };
            let what = format!("this director {verb} the route to the VIP: {reason}");
            self.events.record(kind, Object::Vip(vip.to_string()), what, "routes");
        }
        self.reconciler.set_routes(self.routed_vips.routes(), Cause::Check);
    }

    /// Puts a standalone director into standby, or ends that.
    pub(super) fn set_standby(&mut self, standby: bool) -> Result<String, RequestError> {
        let what = self.standby_effect(standby)?;
        self.reconciler.set_standby(standby);
        let kind = if standby { Kind::NodeStandby } else { Kind::NodeOnline };
        self.events.record(kind, self.node.clone(), what.to_owned(), Cause::Operator);
        self.update_routes();
        Ok(format!("{}: {what}", self.node))
    }

    /// What standby, or its end, does on a standalone director.
    pub(super) fn standby_effect(&self, standby: bool) -> Result<&'static str, RequestError> {
        if self.config.routed_vips.is_empty() {
            return Err(RequestError::Alone);
        }
        Ok(if standby {
            "this director withdraws all routed VIPs"
        } else {
            "this director advertises its routed VIPs again"
        })
    }

    /// Whether this director is standalone, and a command for `node` means it.
    pub(super) fn is_standalone_node(&self, node: Option<&str>) -> bool {
        self.cluster.is_none() && node.is_none_or(|node| node.eq_ignore_ascii_case(&self.node))
    }
}

fn inputs(route_inputs: &BTreeMap<Name, RouteInputs>, vip: &Name) -> RouteInputs {
    route_inputs.get(vip).copied().unwrap_or_default()
}
