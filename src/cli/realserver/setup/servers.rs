//! Selects realservers of a service, and derives their needs from the configuration.

use std::mem::discriminant;
use std::net::IpAddr;

use anyhow::{Context, bail, ensure};
use ipvs::{Destination, Endpoint, Family, Forward, ServiceId};
use lvsd::config::text::operands;
use lvsd::config::{Config, Vip, VirtualService};
use lvsd::realservers::names::is_named;

use super::Options;
use super::machine::Machine;
use super::needs::{self, Need, Needs};
use crate::cli::output::print_remark;

/// The realservers and the fallback of a service.
pub(super) struct Servers<'a> {
    config: &'a Config,
    service: &'a VirtualService,
    options: &'a Options,
    /// The service and its configuration file, as named in error messages.
    place: String,
}

#[derive(Clone, Copy)]
pub(super) struct Server<'a> {
    name: &'a str,
    address: IpAddr,
    port: u16,
    forward: Forward,
}

impl<'a> Server<'a> {
    fn new(name: &'a str, endpoint: Endpoint, destination: Destination) -> Self {
        Self { name, address: endpoint.address(), port: endpoint.port(), forward: destination.forward }
    }
}

impl<'a> Servers<'a> {
    pub(super) fn new(config: &'a Config, options: &'a Options) -> anyhow::Result<Self> {
        let path = config.path.display();
        let name = &options.service;
        let service = config.services.iter().find(|service| service.name.as_str() == name);
        let service = service.with_context(|| {
            let names = list(config.services.iter().map(|service| service.name.as_str()));
            format!("{path} has no service {name:?}; its services are: {names}")
        })?;
        let place = format!("service {name} in {path}");
        match service.first_ids.first() {
            None => bail!("{place} has no address and forwards nothing; name another service"),
            Some(ServiceId::Address { .. }) => {
                ensure!(options.vips.is_empty(), "{place} has its addresses in the file; remove --vip");
            }
            Some(&ServiceId::Mark { family, .. }) => {
                if let Some(vip) = options.vips.iter().find(|vip| Family::from(**vip) != family) {
                    bail!("{place} is for the other address family than {vip}; remove this --vip");
                }
            }
        }
        Ok(Self { config, service, options, place })
    }

    /// Returns the servers that the command names, or else all realservers if one script fits them.
    pub(super) fn named_or_alike(&self) -> anyhow::Result<Vec<Server<'a>>> {
        if !self.options.realservers.is_empty() {
            return self.named();
        }
        let place = &self.place;
        let all: Vec<_> = self.realservers().collect();
        let first = all.first();
        let first = first.with_context(|| format!("{place} has no realservers; `lvsd check` tells why"))?;
        for server in &all {
            // A dual-stack machine is listed once per address family, so compare servers within a family.
            let first_of_family = all.iter().find(|peer| peer.address.is_ipv4() == server.address.is_ipv4());
            let has_same_method = discriminant(&first.forward) == discriminant(&server.forward);
            let peer = if has_same_method { first_of_family.unwrap_or(first) } else { first };
            ensure!(
                self.needs_of(peer)? == self.needs_of(server)?,
                "{place}: the realservers {} and {} need different settings; name one: lvsd realserver setup {}",
                peer.name,
                server.name,
                operands(&[&self.service.name, &server.name])
            );
        }
        Ok(all)
    }

    /// Returns the servers that the command names, or else all that have an address of the machine.
    pub(super) fn on_machine(&self, machine: &Machine) -> anyhow::Result<Vec<Server<'a>>> {
        let place = &self.place;
        let mut servers = self.named()?;
        self.refuse_other_machine(machine)?;
        if servers.is_empty() {
            servers.extend(self.all().filter(|server| machine.has(server.address)));
        }
        ensure!(
            !servers.is_empty(),
            "{place}: no realserver has an address of this machine; run --apply on one of: {}",
            self.names()
        );
        Ok(servers)
    }

    /// Fails if the command names a realserver of the file that is another machine.
    pub(super) fn refuse_other_machine(&self, machine: &Machine) -> anyhow::Result<()> {
        let option = if self.options.undo { "--undo" } else { "--apply" };
        for Server { name, address, .. } in self.named().unwrap_or_default() {
            ensure!(
                machine.has(address),
                "{}: this machine lacks {address}, the address of realserver {name}; run {option} there",
                self.place
            );
        }
        Ok(())
    }

    /// Returns the combined network settings required by `servers`, which all run on one machine. Fails if the settings conflict.
    pub(super) fn needs(&self, servers: &[Server<'_>]) -> anyhow::Result<Needs> {
        let mut needs = Needs::new();
        for server in servers {
            needs.extend(self.needs_of(server)?);
        }
        if let Some(conflict) = needs::first_conflict(&needs, &needs) {
            bail!("{}: {conflict}", self.place);
        }
        for gateway in &self.options.gateways {
            if !needs.contains(&Need::Gateway(*gateway)) {
                print_remark(format_args!(
                    "warning: --gateway {gateway} is not used: only realservers of its family with NAT and without source_nat need it"
                ));
            }
        }
        Ok(needs)
    }

    fn realservers(&self) -> impl Iterator<Item = Server<'a>> {
        self.service
            .realservers
            .iter()
            .map(|server| Server::new(server.name.as_str(), server.endpoint, server.destination))
    }

    fn all(&self) -> impl Iterator<Item = Server<'a>> {
        let fallback = self
            .service
            .fallback
            .map(|fallback| Server::new("fallback", fallback.endpoint, fallback.destination));
        self.realservers().chain(fallback.filter(|server| server.forward != Forward::Local))
    }

    fn names(&self) -> String {
        list(self.all().map(|server| server.name))
    }

    fn named(&self) -> anyhow::Result<Vec<Server<'a>>> {
        let mut servers = Vec::new();
        for name in &self.options.realservers {
            let matching: Vec<_> = self
                .all()
                .filter(|server| is_named(name, server.name, (server.address, server.port).into()))
                .collect();
            ensure!(
                !matching.is_empty(),
                "{} has no realserver {name:?}; its realservers are: {}",
                self.place,
                self.names()
            );
            servers.extend(matching);
        }
        Ok(servers)
    }

    fn needs_of(&self, server: &Server<'_>) -> anyhow::Result<Needs> {
        let address = server.address;
        Ok(match server.forward {
            Forward::Masquerade if !self.service.source_nat => self.gateways(server)?,
            Forward::Route => {
                let vips = self.vips()?.into_iter().filter(|vip| vip.is_ipv4() == address.is_ipv4());
                vips.flat_map(needs::direct_routing).collect()
            }
            Forward::Tunnel(kind) => {
                self.vips()?.into_iter().flat_map(|vip| needs::tunnel(kind, address, vip)).collect()
            }
            Forward::Masquerade | Forward::Local | Forward::Bypass => Needs::new(),
        })
    }

    fn vips(&self) -> anyhow::Result<Vec<IpAddr>> {
        let in_file = self.service.endpoints().map(Endpoint::address);
        let vips: Vec<_> = in_file.chain(self.options.vips.iter().copied()).collect();
        ensure!(
            !vips.is_empty(),
            "{} has a firewall mark instead of addresses; add --vip ADDRESS for each address that clients connect to",
            self.place
        );
        Ok(vips)
    }

    /// The gateway of a NAT realserver: `--gateway`, or else a VIP in its subnet. Addresses in `links` would not fail over.
    fn gateways(&self, server: &Server<'_>) -> anyhow::Result<Needs> {
        let Server { name, address, .. } = *server;
        let given = self.options.gateways.iter().filter(|gateway| gateway.is_ipv4() == address.is_ipv4());
        let given: Needs = given.copied().map(Need::Gateway).collect();
        if !given.is_empty() {
            return Ok(given);
        }

        let mut candidates = Vec::new();
        for vip in &self.config.vips {
            if let Some(net) = vip.addresses.iter().find(|net| net.contains(&address)) {
                candidates.push((vip, net.addr()));
            }
        }
        // A standalone director owns all VIPs. Choosing the first candidate gives all its services the same gateway.
        let moves_with_service = |vip: &Vip| {
            self.config.cluster.is_none()
                || candidates.len() == 1
                || vip.addresses.iter().any(|net| self.service.has_address(net.addr()))
        };
        if let Some((_, gateway)) = candidates.iter().find(|(vip, _)| moves_with_service(vip)) {
            return Ok(Needs::from([Need::Gateway(*gateway)]));
        }

        let count = if candidates.is_empty() { "no VIP is" } else { "several VIPs are" };
        let suggestion = if self.config.cluster.is_some() {
            "a VIP there that moves with the service"
        } else {
            "the director's address there"
        };
        bail!(
            "{}: the gateway of realserver {name} is unknown, because {count} in the network of {address}; add --gateway with {suggestion}",
            self.place
        )
    }
}

fn list<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    const MAX_NAMES: usize = 10;
    let mut shown: Vec<_> = names.by_ref().take(MAX_NAMES).collect();
    if names.next().is_some() {
        shown.push("...");
    }
    if shown.is_empty() { "none".to_owned() } else { shown.join(", ") }
}
