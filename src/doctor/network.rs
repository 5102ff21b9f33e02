//! Finds address conflicts, and clients that NAT realservers answer directly.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use failover::packet::PacketError;
use healthcheck::NAT_SOURCES;
use ipvs::{Endpoint, Forward};

use super::DoctorRun;
use crate::config::text::shell_word;
use crate::config::{Interface, Name, VirtualService};
use crate::kernel::{ADVERTISED_INTERFACE, connections, error_text, mac_text, who_has};
use crate::status::findings::{Code, edit};
use crate::status::{Diagnosis, Finding};
use crate::support::object::Object;

impl DoctorRun {
    /// Probes for other hosts that use the addresses that this director serves.
    pub(super) fn examine_addresses(&self, diagnosis: &mut Diagnosis) {
        let endpoints = self.services().flat_map(VirtualService::endpoints);
        let mut served: BTreeSet<IpAddr> = endpoints.map(Endpoint::address).collect();
        if self.examined.len() == self.config.services.len() {
            served.extend(self.config.vip_addresses());
        }
        let served = &served - &self.config.unprobed_addresses();
        let mut interfaces: BTreeMap<&Interface, BTreeSet<IpAddr>> = BTreeMap::new();
        for own in self.kernel.addresses.iter().filter(|own| served.contains(&own.net.addr())) {
            interfaces.entry(&own.interface).or_default().insert(own.net.addr());
        }
        // Skip routed VIPs, which all directors have at the same time.
        interfaces.retain(|name, _| name.as_str() != ADVERTISED_INTERFACE);
        for (interface, addresses) in interfaces {
            match self.conflicts(interface, &addresses) {
                Ok(findings) => diagnosis.findings.extend(findings),
                Err(error) => {
                    diagnosis.skipped.push(format!("other hosts on {interface}: {}", error_text(&error)))
                }
            }
        }
        let elsewhere = self.status.vips.iter().filter(|vip| !vip.mine);
        diagnosis.skipped.extend(
            elsewhere.map(|vip| format!("other hosts with vip {}: only its owner can tell", vip.name)),
        );
    }

    fn conflicts(
        &self,
        interface: &Interface,
        addresses: &BTreeSet<IpAddr>,
    ) -> Result<Vec<Finding>, PacketError> {
        let claims = who_has(interface, addresses, &self.kernel)?;
        if claims.is_empty() {
            return Ok(Vec::new());
        }
        let holders = || {
            let all =
                self.config.realservers().filter(|(_, it)| it.destination.forward != Forward::Masquerade);
            all.filter(|(service, _)| claims.iter().any(|(vip, _)| service.has_address(*vip)))
        };
        let known =
            who_has(interface, &holders().map(|(_, it)| it.endpoint.address()).collect(), &self.kernel)?;
        let finding = |&(vip, mac): &(IpAddr, [u8; 6])| {
            let mut holders = holders().filter(|(service, _)| service.has_address(vip));
            // For IPv6, a realserver answers neighbour solicitations only if the VIP is on the wrong interface, which `lvsd realserver
            // setup` does not correct.
            if let Some((service, realserver)) =
                holders.find(|(_, it)| vip.is_ipv4() && known.contains(&(it.endpoint.address(), mac)))
            {
                let object = Object::realserver(&service.name, &realserver.name);
                let what = format!("it answers ARP for {vip}, which it may have only on lo or a tunnel");
                return Code::RealserverAnswersArp.finding(
                    object,
                    what,
                    self.setup(service, realserver, None),
                );
            }
            let what = format!("{} uses {vip}, too; remove the address there", mac_text(mac));
            let command =
                format!("ip neighbour show dev {} | grep {}", shell_word(interface.as_str()), mac_text(mac));
            Code::AddressConflict.finding(Object::Interface(interface.to_string()), what, command)
        };
        Ok(claims.iter().map(finding).collect())
    }

    /// Finds half-open NAT connections whose client is in the realserver's subnet, so that replies bypass the director.
    pub(super) fn local_clients(&self) -> Vec<Finding> {
        let mut by_nat = BTreeMap::new();
        for service in self.services().filter(|service| !service.source_nat) {
            for realserver in
                service.realservers.iter().filter(|it| it.destination.forward == Forward::Masquerade)
            {
                let entries = service.ids.iter().flat_map(|id| service.entry_points(*id));
                by_nat.extend(entries.filter_map(|it| {
                    Some(((it.endpoint()?, service.destination(it, realserver.endpoint)), &service.name))
                }));
            }
        }
        if by_nat.is_empty() {
            return Vec::new();
        }
        let waiting = connections(|entry| {
            let (client, realserver) = (entry.source.address(), entry.destination.address());
            let service = by_nat.get(&(entry.virtual_, entry.destination))?;
            // IPVS keeps a connection in SYN_RECV for 60 s. A successful handshake leaves that state at once.
            let is_waiting = entry.state == "SYN_RECV" && entry.expires < 59;
            let mut networks = self.kernel.addresses.iter().map(|own| own.net);
            let is_client = || !self.kernel.is_local(client) && !NAT_SOURCES.contains(&client);
            (is_waiting
                && networks.any(|net| net.contains(&client) && net.contains(&realserver))
                && is_client())
            .then_some((*service, client))
        });
        let finding = |(service, client): (&Name, _)| {
            let what = format!(
                "realservers answer {client} directly, as it is in their network; write source_nat = true"
            );
            Code::ClientsInRealserverNetwork.finding(
                Object::Service(service.to_string()),
                what,
                edit(&self.config),
            )
        };
        waiting.collect::<BTreeMap<_, _>>().into_iter().map(finding).collect()
    }
}
