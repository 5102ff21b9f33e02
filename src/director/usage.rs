//! Reads how this director and its peers use a realserver, for `lvsd realserver --wait`.
//!
//! The status is not enough for that: its counters can be older than a drain. Here each director reads its kernel when it is asked.

use std::time::Duration;

use failover::{Feature, NodeState};
use healthcheck::{Check, LastCheck, Status, TableEntry};
use ipvs::ServiceId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::cluster::ClusterMember;
use super::error::Reply;
use super::names::stored_name;
use super::{Director, RequestError};
use crate::cluster::peers::Topic;
use crate::config::{PortGroup, Realserver, VirtualService};
use crate::kernel::{ADVERTISED_LIFETIME, KernelError};
use crate::model::Call;
use crate::realservers::health::{Key, has_udp};
use crate::realservers::overrides::selects;
use crate::status::usage::{DestinationUsage, ForwardingRole, Usage};

const CALL_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RealserverQuery {
    /// The service of the realserver. Defaults to all services.
    pub service: Option<String>,
    /// The name of the realserver, or its address with or without the port.
    pub realserver: String,
}

impl Director {
    /// Answers in the background, so that the director waits neither for its peers nor for the thread of the checks.
    pub(super) fn read_usage(&self, query: &RealserverQuery, reply: Reply<Usage>) {
        let query = match stored_name(&self.config, query.service.clone(), query.realserver.clone()) {
            Ok((service, realserver)) => RealserverQuery { service, realserver },
            Err(error) => {
                let _ = reply.send(Err(error));
                return;
            }
        };
        let own_usage = match self.own_usage(&query) {
            Ok(usage) => usage,
            Err(error) => {
                let _ = reply.send(Err(error));
                return;
            }
        };

        let inquiry = self.cluster.as_ref().map_or_default(|member| Inquiry::start(member, &query));
        tokio::spawn(async move {
            let own_destinations = own_usage.await;
            let usage = inquiry.finish(own_destinations).await;
            let _ = reply.send(Ok(usage));
        });
    }

    /// Answers a peer. After an error, the peer gets no answer, and so keeps waiting.
    pub(super) fn answer_usage_call(&self, Call { request, reply, .. }: Call) {
        if !reply.is_closed()
            && let Ok(query) = serde_json::from_slice(&request)
            && let Ok(own_usage) = self.own_usage(&query)
        {
            tokio::spawn(async move {
                let destinations = own_usage.await;
                if let Ok(answer) = serde_json::to_vec(&destinations) {
                    let _ = reply.send(answer);
                }
            });
        }
    }

    /// Reads the kernel at once. The future adds the results of the checks.
    fn own_usage(
        &self,
        query: &RealserverQuery,
    ) -> Result<impl Future<Output = Vec<DestinationUsage>> + use<>, RequestError> {
        let service_name = query.service.as_deref();
        let name = &query.realserver;
        let members: Vec<_> = self
            .config
            .realservers()
            .filter(|(service, realserver)| selects(service_name, name, service, realserver))
            .collect();
        if members.is_empty() {
            return Err(RequestError::unknown_realserver(&self.config, service_name, name.clone()));
        }

        let mut destinations = Vec::new();
        for (service, realserver) in members {
            for &id in service.ids.iter().filter(|id| realserver.serves(**id)) {
                let key = Key::Realserver(service.name.clone(), realserver.name.clone());
                destinations.push((key, self.destination_usage(service, realserver, id)?));
            }
        }

        let checker = self.realservers.checks().checker.clone();
        Ok(async move {
            for (key, usage) in &mut destinations {
                for result in checker.latest_results(key.clone()).await.unwrap_or_default() {
                    add_check(usage, result.as_ref());
                }
            }
            destinations.into_iter().map(|(_, usage)| usage).collect()
        })
    }

    fn destination_usage(
        &self,
        service: &VirtualService,
        realserver: &Realserver,
        id: ServiceId,
    ) -> Result<DestinationUsage, KernelError> {
        let load = self.reconciler.load(id)?.of(service.destination(id, realserver.endpoint));
        let member = self.realservers.health().realserver(&service.name, &realserver.name);
        let not_ready = member.and_then(|member| match (member.status, member.entry) {
            (Status::Up, TableEntry::Serving { .. }) if load.weight == 0 => {
                Some("it has no weight in the kernel".to_owned())
            }
            (Status::Up, _) => None,
            _ => Some(member.reason.to_string()),
        });
        let is_out_of_service =
            member.is_some_and(|member| matches!(member.status, Status::Draining | Status::Disabled));

        Ok(DestinationUsage {
            node: self.node.clone(),
            service: service.name.to_string(),
            realserver: realserver.name.to_string(),
            ipvs_service: id.to_string(),
            role: self.forwarding_role(id),
            drained: load.weight == 0 && is_out_of_service,
            overridden: self.realservers.overrides().get(service, realserver).state().is_some(),
            open: load.open(has_udp(service, id)),
            persistent: load.templates,
            not_ready,
            check_age_seconds: None,
        })
    }

    pub(super) fn forwarding_role(&self, id: ServiceId) -> ForwardingRole {
        let config = &self.config;
        let owns = |address| self.reconciler.observed().owns(config, address);
        let has_one_owner =
            |address| config.vips.iter().flat_map(|vip| &vip.addresses).any(|net| net.addr() == address);
        match PortGroup::of(id, &self.reconciler.state().marks).map(|group| group.address) {
            Some(address) if owns(address) && has_one_owner(address) => ForwardingRole::Owner,
            Some(address) if owns(address) => ForwardingRole::Shared,
            // An operator's firewall mark can match the packets for any VIP.
            None if config.vips.is_empty() || config.vip_addresses().any(owns) => ForwardingRole::Shared,
            _ => ForwardingRole::Standby,
        }
    }
}

/// Adds the latest result of one monitor to `usage`, which keeps the age of the oldest passed check.
fn add_check(usage: &mut DestinationUsage, last_check: Option<&LastCheck>) {
    match last_check {
        None => usage.not_ready = Some("it has not been checked yet".to_owned()),
        Some(last) if !last.streak.passed => {
            usage.not_ready = Some(format!("its last check has failed with {}", last.outcome.code))
        }
        // A held connection gives no further results while it works.
        Some(last) if last.monitor.check == Check::Idle => {}
        Some(last) => {
            let age = last.at.elapsed() + last.outcome.took;
            let oldest_seconds = usage.check_age_seconds.unwrap_or_default();
            usage.check_age_seconds = Some(age.as_secs_f64().max(oldest_seconds));
        }
    }
}

/// The running calls to the other directors, and the directors that are not heard.
#[derive(Default)]
struct Inquiry {
    /// The error is the name of a director that has not answered.
    calls: JoinSet<Result<Vec<DestinationUsage>, String>>,
    silent: Vec<String>,
    absent: Vec<String>,
    has_earlier_release: bool,
}

impl Inquiry {
    fn start(member: &ClusterMember, query: &RealserverQuery) -> Self {
        let report = member.handle.report.borrow().clone();
        let calls = &member.handle.sync.calls;
        let view = &report.view;
        let mut inquiry =
            Self { has_earlier_release: !view.format_level.has(Feature::Usage), ..Self::default() };
        for peer in calls.peers() {
            let Some(node) = view.node(peer.id) else { continue };
            // Without its daemon, a director keeps its unmanaged VIPs, and its routed VIPs until their addresses expire.
            let has_unmanaged_vip =
                view.vips.iter().any(|vip| vip.unmanaged && vip.reserved_for == Some(peer.id));
            let was_heard_recently =
                node.silence.is_some_and(|silence| silence < Duration::from_secs(ADVERTISED_LIFETIME.into()));
            let has_just_died = was_heard_recently && node.state == NodeState::Dead;
            let may_still_forward = has_unmanaged_vip || has_just_died || !view.quorate;

            if node.state.is_heard() {
                let calls = calls.clone();
                let request = serde_json::to_vec(query).unwrap_or_default();
                inquiry.calls.spawn(async move {
                    let answer = calls.call(&peer, Topic::Usage, &request, CALL_TIMEOUT).await;
                    answer.and_then(|json| serde_json::from_slice(&json).ok()).ok_or(peer.name)
                });
            } else if may_still_forward {
                inquiry.silent.push(peer.name);
            } else if was_heard_recently {
                inquiry.absent.push(peer.name);
            }
        }
        inquiry
    }

    async fn finish(self, mut destinations: Vec<DestinationUsage>) -> Usage {
        let Self { calls, mut silent, absent, has_earlier_release } = self;
        let own = destinations.clone();
        for answer in calls.join_all().await {
            match answer {
                Ok(answer) => destinations.extend(answer),
                Err(node) => silent.push(node),
            }
        }
        Usage { own, has_earlier_release, ..Usage::new(destinations, silent, absent) }
    }
}
