//! Estimates how many source ports towards a server are in use, by looking some of them up. Unlike a dump, that takes the same time with
//! any number of entries.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};

use config::SOURCE_PORTS;
use ipvs::{Protocol, ServiceId};

use super::transfer::{self, FlowKey};
use crate::host::next_hop;
use crate::nat::{ServiceSource, Source};
use crate::netlink::malformed;

/// Netfilter gives lower ports only to clients that have such a port themselves.
const FIRST_PORT: u16 = 1024;
/// From this number of used ports, 80 %, netfilter's limited search begins to miss the free ones.
pub const SCARCE: u32 = SOURCE_PORTS * 4 / 5;
/// From this number of used ports, 95 %, about one SYN in a hundred finds no port.
pub const EXHAUSTED: u32 = SOURCE_PORTS * 19 / 20;
/// Makes 1,024 lookups, with a standard error of at most 1.6 % of all ports.
pub const FINE_STEP: u16 = 63;

/// How many of the latest sampled flows show whether a server answers. At the rate that exhausts the ports, they began within a second.
const LATEST_FLOWS: usize = 32;
/// Fewer flows can all be waiting for answers that are on their way.
const MIN_FLOWS: usize = 4;

/// The flows that compete for the same ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortPool {
    pub protocol: Protocol,
    /// `None` stands for the source address of the route to the server.
    pub source: Option<IpAddr>,
    pub server: SocketAddr,
}

impl PortPool {
    /// Looks up one port in `step`, which must be odd: Linux clients prefer even ports.
    pub fn estimate_used(self, step: u16) -> io::Result<u32> {
        let found: u32 = transfer::exist(&self.sample(step)?)?.into_iter().map(u32::from).sum();
        Ok(SOURCE_PORTS.min(found * u32::from(step)))
    }

    /// Whether the server has answered less than a quarter of its latest new flows. Some protocols have no answers, so an older flow
    /// must have got one, unless the server `must_answer`.
    pub fn has_stopped_answering(self, must_answer: bool) -> io::Result<bool> {
        let mut exchanges = transfer::exchanges(&self.sample(FINE_STEP)?)?;
        if !must_answer && !exchanges.iter().any(|exchange| exchange.is_answered) {
            return Ok(false);
        }
        exchanges.sort_unstable_by_key(|exchange| Reverse(exchange.timeout));
        exchanges.truncate(LATEST_FLOWS);
        let answered = exchanges.iter().filter(|exchange| exchange.is_answered).count();
        Ok(exchanges.len() >= MIN_FLOWS && answered * 4 < exchanges.len())
    }

    /// The tuples of the server's replies to one port in `step`.
    fn sample(self, step: u16) -> io::Result<Vec<FlowKey>> {
        let source = self.source.or_else(|| next_hop(self.server.ip(), None)?.source);
        // Packets to a local or unreachable server are not masqueraded.
        let Some(source) = source else { return Ok(Vec::new()) };
        let protocol = u8::try_from(self.protocol.number()).map_err(malformed)?;
        let reply = |port| FlowKey { protocol, client: self.server, service: SocketAddr::new(source, port) };
        Ok((FIRST_PORT..=u16::MAX).step_by(step.into()).map(reply).collect())
    }
}

/// The [sources](PortPool::source) of the IPVS services with source NAT.
pub struct SharedSources<'a>(BTreeMap<ServiceId, &'a ServiceSource>);

impl<'a> SharedSources<'a> {
    #[must_use]
    pub fn new(services: &'a [ServiceSource]) -> Self {
        Self(services.iter().map(|service| (service.id, service)).collect())
    }

    /// `None` without source NAT.
    pub fn towards(&self, id: ServiceId, server: IpAddr) -> Option<Vec<Option<IpAddr>>> {
        match self.0.get(&id)?.source_for(server) {
            Source::Translated(addresses) if addresses.is_empty() => Some(vec![None]),
            Source::Translated(addresses) => Some(addresses.iter().copied().map(Some).collect()),
            _ => None,
        }
    }
}
