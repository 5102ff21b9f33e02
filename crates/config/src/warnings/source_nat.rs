//! Finds services with `source_nat` whose realservers cannot answer, or whose connections cannot survive a move of their VIP.

use failover::Role;
use ipvs::{Family, Forward, ServiceId};

use super::gateway::{SeparateGateway, leader};
use crate::config::Config;
use crate::config::source_nat::DirectServers;
use crate::diagnostic::Diagnostic;
use crate::tables::service::VirtualService;
use crate::tables::vip::Vip;

impl Config {
    pub(crate) fn source_nat_warnings(&self) -> Vec<Diagnostic> {
        let mut warnings = self.own_source_warnings();
        let nodes = self.cluster.iter().flat_map(|cluster| &cluster.nodes);
        let directors = nodes.filter(|node| node.role == Role::Director).count();
        if directors < 2 || self.vips.is_empty() || !self.syncs_connections() {
            return warnings;
        }
        for service in self.services.iter().filter(|service| service.source_nat) {
            warnings.extend(self.masquerade_warning(service, Family::V4));
            warnings.extend(self.masquerade_warning(service, Family::V6));
            warnings.extend(self.director_warning(service));
        }
        warnings
    }

    /// A realserver of direct routing or a tunnel has the service's address itself, and cannot answer packets from that address.
    fn own_source_warnings(&self) -> Vec<Diagnostic> {
        let direct = DirectServers::new(self);
        let warning = |service: &VirtualService| {
            let mut sources = service.first_ids.iter().flat_map(|id| self.nat_sources(service, *id));
            let (server, source) = sources
                .find_map(|source| Some((direct.with_address(service, source).pop_first()?, source)))?;
            let what = if service.source_addresses.contains(&source) {
                format!(
                    "realserver {server} cannot answer, because `source_nat` uses {source}, which that \
                     machine also has for direct routing or a tunnel"
                )
            } else {
                format!(
                    "connections to {server} cannot survive a move; that realserver has {source} for \
                     direct routing or a tunnel, so `source_nat` uses an address that stays on the owner"
                )
            };
            let help = "add a [[vip]] with a free address that is `with` the service's VIP, and name that \
                        address in `source_addresses`";
            Some(service.warning(what, help).into_advice())
        };
        self.services.iter().filter(|service| service.source_nat).filter_map(warning).collect()
    }

    /// IPVS cannot continue an inherited NAT connection to a local address. Of a director's addresses, the file has only the links.
    fn director_warning(&self, service: &VirtualService) -> Option<Diagnostic> {
        self.failover_vip_of(service)?;
        let mut by_nat =
            service.realservers.iter().filter(|server| server.destination.forward == Forward::Masquerade);
        let director = by_nat.find_map(|server| self.director_at(server.endpoint.address()))?;
        let what = format!(
            "director {} is also a realserver, so with `source_nat` its connections cannot survive a \
             move from or to that director",
            director.name
        );
        let help =
            "write forward = \"dr\" and remove `source_nat`, or use realservers that are not directors";
        Some(service.warning(what, help).into_advice())
    }

    fn masquerade_warning(&self, service: &VirtualService, family: Family) -> Option<Diagnostic> {
        let id = service.first_ids.iter().copied().find(|id| id.family() == family)?;
        if !self.nat_sources(service, id).is_empty() {
            return None;
        }
        let help = match id {
            ServiceId::Mark { .. } => "write `vip` and `port` instead of `fwmark`".to_owned(),
            ServiceId::Address { .. } => self.source_remedy(service, id, self.failover_vip_of(service)?),
        };
        let version = if family == Family::V4 { "IPv4" } else { "IPv6" };
        let what = format!(
            "the service's {version} connections cannot survive a move, because with `source_nat` the \
             realservers see an address that stays on the owner"
        );
        Some(service.warning(what, help).into_advice())
    }

    fn source_remedy(&self, service: &VirtualService, id: ServiceId, vip: &Vip) -> String {
        let candidates =
            self.vips.iter().filter_map(|other| Some((other, other.address_beside(service, id)?)));
        // `false` sorts first, so a VIP that already moves with `vip` is preferred.
        let Some((other, address)) = candidates.min_by_key(|(other, _)| leader(other) != leader(vip)) else {
            return format!(
                "add a [[vip]] that has with = \"{}\" and a free address in the realservers' network, and add that address to \
                 `source_addresses`; if the realservers have a route to the service's address, that one works too",
                leader(vip)
            );
        };
        let last_step = format!("add \"{address}\" to `source_addresses` of the service");
        if leader(other) == leader(vip) {
            return last_step;
        }
        let separate = SeparateGateway { service, vip, gateway: other, all_vips: &self.vips };
        format!("{}; {last_step}", separate.remedy())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "
        cluster = { name = 'c', nodes = [{ name = 'a', links = ['203.0.113.1'] }, { name = 'b', links = ['203.0.113.2'] }] }
        vip = [
            { name = 'web', addresses = ['192.0.2.1/24'], interface = 'eth0' },
            { name = 'inner', addresses = ['10.0.0.1/24'], interface = 'eth1', with = 'web' },
        ]
        [[service]]
        name = 's'
        vip = 'web'
        port = 80
        forward = 'nat'
        source_nat = true
        monitor = 'ping'
        realservers = ['10.0.0.31']
    ";

    fn remedy(text: &str) -> Option<String> {
        let warnings = Config::parse("lvsd.toml".as_ref(), text.as_bytes()).unwrap().warnings();
        let warning =
            warnings.into_iter().find(|warning| warning.message.contains("cannot survive a move"))?;
        Some(warning.help.into_owned())
    }

    #[test]
    fn a_source_that_stays_behind_causes_a_warning() {
        assert_eq!(remedy(FILE).unwrap(), "add \"10.0.0.1\" to `source_addresses` of the service");
        assert!(remedy(&FILE.replace(", with = 'web'", "")).unwrap().starts_with("write with = \"web\""));
        assert!(remedy(&FILE.replace("10.0.0.31", "10.0.1.31")).unwrap().starts_with("add a [[vip]]"));
        assert_eq!(remedy(&FILE.replace("10.0.0.31", "192.0.2.31")), None);
        assert_eq!(remedy(&FILE.replace("name = 'b'", "name = 'b', role = 'witness'")), None);
    }

    #[test]
    fn a_realserver_that_has_the_source_itself_causes_a_warning() {
        let warning = |keys: &str, direct: &str| {
            let text = format!(
                "{}{keys}\n[[service]]\nname = 'd'\nvip = 'web'\nport = 81\nforward = 'dr'\nmonitor = 'ping'\nrealservers = ['{direct}']",
                FILE.replace("10.0.0.31", "192.0.2.31")
            );
            let config = Config::parse("lvsd.toml".as_ref(), text.as_bytes()).unwrap();
            config.own_source_warnings().pop().map(|warning| warning.message)
        };
        let chosen = "source_addresses = ['192.0.2.1']";
        assert!(
            warning(chosen, "192.0.2.31")
                .unwrap()
                .contains("cannot answer, because `source_nat` uses 192.0.2.1")
        );
        assert!(warning("", "192.0.2.31").unwrap().contains("to 192.0.2.31 cannot survive a move"));
        assert_eq!(warning("", "192.0.2.32"), None);
    }

    #[test]
    fn a_realserver_on_a_director_causes_a_warning() {
        let file = FILE.replace("10.0.0.31", "192.0.2.31").replace("203.0.113.2", "192.0.2.31");
        assert!(remedy(&file).unwrap().starts_with("write forward = \"dr\""));
        assert_eq!(remedy(&file.replace("'nat'", "'dr'").replace("source_nat = true", "")), None);
        let on_witness = "name = 'b', links = ['203.0.113.2'] }, { name = 'w', role = 'witness'";
        assert_eq!(remedy(&file.replace("name = 'b'", on_witness)), None);
    }

    #[test]
    fn a_source_can_belong_to_any_vip_that_moves_along() {
        let file = format!("{FILE}source_addresses = ['10.0.0.1']");
        assert_eq!(remedy(&file), None);
        let separate = file.replace(", with = 'web'", "");
        assert!(Config::parse("lvsd.toml".as_ref(), separate.as_bytes()).is_err());
        assert_eq!(remedy(&separate.replace("'eth0'", "'eth0', with = 'inner'")), None);
    }
}
