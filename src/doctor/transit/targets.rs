//! Decides which probes a service needs, and where they enter.

use std::net::{IpAddr, SocketAddr};

use healthcheck::NAT_SOURCES;
use ipvs::{Family, Forward, Protocol, ServiceId, Weight};

use super::table::{self, Mode};
use crate::config::VirtualService;
use crate::doctor::DoctorRun;
use crate::kernel::host::next_hop;
use crate::kernel::neighbour::MacAddr;
use crate::kernel::{ADVERTISED_INTERFACE, Link};
use crate::realservers::health::Key;

/// Where and how probes enter. Probes with the same ingress share one nftables table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ingress {
    pub(super) interface: u32,
    pub(super) mac: MacAddr,
    pub(super) family: Family,
    pub(super) mode: Mode,
}

/// One address of a service, and one way of forwarding.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) service: &'a VirtualService,
    pub(super) id: ServiceId,
    pub(super) server: SocketAddr,
    pub(super) protocol: Protocol,
    pub(super) ingress: Ingress,
    pub(super) has_own_server: bool,
    /// The number of realservers that get new connections.
    pub(super) serving: usize,
}

impl DoctorRun {
    /// The probes of an IPVS service at one of its entry points, or why there are none.
    pub(super) fn targets<'a>(
        &self,
        service: &'a VirtualService,
        id: ServiceId,
        entry: ServiceId,
    ) -> Result<Vec<Target<'a>>, &'static str> {
        let family = id.family();
        let monitors = |is_nat: bool| {
            let servers = service
                .realservers_of(id)
                .filter(move |it| is_nat == (it.destination.forward == Forward::Masquerade));
            let monitors = servers
                .filter_map(|it| self.monitors.get(&Key::Realserver(service.name.clone(), it.name.clone())))
                .flatten();
            let is_for_id =
                move |vip: &SocketAddr| entry.endpoint().is_none_or(|it| it.address() == vip.ip());
            monitors
                .filter_map(move |it| Some((it.origin.through().map(|(vip, _)| vip).filter(is_for_id)?, it)))
        };
        let (server, protocol) = match (entry, monitors(true).chain(monitors(false)).next()) {
            (ServiceId::Address { protocol: Protocol::Sctp, .. }, _) => {
                return Err("the probe does not speak SCTP");
            }
            (ServiceId::Address { protocol, endpoint }, _) if endpoint.port() != 0 => {
                (endpoint.into(), protocol)
            }
            (ServiceId::Address { protocol, .. }, Some((vip, _))) => (vip, protocol),
            (_, Some((vip, it))) => (vip, if it.check.uses_udp() { Protocol::Udp } else { Protocol::Tcp }),
            (_, None) => return Err("its address or port is unknown; add a monitor with via = \"vip\""),
        };
        let link = self.link_of(server.ip())?;
        let mac = link.mac.ok_or("clients do not arrive by Ethernet")?;

        let serving = self
            .kernel
            .table
            .get(&id)
            .into_iter()
            .flat_map(|it| &it.destinations)
            .filter(|(_, it)| it.weight != Weight::QUIESCED);
        let (own, remote): (Vec<_>, Vec<_>) = serving.partition(|(server, _)| self.is_own(server.address()));
        let uses = |is_nat| {
            protocol == Protocol::Tcp
                && remote.iter().any(|(_, it)| is_nat == (it.forward == Forward::Masquerade))
        };
        let of_checks = |is_nat| monitors(is_nat).filter_map(|(_, it)| it.origin.address);
        let nat = of_checks(true)
            .filter(|_| !service.source_nat)
            .chain(NAT_SOURCES)
            .find(|it| family == (*it).into());
        let direct = of_checks(false).next().or_else(|| {
            let own = self
                .kernel
                .addresses
                .iter()
                .filter(|it| it.net.contains(&server.ip()))
                .map(|it| it.net.addr());
            own.into_iter()
                .find(|it| !service.has_address(*it) && self.config.vip_addresses().all(|vip| vip != *it))
        });
        let modes =
            [nat.filter(|_| uses(true)).map(Mode::Nat), direct.filter(|_| uses(false)).map(Mode::Direct)];
        let entry = (modes == [None; 2]).then_some(Mode::Entry);
        let target = |mode| Target {
            service,
            id,
            server,
            protocol,
            ingress: Ingress { interface: link.index, mac, family, mode },
            has_own_server: !own.is_empty(),
            serving: own.len() + remote.len(),
        };
        Ok(modes.into_iter().flatten().chain(entry).map(target).collect())
    }

    /// The interface at which the clients of an address arrive. For a routed VIP or an address on `lo`, the default route decides.
    fn link_of(&self, address: IpAddr) -> Result<&Link, &'static str> {
        if !self.kernel.owns(&self.config, address) && !self.kernel.local_routes.contains(&address) {
            return Err("only the director that has its address can trace it");
        }
        let own = self
            .kernel
            .addresses
            .iter()
            .filter(|it| it.net.addr() == address && it.interface.as_str() != ADVERTISED_INTERFACE);
        let link =
            own.filter_map(|it| self.kernel.links.get(&it.interface)).find(|it| !it.loopback).or_else(|| {
                let hop = next_hop(table::client(address.into()), None)?;
                self.kernel.links.values().find(|it| it.index == hop.interface)
            });
        let link = link.ok_or("neither its address nor a default route tells where clients arrive")?;
        link.carrier.then_some(link).ok_or("its interface is down")
    }
}
