//! Translates the configuration into settings of the cluster thread and of the failover core.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use config::{Cluster, Config, Interface, Node, Server, VirtualService};
use failover::claim::{AddressDigest, SenderTag};
use failover::core::{Settings, TieBreak};
use failover::keys::{self, KeyRing};
use failover::{NodeId, Role, VipId};
use ipnet::IpNet;
use kernel::InterfaceAddress;
use sha2::{Digest, Sha256};

use super::{Names, peers};

/// The configuration of the cluster thread.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    pub(super) cluster: String,
    pub(super) node: String,
    pub(super) core: Settings,
    pub(super) keys: KeyRing,
    /// The file from which a witness has `keys`, if they differ from `authkeys`.
    pub(super) received_keys: Option<PathBuf>,
    pub(super) port: u16,
    /// This node's address on each heartbeat link.
    pub(super) own: Vec<IpAddr>,
    /// The other nodes with their address on each heartbeat link.
    pub(super) peers: Vec<(NodeId, Vec<IpAddr>)>,
    pub vips: Vec<(VipId, Vec<InterfaceAddress>)>,
    /// The hosts that every node pings to measure its connectivity.
    pub ping_hosts: Vec<IpAddr>,
    pub(super) realservers: BTreeSet<IpAddr>,
    /// See [`TakeoverConfig::fallbacks`].
    fallbacks: BTreeSet<IpAddr>,
    /// See [`TakeoverConfig::gateways`].
    gateways: BTreeSet<(Interface, IpAddr)>,
    /// See [`TakeoverConfig::unprobed`].
    pub(super) unprobed: BTreeSet<IpAddr>,
    tie_break: Option<config::TieBreak>,
    /// `None` without a tie-break.
    pub(super) claims: Option<ClaimSettings>,
    /// `tcx` of `[host]`.
    pub(super) tcx: Option<bool>,
    pub(super) config_digest: u64,
    /// The settings of the sync thread.
    pub(super) sync: peers::Settings,
    /// Whether this node takes over VIPs from another program when it starts.
    pub adopt: bool,
    /// Whether this start follows `lvsd cluster init`, so that the addresses of VIPs are there without leases.
    pub was_standalone: bool,
}

/// Why a configuration cannot be used for the cluster.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The configuration does not list this node.
    #[error(
        "this node is {node:?}, but [cluster] nodes has only {}. If this machine was renamed, restore \
         its host name or use --node. A new node needs `lvsd cluster join`, or an entry in `nodes` if \
         the nodes have no `id`",
        .present.join(", ")
    )]
    NotAMember {
        /// The name of this node.
        node: String,
        /// The names of the nodes in `[cluster] nodes`.
        present: Vec<String>,
    },
    /// The cluster's authentication keys cannot be read.
    #[error("lvsd cannot use the keys in {path}: {cause}")]
    Keys { path: String, cause: keys::ReadError },
    /// A reload changes a setting that must be the same on all running directors.
    #[error(
        "[cluster] {} cannot change while lvsd runs; restart the directors one at a time, each after \
         `lvsd node standby`",
        .0.join(", ")
    )]
    Fixed(Vec<&'static str>),
    #[error(
        "the file has no [cluster], but this node is a member of the cluster {0}; `lvsd apply --keep-members FILE` on a director adds that table. \
         To dissolve the cluster, stop lvsd on all other nodes, and then restart it here"
    )]
    MissingCluster(String),
    #[error(
        "[cluster] cannot be added while lvsd runs; restart lvsd with this file, or remove [cluster] and \
         run `lvsd cluster init`, which interrupts nothing"
    )]
    AddedCluster,
    /// An operator's file has other nodes than the active configuration.
    #[error(
        "[cluster] nodes cannot change while lvsd runs, except with commands such as `lvsd cluster join` \
         and `lvsd cluster add-link`; keep the nodes of the active configuration, or restart lvsd if the \
         other nodes already use this file"
    )]
    Nodes,
}

/// The configuration of the thread that adds and removes VIP addresses.
#[derive(Clone, Debug)]
pub(super) struct TakeoverConfig {
    pub(super) vips: Vec<(VipId, Vec<InterfaceAddress>)>,
    /// See [`failover::core::Core::yielded_addresses`].
    pub(super) yielded: BTreeSet<IpAddr>,
    /// The addresses of the other nodes on all links. A node that still has a VIP without a lease does not prevent its takeover, unlike any
    /// other host.
    pub(super) peers: BTreeSet<Ipv4Addr>,
    pub(super) realservers: BTreeSet<IpAddr>,
    /// The fallbacks of routed VIPs, whose networks are tested like those of failover VIPs.
    pub(super) fallbacks: BTreeSet<IpAddr>,
    pub(super) ping_hosts: Vec<IpAddr>,
    /// Like `peers`, with the addresses of both families.
    pub(super) nodes: BTreeSet<IpAddr>,
    /// The gateways in the `routes` of VIPs, each with its interface.
    pub(super) gateways: BTreeSet<(Interface, IpAddr)>,
    /// The addresses of the VIPs with `arp_probe = false`, for which the network itself answers.
    pub(super) unprobed: BTreeSet<IpAddr>,
    /// `tcx` of `[host]`.
    pub(super) tcx: Option<bool>,
    /// A node that is silent for so long is considered dead.
    pub(super) deadtime: Duration,
    pub(super) keepalive: Duration,
    pub(super) tie_break: Option<config::TieBreak>,
}

/// The configuration of the claims of a pair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClaimSettings {
    pub(super) own_tag: SenderTag,
    pub(super) peer_tags: Vec<(NodeId, SenderTag)>,
    /// The addresses that identify a partner with an unknown tag, for example after a new name in its file. `None` if other clusters may
    /// have the same addresses.
    pub(super) addresses: Option<AddressDigest>,
    /// The host whose answers count: the gateway of the tie-break, or the only ping host.
    pub(super) witness: Option<IpAddr>,
    /// Whether its answers renew leases.
    pub(super) renews_leases: bool,
    /// With ping hosts, the VIPs for which there is no veto: those of a group with `arp_probe = false`.
    pub(super) unclaimed: BTreeSet<VipId>,
}

impl ClusterSettings {
    /// The cluster settings for `node`, or `None` if no cluster is configured.
    pub fn new(config: &Config, node: &str) -> Result<Option<Self>, SettingsError> {
        let Some(cluster) = &config.cluster else { return Ok(None) };
        let names = Names::of(config);
        let not_a_member = || SettingsError::NotAMember {
            node: node.to_owned(),
            present: names.nodes().map(str::to_owned).collect(),
        };
        let member = cluster.node(node).ok_or_else(not_a_member)?;
        let path = cluster.keys.display().to_string();
        let keys = config
            .files
            .keys(&cluster.keys, member.role)
            .map_err(|cause| SettingsError::Keys { path, cause })?;

        let mut vips = Vec::new();
        for vip in &config.vips {
            let id = VipId::of(vip.name.as_str());
            let interface = vip.interface.clone();
            let addresses =
                vip.addresses.iter().map(|net| InterfaceAddress { interface: interface.clone(), net: *net });
            vips.push((id, addresses.collect()));
        }
        let core = core_settings(config, cluster, member);
        let sync = sync_settings(config, cluster, member, &names, keys.clone());

        let others = cluster.nodes.iter().filter(|other| other.id != member.id);
        let servers = config.services.iter().flat_map(VirtualService::servers);
        let routes = config.vips.iter().flat_map(|vip| &vip.routes);
        Ok(Some(Self {
            cluster: cluster.name.to_string(),
            node: names.node(member.id.slot()),
            core,
            keys,
            received_keys: None,
            port: cluster.port,
            own: member.links.clone(),
            peers: others.map(|node| (node.id.slot(), node.links.clone())).collect(),
            vips,
            ping_hosts: cluster.ping.iter().flat_map(|ping| ping.hosts.iter().copied()).collect(),
            realservers: servers.map(|(endpoint, _)| endpoint.address()).collect(),
            fallbacks: routed_fallbacks(config),
            gateways: routes.filter_map(|route| Some((route.interface.clone(), route.via?))).collect(),
            unprobed: config.unprobed_addresses(),
            tie_break: cluster.tie_break,
            claims: claim_settings(config, cluster, member),
            tcx: config.host.tcx,
            config_digest: config_digest(config),
            sync,
            adopt: false,
            was_standalone: false,
        }))
    }

    /// Whether this node only votes, and never owns VIPs.
    #[must_use]
    pub fn is_witness(&self) -> bool {
        self.core.role(self.core.me) == Role::Witness
    }

    /// The name of this node as the configuration spells it.
    #[must_use]
    pub fn node(&self) -> &str {
        &self.node
    }

    /// The settings of the takeover thread. `foreign` are nodes where another program may still manage the VIPs.
    pub(super) fn takeover_config(
        &self,
        foreign: &BTreeSet<NodeId>,
        yielded: BTreeSet<IpAddr>,
    ) -> TakeoverConfig {
        let peers = self.peers.iter().filter(|(node, _)| !foreign.contains(node));
        let links = peers.flat_map(|(_, links)| links);
        TakeoverConfig {
            vips: self.vips.clone(),
            yielded,
            peers: links.clone().filter_map(v4).collect(),
            nodes: links.copied().collect(),
            gateways: self.gateways.clone(),
            unprobed: self.unprobed.clone(),
            realservers: self.realservers.clone(),
            fallbacks: self.fallbacks.clone(),
            ping_hosts: self.ping_hosts.clone(),
            tcx: self.tcx,
            deadtime: self.core.deadtime,
            keepalive: self.core.keepalive,
            tie_break: self.tie_break,
        }
    }

    /// Warnings about weak cluster authentication keys.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.keys.warnings()
    }

    /// Rejects a reload that changes a setting which must be the same on all running directors. In a version that the cluster has
    /// distributed, nodes other than `node` may have joined or left, and all links may have changed.
    pub fn refuse_change(
        before: &Config,
        after: &Config,
        node: &str,
        is_version: bool,
    ) -> Result<(), SettingsError> {
        let (before, after) = match (&before.cluster, &after.cluster) {
            (None, None) => return Ok(()),
            (None, Some(_)) => return Err(SettingsError::AddedCluster),
            (Some(before), None) => return Err(SettingsError::MissingCluster(before.name.to_string())),
            (Some(before), Some(after)) => (before, after),
        };
        if !allows_nodes(before, after, node, is_version) {
            return Err(SettingsError::Nodes);
        }

        let mut changed = Vec::new();
        if before.name != after.name {
            changed.push("name");
        }
        if before.port != after.port {
            changed.push("port");
        }
        if before.deadtime != after.deadtime {
            changed.push("deadtime");
        }
        if changed.is_empty() { Ok(()) } else { Err(SettingsError::Fixed(changed)) }
    }
}

fn routed_fallbacks(config: &Config) -> BTreeSet<IpAddr> {
    let mut fallbacks = BTreeSet::new();
    for service in &config.services {
        if let Some(fallback) = service.fallback
            && config.routed_vips.iter().any(|vip| vip.has_service(service))
        {
            fallbacks.insert(fallback.endpoint.address());
        }
    }
    fallbacks
}

fn core_settings(config: &Config, cluster: &Cluster, member: &Node) -> Settings {
    let ids = if cluster.has_ids { cluster.nodes.iter().map(|node| node.id).collect() } else { Vec::new() };
    Settings {
        me: member.id.slot(),
        links: member.links.len(),
        keepalive: cluster.keepalive,
        warntime: cluster.warntime,
        deadtime: cluster.deadtime,
        initdead: cluster.initdead,
        declaration: cluster.declares(&config.vips),
        ids,
        tie_break: cluster.tie_break.map(|tie_break| match tie_break {
            config::TieBreak::Ping => TieBreak::Ping,
            config::TieBreak::Gateway(_) => TieBreak::Gateway,
        }),
        pings: cluster.ping.is_some() || !cluster.monitors.is_empty(),
        dampen: cluster.dampen(),
        dampens_lost_network: cluster.ping.as_ref().is_some_and(|ping| ping.is_dampen_set),
    }
}

fn claim_settings(config: &Config, cluster: &Cluster, member: &Node) -> Option<ClaimSettings> {
    // A key is unique, and outlasts a new name of the cluster, with which the directors would ignore each other's heartbeats.
    let identity = |node: &Node| node.key_text().unwrap_or_else(|| format!("{} {}", cluster.name, node.name));
    let tag = |node: &Node| SenderTag::of(&identity(node));
    let others = cluster.nodes.iter().filter(|node| node.id != member.id);
    let are_exclusive = config.vips.iter().all(|vip| vip.arp_probe);
    let mut settings = ClaimSettings {
        own_tag: tag(member),
        peer_tags: others.map(|node| (node.id.slot(), tag(node))).collect(),
        addresses: are_exclusive.then(|| AddressDigest::of(&cluster.declares(&config.vips))),
        witness: None,
        renews_leases: false,
        unclaimed: BTreeSet::new(),
    };
    if let config::TieBreak::Gateway(gateway) = cluster.tie_break? {
        settings.witness = Some(gateway);
        settings.renews_leases = true;
        return Some(settings);
    }

    // A passing monitor breaks the tie like a further ping host.
    if let ([host], []) = (cluster.ping.as_ref()?.hosts.as_slice(), cluster.monitors.as_slice()) {
        settings.witness = Some(*host);
    }
    let leader = |vip: &config::Vip| vip.with.clone().unwrap_or_else(|| vip.name.clone());
    let unprobed: BTreeSet<_> = config.vips.iter().filter(|vip| !vip.arp_probe).map(leader).collect();
    let unclaimed = config.vips.iter().filter(|vip| unprobed.contains(&leader(vip)));
    settings.unclaimed = unclaimed.map(|vip| VipId::of(vip.name.as_str())).collect();
    Some(settings)
}

pub(super) fn sync_settings(
    config: &Config,
    cluster: &Cluster,
    member: &Node,
    names: &Names,
    keys: KeyRing,
) -> peers::Settings {
    let is_director = member.role == Role::Director;
    let peer = |node: &Node| peers::Peer {
        id: node.id.slot(),
        member: node.id,
        key: node.key,
        name: node.name.to_string(),
        links: node.links.clone(),
    };
    let other_directors =
        cluster.nodes.iter().filter(|node| node.id != member.id && node.role == Role::Director);
    let vips = config.vips.iter().map(|vip| {
        let id = VipId::of(vip.name.as_str());
        peers::Vip { id, name: names.vip(id), addresses: vip.addresses.iter().map(IpNet::addr).collect() }
    });

    peers::Settings {
        cluster: cluster.name.to_string(),
        me: member.id.slot(),
        keys,
        port: cluster.port,
        own: member.links.clone(),
        peers: if is_director { other_directors.map(peer).collect() } else { Vec::new() },
        nodes: cluster.nodes.iter().map(|node| (peer(node), node.role)).collect(),
        vips: vips.collect(),
        connections: is_director && config.syncs_connections(),
    }
}

/// Whether a running `node` can change from one list of nodes to the other.
fn allows_nodes(before: &Cluster, after: &Cluster, node: &str, is_version: bool) -> bool {
    let members_can_change = is_version && (before.has_ids || after.has_ids);
    if !members_can_change {
        return before.has_ids == after.has_ids && before.nodes == after.nodes;
    }

    let me_before = before.node(node).map(|me| (me.id, me.role));
    let me_after = after.node(node).map(|me| (me.id, me.role));
    let keeps_name = |new: &Node| before.nodes.iter().all(|old| old.id != new.id || old.name == new.name);
    me_before == me_after && after.nodes.iter().all(keeps_name)
}

/// A hash of this node's configuration, by which peers notice that their configurations differ.
fn config_digest(config: &Config) -> u64 {
    let first_u64 = |digest: &[u8]| digest.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
    let file_hash = first_u64(&config.digest());
    if config.discovered.is_empty() {
        return file_hash;
    }

    // Hash the discovered realservers but not the paths of their files, which can differ between directors. Without SRV records, the hashed
    // text is the same in all releases.
    let endpoints = |servers: &Vec<Server>| {
        servers.iter().map(|server| (server.address, server.port)).collect::<Vec<_>>()
    };
    let mut realservers = format!("{:?}", config.discovered.values().map(endpoints).collect::<Vec<_>>());
    let preferences = config.discovered.values().flatten().filter_map(|server| server.preference);
    realservers
        .extend(preferences.map(|preference| format!(" {} {}", preference.priority, preference.weight)));
    let realservers_hash = first_u64(&Sha256::digest(realservers));
    // The lower half depends only on the file.
    file_hash ^ (realservers_hash << 32)
}

pub(super) const fn v4(address: &IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(*address),
        IpAddr::V6(_) => None,
    }
}

#[cfg(test)]
mod tests;
