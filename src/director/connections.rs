//! What `lvsd connections` needs from the daemon. The command reads the connection table itself.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use ipvs::{Endpoint, ServiceId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::{DisplayFromStr, serde_as};

use super::{Director, RequestError};
use crate::config::PortGroup;
use crate::kernel::connection_table;
use crate::realservers::names::Deleted;
use crate::status::usage::ForwardingRole;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionNames {
    /// The inode of the daemon's network namespace.
    pub namespace: Option<u64>,
    /// The destinations of the file, followed by those that have left it and still drain.
    pub destinations: Vec<NamedDestination>,
    /// The source addresses and ports of checks through VIPs.
    pub check_sources: BTreeSet<SocketAddr>,
}

/// A realserver or fallback in one IPVS service.
#[serde_as]
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct NamedDestination {
    pub service: String,
    pub realserver: String,
    #[serde_as(as = "DisplayFromStr")]
    #[schemars(with = "String")]
    pub ipvs_service: ServiceId,
    /// The packets of the IPVS service, such as `tcp,udp 192.0.2.1 80,8000-8099`. Null for a firewall mark that an operator sets.
    #[serde_as(as = "Option<DisplayFromStr>")]
    #[schemars(with = "Option<String>")]
    pub ports: Option<PortGroup>,
    /// The address of the realserver. With port 0, packets keep their port.
    pub address: SocketAddr,
    pub role: ForwardingRole,
}

impl Director {
    pub(super) fn connection_names(&self) -> Result<ConnectionNames, RequestError> {
        if self.config.is_witness {
            return Err(RequestError::Witness);
        }
        let state = self.reconciler.state();
        let mut destinations = Vec::new();
        let mut seen = BTreeSet::new();
        let mut roles = BTreeMap::new();
        let mut add = |service: &str, realserver: &str, id: ServiceId, endpoint: Endpoint| {
            let is_new = seen.insert((id, endpoint));
            if !is_new {
                return;
            }
            let role = *roles.entry(id).or_insert_with(|| self.forwarding_role(id));
            destinations.push(NamedDestination {
                service: service.to_owned(),
                realserver: realserver.to_owned(),
                ipvs_service: id,
                ports: PortGroup::of(id, &state.marks),
                address: endpoint.into(),
                role,
            });
        };

        for service in &self.config.services {
            let realservers =
                service.realservers.iter().map(|server| (server.name.as_str(), server.endpoint));
            let fallback = service.fallback.map(|fallback| ("fallback", fallback.endpoint));
            for (name, server) in realservers.chain(fallback) {
                for (id, endpoint) in service.destinations(server) {
                    add(service.name.as_str(), name, id, endpoint);
                }
            }
        }

        let draining = self.reconciler.draining().map(|(id, endpoint, _)| (id, endpoint));
        for (id, endpoint) in self.reconciler.retiring().chain(draining) {
            let Some(service) = state.services.get(&id) else { continue };
            add(&service.name, &Deleted::new(id, endpoint).name(), id, endpoint);
        }
        let check_sources = BTreeSet::clone(&self.reconciler.check_sources());
        Ok(ConnectionNames { namespace: connection_table::namespace(), destinations, check_sources })
    }
}
