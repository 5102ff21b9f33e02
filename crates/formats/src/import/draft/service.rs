//! Services and their realservers.

use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipvs::{Destination, Endpoint, Forward, Protocol, ServiceId};

use super::merge::{self, Part};
use crate::document::ipvs_keys::{forwarding, scheduling};
use crate::document::{Keys, Value};
use crate::import::monitor::Monitor;
use crate::import::source::{Location, Notes};

#[derive(Clone, Debug)]
pub(in crate::import) struct Service {
    pub(in crate::import) at: Location,
    /// The service's name in the imported file. With `None`, a name is derived from the port.
    pub(in crate::import) name: Option<String>,
    pub(in crate::import) comments: Vec<String>,
    /// The IPVS service; `None` if the realservers are only health-checked.
    pub(in crate::import) id: Option<ServiceId>,
    /// How many ports of the same directive one `[[service]]` may list.
    pub(in crate::import) max_ports: usize,
    /// The ports that the service has besides that of `id`.
    pub(in crate::import) more_ports: Vec<u16>,
    pub(in crate::import) settings: ipvs::Service,
    pub(in crate::import) realservers: Vec<Realserver>,
    /// The name of a candidate pool. Services with this name share a `[[pool]]` if their realservers are equal.
    pub(in crate::import) pool: Option<String>,
    pub(in crate::import) fallback: Option<(Endpoint, Forward)>,
    /// Whether failed realservers get the weight 0.
    pub(in crate::import) quiesces: bool,
    pub(in crate::import) alerts: Vec<Alert>,
    /// The names by which the `depends` of other services can refer to this service.
    pub(in crate::import) provides: Vec<String>,
    pub(in crate::import) depends: Vec<String>,
}

#[derive(Clone, Debug)]
pub(in crate::import) struct Realserver {
    pub(in crate::import) at: Location,
    pub(in crate::import) name: Option<String>,
    pub(in crate::import) endpoint: Endpoint,
    pub(in crate::import) destination: Destination,
    /// The realserver's monitors, all of which must pass. May be empty.
    pub(in crate::import) monitors: Vec<Monitor>,
}

/// The keys of an `[[alert]]`, without `services`.
pub(in crate::import) type Alert = (Location, Keys);

impl Service {
    pub(in crate::import) fn new(at: &Location, id: Option<ServiceId>, settings: ipvs::Service) -> Self {
        Self {
            at: at.clone(),
            name: None,
            comments: Vec::new(),
            id,
            max_ports: 1,
            more_ports: Vec::new(),
            settings,
            realservers: Vec::new(),
            pool: None,
            fallback: None,
            quiesces: false,
            alerts: Vec::new(),
            provides: Vec::new(),
            depends: Vec::new(),
        }
    }

    /// The effective endpoint of a realserver or fallback. `port` is the port in the source, or 0; only NAT translates ports.
    pub(in crate::import) fn endpoint(
        &self,
        address: IpAddr,
        port: u16,
        forward: Forward,
    ) -> Result<Endpoint, String> {
        let takes_all_ports = self.address().is_some() && self.port() == 0;
        let translates = forward == Forward::Masquerade && port != 0 && !takes_all_ports;
        Endpoint::new(address, if translates { port } else { self.port() }).map_err(|error| error.to_string())
    }

    pub(in crate::import) fn address(&self) -> Option<IpAddr> {
        self.id?.endpoint().map(Endpoint::address)
    }

    /// The service's port; 0 for a wildcard, firewall-mark or check-only service.
    pub(in crate::import) fn port(&self) -> u16 {
        self.id.and_then(ServiceId::endpoint).map_or(0, Endpoint::port)
    }

    pub(in crate::import) fn is(&self, protocol: Protocol) -> bool {
        matches!(self.id, Some(ServiceId::Address { protocol: own, .. }) if own == protocol)
    }

    /// Whether the service is FTP by NAT, whose data connections have to be translated.
    pub(super) fn is_ftp_by_nat(&self) -> bool {
        let mut methods = self
            .realservers
            .iter()
            .map(|realserver| realserver.destination.forward)
            .chain(self.fallback.map(|(_, forward)| forward));
        self.port() == 21 && self.is(Protocol::Tcp) && methods.all(|method| method == Forward::Masquerade)
    }

    /// Removes settings that `lvsd.toml` does not allow, with notes. Returns `None` if the service has no realserver.
    pub(super) fn checked(mut self, notes: &mut Notes) -> Option<Self> {
        self.realservers = merge::distinct(self.realservers, notes);
        if let Some((fallback, _)) = self.fallback
            && self.realservers.iter().any(|realserver| realserver.endpoint == fallback)
        {
            self.fallback = None;
            let advice = "left out: a fallback cannot be a realserver; `min_serving = 1` keeps a failed one in service";
            notes.add(&self.at, format!("fallback {fallback}"), advice);
        }
        if self.quiesces && self.is(Protocol::Udp) {
            self.quiesces = false;
            let advice = "lvsd removes failed realservers of UDP instead of setting their weight to 0, since flows to them would never end";
            notes.add(&self.at, self.title(), advice);
        }
        if self.realservers.is_empty() {
            notes.add(&self.at, self.title(), "left out: it has no realserver");
            return None;
        }
        Some(self)
    }

    /// Rewrites a fallback at a virtual address to the loopback address, because such a fallback is the director itself.
    pub(super) fn serve_fallback_here(&mut self, vips: &HashSet<IpAddr>) {
        let own = self.address();
        let is_here = |address| vips.contains(&address) || Some(address) == own;
        if let Some((endpoint, _)) = &mut self.fallback
            && is_here(endpoint.address())
        {
            let loopback = if endpoint.address().is_ipv4() {
                Ipv4Addr::LOCALHOST.into()
            } else {
                Ipv6Addr::LOCALHOST.into()
            };
            *endpoint = Endpoint::new(loopback, endpoint.port()).unwrap_or(*endpoint);
        }
    }
}

impl Part for Service {
    type Key = Result<ServiceId, Option<String>>;

    fn key(&self) -> Self::Key {
        self.id.ok_or_else(|| self.name.clone())
    }

    fn at(&self) -> &Location {
        &self.at
    }

    fn title(&self) -> String {
        format!("service {}", self.key().map_or_else(Option::unwrap_or_default, |id| id.to_string()))
    }

    fn settings(&self) -> Keys {
        let mut keys = Keys::default();
        scheduling(&mut keys, &self.settings);
        keys.with_some("name", self.name.as_deref())
            .with("on_failure", if self.quiesces { "quiesce" } else { "remove" })
            .with_some("fallback", self.fallback.map(|(endpoint, _)| endpoint.to_string()))
    }

    fn absorb(&mut self, other: Self, origin: &str, notes: &mut Notes) {
        merge::merge(&mut self.realservers, other.realservers, origin, notes);
        self.fallback = self.fallback.or(other.fallback);
        self.alerts.extend(other.alerts);
        self.depends.extend(other.depends);
    }
}

impl Part for Realserver {
    type Key = Endpoint;

    fn key(&self) -> Endpoint {
        self.endpoint
    }

    fn at(&self) -> &Location {
        &self.at
    }

    fn title(&self) -> String {
        format!("realserver {}", self.endpoint)
    }

    fn settings(&self) -> Keys {
        let Destination { forward, weight, thresholds } = self.destination;
        let mut keys = Keys::default().with("weight", weight.get());
        forwarding(&mut keys, forward);
        keys.with("upper_threshold", thresholds.upper())
            .with("lower_threshold", thresholds.lower())
            .with("monitor", monitors(&self.monitors))
    }
}

impl Realserver {
    /// Whether two realservers are equal apart from their source locations.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        (&self.name, self.endpoint, self.destination, &self.monitors)
            == (&other.name, other.endpoint, other.destination, &other.monitors)
    }
}

/// Formats health checks as the value of the `monitor` key in `lvsd.toml`.
pub(super) fn monitors(monitors: &[Monitor]) -> Value {
    match monitors {
        [] => "none".into(),
        [monitor] => monitor.clone().into(),
        several => several.iter().cloned().collect(),
    }
}
