//! Finds out whether this director reaches nobody, so that the status blames its network instead of all other machines.

use std::net::IpAddr;

use healthcheck::{Contact, TargetHealth};
use jiff::Timestamp;

use super::snapshot::Snapshot;
use crate::config;
use crate::realservers::health::Key;
use crate::status::cluster::{Cluster, CutOff};

impl Snapshot<'_> {
    /// Silent nodes alone can be dead, so another host must be silent too, or the carrier be lost. Any answer disproves it.
    pub(super) fn cut_off(&self, cluster: &Cluster) -> Option<CutOff> {
        let peers = || cluster.nodes.iter().filter(|node| node.name != self.node);
        if peers().any(|node| node.state.is_heard()) {
            return None;
        }
        let mut since = peers().filter(|node| node.is_lost()).map(|node| node.since).max()?;

        let mut ping_hosts = 0;
        for (key, target) in self.targets {
            if matches!(key, Key::Ping(host) if !self.is_at_node(*host)) {
                since = since.max(self.silent_since(target)?);
                ping_hosts += 1;
            }
        }
        let mut realservers = 0;
        for (service, realserver) in self.config.realservers() {
            let key = Key::Realserver(service.name.clone(), realserver.name.clone());
            if let Some(target) = self.targets.get(&key)
                && !self.is_at_node(realserver.endpoint.address())
            {
                since = since.max(self.silent_since(target)?);
                realservers += usize::from(target.contact == Contact::Silent);
            }
        }

        let lacks_carrier =
            |vip: &config::Vip| self.kernel.links.get(&vip.interface).is_some_and(|link| !link.carrier);
        let no_carrier = !self.config.vips.is_empty() && self.config.vips.iter().all(lacks_carrier);
        let has_evidence = ping_hosts > 0 || realservers > 0 || no_carrier;
        has_evidence.then_some(CutOff { since, ping_hosts, realservers, no_carrier })
    }

    /// `None` if the host answers, if only with a refusal, or has not been checked yet.
    fn silent_since(&self, target: &TargetHealth) -> Option<Timestamp> {
        let check = target.last_check.as_ref()?;
        let since = self.timestamp(check.failing_since?);
        (target.contact != Contact::Answers).then_some(since)
    }

    /// A server on this director answers without a network, and a server on another node dies with that node.
    fn is_at_node(&self, host: IpAddr) -> bool {
        let mut nodes = self.config.cluster.iter().flat_map(config::Cluster::slots);
        host.is_loopback()
            || self.health.own_addresses.contains(&host)
            || nodes.any(|(_, node)| node.links.contains(&host))
    }
}
