//! Finds address conflicts, and clients that NAT realservers answer directly.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use config::text::shell_word;
use config::{Interface, Name, VirtualService};
use failover::packet::PacketError;
use healthcheck::NAT_SOURCES;
use ipvs::{ConnectionState, Endpoint, Forward, TcpState};
use kernel::{ADVERTISED_INTERFACE, connections, mac_text, who_has};
use status::{Code, Diagnosis, Finding};
use support::format::error_text;
use support::object::Object;

use super::DoctorRun;
use crate::findings::edit;

impl DoctorRun {
    /// Probes for other hosts that use the addresses that this director serves.
    pub(super) fn examine_addresses(&self, diagnosis: &mut Diagnosis) {
        let endpoints = self.services().flat_map(VirtualService::endpoints);
        let mut served: BTreeSet<IpAddr> = endpoints.map(Endpoint::address).collect();
        let examines_all_services = self.examined.len() == self.config.services.len();
        if examines_all_services {
            served.extend(self.config.vip_addresses());
        }
        let served = &served - &self.config.unprobed_addresses();

        let mut interfaces: BTreeMap<&Interface, BTreeSet<IpAddr>> = BTreeMap::new();
        for address in self.kernel.addresses.iter().filter(|address| served.contains(&address.net.addr())) {
            interfaces.entry(&address.interface).or_default().insert(address.net.addr());
        }
        // Skip routed VIPs, which all directors have at the same time.
        interfaces.retain(|name, _| name.as_str() != ADVERTISED_INTERFACE);

        for (interface, addresses) in interfaces {
            match self.conflicts(interface, &addresses) {
                Ok(findings) => diagnosis.findings.extend(findings),
                Err(error) => diagnosis.skipped.push(format!(
                    "lvsd could not look for other hosts on {interface}: {}",
                    error_text(&error)
                )),
            }
        }

        let elsewhere = self.status.vips.iter().filter(|vip| !vip.mine);
        diagnosis.skipped.extend(elsewhere.map(|vip| {
            format!(
                "lvsd did not look for other hosts with vip {}, because only its owner can tell",
                vip.name
            )
        }));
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

        // With direct routing or a tunnel, realservers have the VIP too. Their MAC addresses tell whether a claim comes from one of them.
        let suspects: Vec<_> = self
            .config
            .realservers()
            .filter(|(_, realserver)| realserver.destination.forward != Forward::Masquerade)
            .filter(|(service, _)| claims.iter().any(|(vip, _)| service.has_address(*vip)))
            .collect();
        let suspect_addresses =
            suspects.iter().map(|(_, realserver)| realserver.endpoint.address()).collect();
        let suspect_macs = who_has(interface, &suspect_addresses, &self.kernel)?;

        let finding = |&(vip, mac): &(IpAddr, [u8; 6])| {
            let claimant = suspects.iter().find(|(service, realserver)| {
                service.has_address(vip) && suspect_macs.contains(&(realserver.endpoint.address(), mac))
            });
            // For IPv6, a realserver answers neighbour solicitations only if the VIP is on the wrong interface, which `lvsd realserver
            // setup` does not correct.
            if vip.is_ipv4()
                && let Some((service, realserver)) = claimant
            {
                let object = Object::realserver(&service.name, &realserver.name);
                let what = format!(
                    "the realserver answers ARP for {vip}; it may have that address only on lo or on a \
                     tunnel"
                );
                return Code::RealserverAnswersArp.finding(
                    object,
                    what,
                    self.setup(service, realserver, None),
                );
            }
            let what = format!("{} uses {vip} too; remove the address from that host", mac_text(mac));
            let command =
                format!("ip neighbour show dev {} | grep {}", shell_word(interface.as_str()), mac_text(mac));
            Code::AddressConflict.finding(Object::Interface(interface.to_string()), what, command)
        };
        Ok(claims.iter().map(finding).collect())
    }

    /// The services with NAT but without source NAT, by the virtual endpoint and the destination of their IPVS connections.
    fn plain_nat_services(&self) -> BTreeMap<(Endpoint, Endpoint), &Name> {
        let mut services = BTreeMap::new();
        for service in self.services().filter(|service| !service.source_nat) {
            for realserver in &service.realservers {
                if realserver.destination.forward != Forward::Masquerade {
                    continue;
                }
                for entry in service.ids.iter().flat_map(|id| service.entry_points(*id)) {
                    let Some(endpoint) = entry.endpoint() else { continue };
                    let destination = service.destination(entry, realserver.endpoint);
                    services.insert((endpoint, destination), &service.name);
                }
            }
        }
        services
    }

    /// Finds half-open NAT connections whose client is in the realserver's subnet, so that replies bypass the director.
    pub(super) fn local_clients(&self) -> Vec<Finding> {
        let services = self.plain_nat_services();
        if services.is_empty() {
            return Vec::new();
        }

        let waiting_clients = connections(|entry| {
            let service = services.get(&(entry.virtual_, entry.destination))?;
            // IPVS keeps a connection in SYN_RECV for 60 s. A successful handshake leaves that state at once.
            let is_waiting = entry.state == ConnectionState::Tcp(TcpState::SynRecv) && entry.expires < 59;
            if !is_waiting {
                return None;
            }
            let client = entry.source.address();
            let realserver = entry.destination.address();
            let mut networks = self.kernel.addresses.iter().map(|address| address.net);
            if !networks.any(|net| net.contains(&client) && net.contains(&realserver)) {
                return None;
            }
            let is_own_connection = self.kernel.is_local(client) || NAT_SOURCES.contains(&client);
            if is_own_connection { None } else { Some((*service, client)) }
        });
        let one_client_per_service: BTreeMap<_, _> = waiting_clients.collect();

        let finding = |(service, client): (&Name, _)| {
            let what = format!(
                "realservers answer {client} directly, because it is in their network; write source_nat \
                 = true"
            );
            Code::ClientsInRealserverNetwork.finding(
                Object::Service(service.to_string()),
                what,
                edit(&self.config),
            )
        };
        one_client_per_service.into_iter().map(finding).collect()
    }
}
