//! Valid and unique names for services, pools and VIPs.

use std::collections::HashMap;

use config::{Name, text};
use ipvs::{Family, ServiceId};
use itertools::Itertools;

use super::Service;

/// Names of commonly balanced ports. Using `/etc/services` would make the generated names depend on this machine.
const PORT_NAMES: [(u16, &str); 17] = [
    (0, "all-ports"),
    (21, "ftp"),
    (22, "ssh"),
    (25, "smtp"),
    (53, "dns"),
    (80, "http"),
    (110, "pop3"),
    (143, "imap"),
    (389, "ldap"),
    (443, "https"),
    (636, "ldaps"),
    (993, "imaps"),
    (995, "pop3s"),
    (1812, "radius"),
    (3306, "mysql"),
    (5060, "sip"),
    (5432, "postgresql"),
];

/// The letters from U+00C0 to U+00FF without their accents.
const UNACCENTED: &[u8; 64] = b"AAAAAAACEEEEIIIIDNOOOOO-OUUUUY-saaaaaaaceeeeiiiidnooooo-ouuuuy-y";

/// The names handed out so far, each with a counter for numbering duplicates.
#[derive(Default)]
pub(super) struct Names(HashMap<String, usize>);

impl Names {
    pub(super) fn unique(&mut self, wanted: &str) -> String {
        let to_ascii = |character: char| {
            let index = (character as usize).checked_sub(0xC0);
            match index.and_then(|index| UNACCENTED.get(index)) {
                Some(letter) => char::from(*letter),
                None if character.is_ascii_alphanumeric() || "._".contains(character) => character,
                None => '-',
            }
        };
        // Leave room for a numeric suffix.
        let base: String = text::readable(wanted).chars().map(to_ascii).take(Name::MAX_LENGTH - 8).collect();
        // A command would take a name that begins with a dash for an option.
        let base = match base.trim_matches('-') {
            "" => "unnamed",
            trimmed => trimmed,
        };

        let mut name = base.to_owned();
        while self.0.contains_key(&name) {
            let count = self.0.entry(base.to_owned()).or_default();
            *count += 1;
            name = format!("{base}-{count}");
        }
        self.0.insert(name.clone(), 1);
        name
    }
}

/// Returns the name of each service. Unnamed services are named after their port, plus their address if the port is ambiguous.
pub(super) fn of_services(services: &[Service]) -> Vec<String> {
    let mut names = Names::default();
    let explicit_names: Vec<_> =
        services.iter().map(|service| service.name.as_ref().map(|name| names.unique(name))).collect();
    let counts = services.iter().filter(|service| service.name.is_none()).counts_by(Service::derived_name);
    let mut derive = |service: &Service| {
        let name = service.derived_name();
        if counts.get(&name) == Some(&1) {
            return names.unique(&name);
        }
        let address = match service.id {
            Some(ServiceId::Address { endpoint, .. }) => endpoint.address().to_string(),
            Some(ServiceId::Mark { family: Family::V6, .. }) => "ipv6".to_owned(),
            _ => "ipv4".to_owned(),
        };
        names.unique(&format!("{name}-{address}"))
    };
    explicit_names
        .into_iter()
        .zip(services)
        .map(|(name, service)| name.unwrap_or_else(|| derive(service)))
        .collect()
}

impl Service {
    /// A service name derived from the protocol and port: `tcp-8080`, or `http` for a well-known port.
    pub(in crate::import) fn derived_name(&self) -> String {
        match self.id {
            None => "checks".to_owned(),
            Some(ServiceId::Mark { mark, .. }) => format!("fwmark-{mark}"),
            Some(ServiceId::Address { protocol, endpoint }) => {
                let known = PORT_NAMES.iter().find(|(port, _)| *port == endpoint.port());
                known
                    .map_or_else(|| format!("{protocol}-{}", endpoint.port()), |(_, name)| (*name).to_owned())
            }
        }
    }
}
