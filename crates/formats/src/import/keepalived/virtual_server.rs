//! `virtual_server`, `virtual_server_group` and `real_server`.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};

use ipvs::{
    Destination, Encapsulation, Endpoint, EngineName, Family, Flags, Forward, Netmask, Persistence,
    PersistenceTimeout, Protocol, Scheduler, ServiceId, Thresholds, Weight,
};

use super::checker::Checkers;
use super::syntax::address;
use super::values::ignored;
use super::{Director, group, tunnel};
use crate::import::directive::Directive;
use crate::import::draft::{Realserver, Service};
use crate::import::machine::Machine;
use crate::import::size;
use crate::import::source::Error;

/// The timeout in seconds if a service needs persistence, and the file has none.
const DEFAULT_PERSISTENCE: u32 = 360;

pub(super) fn read(director: &Director, machine: &Machine) -> Result<Vec<Service>, Error> {
    let groups = director.tree.iter().filter(|directive| directive.name() == "virtual_server_group");
    let groups: HashMap<&str, &Directive> = groups.map(|group| (group.peek(1), group)).collect();
    check_size(director, &groups)?;

    let mut services = Vec::new();
    for server in director.tree.all("virtual_server") {
        note_address_scripts(server);
        let reader = Reader { director, server, machine, protocol: protocol(server) };
        let pool = (server.word(1) == "group").then(|| server.word(2));
        let ids = match pool.map(|name| groups.get(name)) {
            None => reader.own_id().map(|id| vec![id]),
            Some(None) => Err("there is no such virtual_server_group".to_owned()),
            Some(Some(group)) => Ok(reader.group(group)),
        };
        let converted: Result<Vec<Service>, String> = ids.and_then(|ids| {
            let pool = if ids.len() > 1 { pool.map(str::to_owned) } else { None };
            // keepalived makes the whole group persistent if one member takes all ports.
            let has_all_ports =
                ids.iter().copied().filter_map(ServiceId::endpoint).any(|endpoint| endpoint.port() == 0);
            let service = |id| {
                let service = reader.service(id, has_all_ports)?;
                let max_ports = if pool.is_some() { reader.max_ports(&service) } else { 1 };
                Ok(Service { pool: pool.clone(), max_ports, ..service })
            };
            ids.into_iter().map(service).collect()
        });
        match converted {
            Ok(new_services) => services.extend(new_services),
            Err(reason) => server.leave_out(reason),
        }
    }
    Ok(services)
}

fn check_size(director: &Director, groups: &HashMap<&str, &Directive>) -> Result<(), Error> {
    let count_addresses = |line: &Directive| match line.name() {
        "fwmark" => 1,
        text => group::range(text).map_or(1, |range| range.len()),
    };
    let mut sizes = HashMap::new();
    size::check(director.tree.all("virtual_server").map(|server| {
        let services: usize = if server.peek(1) == "group"
            && let Some((name, group)) = groups.get_key_value(server.peek(2))
        {
            *sizes.entry(name).or_insert_with(|| group.block.iter().map(count_addresses).sum())
        } else {
            1
        };
        let realservers = server.block.iter().filter(|line| line.name() == "real_server").count();
        (&server.at, services.saturating_mul(realservers.max(1)))
    }))
}

/// Notes `quorum_up` and `quorum_down` scripts that manage the service's address, as setups without VRRP do.
fn note_address_scripts(server: &Directive) {
    let scripts = ["quorum_up", "quorum_down"].into_iter().filter_map(|name| server.block.peek(name));
    for script in
        scripts.filter(|script| ["ip a", "ifconfig"].iter().any(|command| script.peek(1).contains(command)))
    {
        script.leave_out("nothing adds this address now: write a [[vip]], with `routed = true` if BGP or OSPF announces it");
    }
}

/// Reads `protocol`. Without a valid value, keepalived creates a UDP service.
fn protocol(server: &Directive) -> Protocol {
    let named =
        |name: &str| Protocol::ALL.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name));
    server
        .block
        .find("protocol")
        .and_then(|line| line.parse("TCP, UDP or SCTP", named))
        .unwrap_or(Protocol::Udp)
}

struct Reader<'a> {
    director: &'a Director,
    server: &'a Directive,
    machine: &'a Machine,
    protocol: Protocol,
}

impl Reader<'_> {
    /// Reads `virtual_server ADDRESS [PORT]` or `virtual_server fwmark MARK`.
    fn own_id(&self) -> Result<ServiceId, String> {
        match self.server.word(1) {
            "fwmark" => self.mark(self.server.word(2), ""),
            text => self.id(address(text)?, self.server.word(2)),
        }
    }

    fn id(&self, address: IpAddr, port_text: &str) -> Result<ServiceId, String> {
        let endpoint = Endpoint::new(address, port(port_text)?).map_err(|error| error.to_string())?;
        Ok(ServiceId::Address { protocol: self.protocol, endpoint })
    }

    /// Parses a firewall-mark service. Unless the file sets an address family, the family of the realservers applies.
    fn mark(&self, mark: &str, family: &str) -> Result<ServiceId, String> {
        let parse_family = |name: &str| match name {
            "inet" => Some(Family::V4),
            "inet6" => Some(Family::V6),
            _ => None,
        };
        let block = &self.server.block;
        let family = parse_family(family)
            .or_else(|| block.find("ip_family")?.parse("inet or inet6", parse_family))
            .or_else(|| block.peek("real_server")?.peek(1).parse::<IpAddr>().ok().map(Family::from));
        let mark = mark.parse().map_err(|_| format!("{mark:?} is not a firewall mark"))?;
        Ok(ServiceId::Mark { mark, family: family.unwrap_or(Family::V4) })
    }

    /// The services of a group: addresses, ranges and firewall marks.
    fn group(&self, group: &Directive) -> Vec<ServiceId> {
        group.mark_read(1);
        let mut ids = Vec::new();
        for line in group.block.iter() {
            let found = match line.word(0) {
                "fwmark" => self.mark(line.word(1), line.word(2)).map(|id| vec![id]),
                text => group::range(text)
                    .and_then(|addresses| addresses.map(|address| self.id(address, line.word(1))).collect()),
            };
            match found {
                Ok(found) => ids.extend(found),
                Err(reason) => line.leave_out(reason),
            }
        }
        ids
    }

    fn service(&self, id: ServiceId, has_all_ports: bool) -> Result<Service, String> {
        let block = &self.server.block;
        let forward = block.find_any(&["lvs_method", "lb_kind"]).map_or(Forward::Masquerade, method);
        let mut service = Service::new(&self.server.at, Some(id), self.settings(id, has_all_ports)?);
        if service.is(Protocol::Udp) && block.peek("protocol").is_none() {
            service.comments.push(
                "Without `protocol`, keepalived 2 creates a service for UDP. Version 1 used TCP.".to_owned(),
            );
        }

        let inhibits = block.flag("inhibit_on_failure").unwrap_or_default();
        let mut removed_on_failure = Vec::new();
        for line in block.all("real_server") {
            if line.block.flag("inhibit_on_failure").unwrap_or(inhibits) {
                service.quiesces = true;
            } else {
                removed_on_failure.push(line);
            }
            match self.realserver(&service, line, forward) {
                Ok(realserver) => service.realservers.push(realserver),
                Err(reason) => line.leave_out(reason),
            }
        }
        if service.quiesces {
            for line in removed_on_failure {
                line.note("after a failure, it gets the weight 0 like the others with `inhibit_on_failure`: `on_failure` applies to all");
            }
        }

        if let Some(sorry) = block.find("sorry_server") {
            let forward = block.find("sorry_server_lvs_method").map_or(forward, method);
            match endpoint(&service, sorry, forward) {
                Ok(endpoint) => service.fallback = Some((endpoint, forward)),
                Err(reason) => sorry.leave_out(reason),
            }
        }
        Ok(service)
    }

    /// How many ports of a group can be one list. lvsd would give longer lists a firewall mark, which joins their persistence, and could
    /// not take over keepalived's table as it is.
    fn max_ports(&self, service: &Service) -> usize {
        if let Some(marks) = self.director.global("nftables_ipvs") {
            marks.leave_out(
                "lvsd chooses its own marks, and each address has its own persistence: after the migration, delete keepalived's \
                 table of nftables and its marked services",
            );
            usize::MAX
        } else if service.settings.persistence.is_some() {
            1
        } else {
            config::MAX_UNMARKED_PORTS
        }
    }

    fn settings(&self, id: ServiceId, has_all_ports: bool) -> Result<ipvs::Service, String> {
        let block = &self.server.block;
        let scheduler = block.find_any(&["lvs_sched", "lb_algo"]).map(|line| line.word(1));
        let mut settings = ipvs::Service::new(
            Scheduler::new(scheduler.unwrap_or("wlc")).map_err(|error| error.to_string())?,
        );
        for (.., flag) in Flags::NAMES.into_iter().filter(|(name, ..)| block.find(name).is_some()) {
            settings.flags = settings.flags | flag;
        }
        if !matches!(id, ServiceId::Address { protocol: Protocol::Tcp | Protocol::Sctp, .. }) {
            settings.one_packet = block.flag("ops").unwrap_or_default();
        }

        let netmask = block.find("persistence_granularity").and_then(|line| netmask(line, id.family()));
        let seconds = block.find("persistence_timeout").and_then(|directive| match directive.word(1) {
            "" => Some(DEFAULT_PERSISTENCE),
            _ => directive.number().filter(|seconds| *seconds != 0),
        });
        let engine_line = block.find("persistence_engine");
        if seconds.is_some() || netmask.is_some() || has_all_ports {
            let engine =
                engine_line.and_then(|line| line.parse("an engine", |name| EngineName::new(name).ok()));
            let seconds = seconds.unwrap_or(DEFAULT_PERSISTENCE);
            let timeout = PersistenceTimeout::from_seconds(seconds).map_err(|error| error.to_string())?;
            settings.persistence = Some(Persistence { timeout, engine });
            settings.netmask = netmask.unwrap_or(Netmask::Host);
        } else if let Some(line) = engine_line {
            line.leave_out(ignored("the service has no `persistence_timeout`"));
        }
        Ok(settings)
    }

    fn realserver(
        &self,
        service: &Service,
        line: &Directive,
        forward: Forward,
    ) -> Result<Realserver, String> {
        let forward = line.block.find("lvs_method").map_or(forward, method);
        let endpoint = endpoint(service, line, forward)?;
        let weights = [line, self.server].map(|scope| {
            scope.block.find("weight")?.parse("a weight", |text| Weight::new(text.parse().ok()?).ok())
        });
        let [upper, lower] = ["uthreshold", "lthreshold"].map(|name| line.block.number(name).unwrap_or(0));
        let thresholds = Thresholds::new(upper, lower)
            .map_err(|error| format!("the kernel refused it from keepalived too: {error}"))?;
        let checkers = Checkers {
            director: self.director,
            machine: self.machine,
            server: self.server,
            realserver: line,
            endpoint,
            // keepalived checks the port in the `real_server` line, even if forwarded packets keep the service's port.
            port: port(line.word(2))?,
            protocol: service.is(self.protocol).then_some(self.protocol),
        };
        Ok(Realserver {
            at: line.at.clone(),
            name: None,
            endpoint,
            destination: Destination {
                forward,
                weight: weights.into_iter().flatten().next().unwrap_or(Weight::ONE),
                thresholds,
            },
            monitors: checkers.monitors(),
        })
    }
}

/// Reads `lvs_method NAT|DR|TUN [OPTION]...`.
fn method(directive: &Directive) -> Forward {
    match directive.word(1) {
        "DR" => Forward::Route,
        "TUN" => Forward::Tunnel(tunnel::read(directive.words_from(2)).unwrap_or(Encapsulation::Ipip)),
        _ => Forward::Masquerade,
    }
}

/// Parses a port. A missing port is 0.
fn port(text: &str) -> Result<u16, String> {
    if text.is_empty() { Ok(0) } else { text.parse().map_err(|_| format!("{text:?} is not a port")) }
}

/// Reads the `ADDRESS [PORT]` of a `real_server` or `sorry_server`.
fn endpoint(service: &Service, line: &Directive, forward: Forward) -> Result<Endpoint, String> {
    service.endpoint(address(line.word(1))?, port(line.word(2))?, forward)
}

/// Reads `persistence_granularity`.
fn netmask(line: &Directive, family: Family) -> Option<Netmask> {
    if family == Family::V4
        && let Ok(number) = line.word(1).parse::<u32>()
    {
        line.note(format!(
            "keepalived read this as the netmask {}, which lvsd refuses, so each client counts by itself: write `netmask`",
            Ipv4Addr::from(number)
        ));
        return Some(Netmask::Host);
    }
    line.parse("a netmask", |mask| match family {
        Family::V4 => mask.parse().ok().map(Netmask::v4),
        Family::V6 => Netmask::v6(mask.parse().ok()?).ok(),
    })
}
