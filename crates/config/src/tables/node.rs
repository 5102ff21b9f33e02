//! The nodes of a cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use failover::{MAX_NODES, MemberId, NodeId, Role};
use toml::de::{DeTable, DeValue};

use crate::diagnostic::Span;
use crate::reading::name::Name;
use crate::reading::section::{At, Schema, Section, Unique, check_all, collect_all, read};
use crate::reading::value;
use crate::report::{Fault, Problems, Reported, listed, quoted};

const NODE: Schema = Schema {
    title: "a node",
    help: "write { name = \"lb1\", links = [\"192.0.2.21\"] }",
    keys: &["name", "links", "role", "id", "key"],
};

const ROLES: [(&str, Role); 2] =
    [(Role::Director.name(), Role::Director), (Role::Witness.name(), Role::Witness)];

/// The fewest nodes of a cluster without ids.
const MIN_NODES: usize = 2;
/// The most addresses for heartbeats of one node.
pub const MAX_LINKS: usize = 4;

const NODES_HELP: &str = "add nodes = [{ name = \"lb1\", links = [\"192.0.2.21\"] }, { name = \"lb2\", \
                          links = [\"192.0.2.22\"] }]";
const LINKS_HELP: &str = "add links = [\"192.0.2.21\"], this node's addresses for heartbeats";

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The host name in lower case (RFC 1123), unique in the cluster.
    pub name: Name,
    /// The 1 to 4 addresses for heartbeats. Link `i` of all nodes is of one family, and all nodes have the same number
    /// of links. No address belongs to two nodes.
    pub links: Vec<IpAddr>,
    pub role: Role,
    /// The number that no other member ever had. In a file without ids, the position from 1. Each node has its own slot.
    pub id: MemberId,
    /// The node's public Ed25519 key, unique in the cluster.
    pub key: Option<[u8; 32]>,
}

impl Node {
    /// The public key as the file has it.
    #[must_use]
    pub fn key_text(&self) -> Option<String> {
        self.key.map(|key| BASE64_STANDARD.encode(key))
    }
}

/// A node with the spans of its values, for reporting mismatches between nodes.
struct NodeSpec {
    name: Name,
    role: Role,
    links: At<Vec<At<IpAddr>>>,
    id: Option<At<MemberId>>,
    key: Option<At<[u8; 32]>>,
    span: Span,
}

/// The nodes, links and ping hosts against which VIPs are validated. Available even if other parts of `[cluster]` are invalid.
pub(crate) struct ClusterContext {
    /// The name and role of each cluster node; `None` in a file without a cluster.
    nodes: Result<Option<Vec<(Name, Role)>>, Reported>,
    links: Unique<IpAddr>,
    ping_hosts: Unique<IpAddr>,
    /// The gateway of the tie-break.
    gateway: Unique<IpAddr>,
    pub(crate) has_ids: bool,
}

impl ClusterContext {
    pub(crate) fn without_cluster() -> Self {
        Self {
            nodes: Ok(None),
            links: Unique::new(),
            ping_hosts: Unique::new(),
            gateway: Unique::new(),
            has_ids: false,
        }
    }

    pub(crate) fn invalid(reported: Reported) -> Self {
        Self { nodes: Err(reported), ..Self::without_cluster() }
    }

    fn add_link(&mut self, problems: &Problems, link: At<IpAddr>) -> Result<(), Reported> {
        self.links.claim(link.value, link.span).map_err(|earlier| {
            let what = format!("{} is already a heartbeat link", link.value);
            problems.add_collision(link.span, earlier, what, "use each address once")
        })
    }

    pub(crate) fn add_ping_host(&mut self, problems: &Problems, host: At<IpAddr>) -> Result<(), Reported> {
        let At { value: address, span } = host;
        if let Some(link) = self.links.get(&address) {
            let what = format!("{address} is a heartbeat link of a node");
            let help = "ping a host that represents the network, for example its router";
            return Err(problems.add_collision(span, link, what, help));
        }
        self.ping_hosts.claim(address, span).map_err(|earlier| {
            let what = format!("{address} is already a ping host");
            problems.add_collision(span, earlier, what, "remove one of them")
        })
    }

    pub(crate) fn set_gateway(&mut self, problems: &Problems, gateway: At<IpAddr>) -> Result<(), Reported> {
        let At { value: address, span } = gateway;
        if let Some(link) = self.links.get(&address) {
            let what = format!("{address} is a heartbeat link of a node");
            return Err(problems.add_collision(
                span,
                link,
                what,
                "name the router of the directors' network",
            ));
        }
        // There is only one gateway, so the address is free.
        let _ = self.gateway.claim(address, span);
        Ok(())
    }

    /// Checks that a VIP address is no heartbeat link, ping host or gateway, which must not move in a failover.
    pub(crate) fn check_vip_address(&self, problems: &Problems, vip: At<IpAddr>) -> Result<(), Reported> {
        let fixed = [
            (&self.links, "a heartbeat link of a node"),
            (&self.ping_hosts, "a ping host"),
            (&self.gateway, "the gateway of tie_break"),
        ];
        for (addresses, kind) in fixed {
            if let Some(earlier) = addresses.get(&vip.value) {
                let what = format!("{} is {kind}, and would move with the VIP", vip.value);
                return Err(problems.add_collision(
                    vip.span,
                    earlier,
                    what,
                    "use an address that is not a VIP",
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn has_cluster(&self) -> Result<bool, Reported> {
        Ok(self.nodes.as_ref()?.is_some())
    }

    /// Finds the director called `name`. Reports an unknown name or a witness at `span`.
    pub(crate) fn director(&self, problems: &Problems, name: &str, span: Span) -> Result<Name, Reported> {
        let nodes = self.nodes.as_ref()?.as_deref().unwrap_or_default();
        let what = match nodes.iter().find(|(node, _)| node.as_str() == name) {
            Some((node, Role::Director)) => return Ok(node.clone()),
            Some((node, Role::Witness)) => {
                format!("{node} is a witness, which only votes and never owns a VIP")
            }
            None => format!("there is no node called {}", quoted(name)),
        };
        let directors = nodes.iter().filter(|(_, role)| *role == Role::Director);
        let directors: Vec<&str> = directors.map(|(name, _)| name.as_str()).collect();
        Err(problems.add(span, what, format!("the directors are {}", listed(&directors))))
    }
}

/// Reads the `nodes` list of `[cluster]`, and records the nodes in `context` for validating VIPs.
pub(crate) fn nodes(section: &Section<'_>, context: &mut ClusterContext) -> Result<Vec<Node>, Reported> {
    let specs = node_specs(section, context);
    context.nodes = match &specs {
        Ok(specs) => Ok(Some(specs.iter().map(|spec| (spec.name.clone(), spec.role)).collect())),
        Err(reported) => Err(*reported),
    };
    let specs = specs?;
    context.has_ids = specs.iter().any(|spec| spec.id.is_some());

    let problems = section.problems;
    check_all([check_ids(&specs, problems), check_keys(&specs, problems), check_links(&specs, problems)])?;

    let positions = (0..).map_while(NodeId::new);
    let mut nodes = Vec::new();
    for (spec, position) in specs.into_iter().zip(positions) {
        nodes.push(Node {
            name: spec.name,
            links: spec.links.value.iter().map(|link| link.value).collect(),
            role: spec.role,
            id: spec.id.map_or_else(|| MemberId::of_slot(position), |id| id.value),
            key: spec.key.map(|key| key.value),
        });
    }
    // With ids, the order in the file has no meaning.
    nodes.sort_by_key(|node| node.id);
    Ok(nodes)
}

fn check_links(nodes: &[NodeSpec], problems: &Problems) -> Result<(), Reported> {
    let Some((first, others)) = nodes.split_first() else { return Ok(()) };
    check_all(others.iter().map(|other| first.check_links(other, problems)))
}

/// Checks that all nodes or none have an id, and that each id has its own slot.
fn check_ids(nodes: &[NodeSpec], problems: &Problems) -> Result<(), Reported> {
    const HELP: &str = "copy `nodes` from a running director; `lvsd cluster join` gives a new node its id";
    let Some(numbered) = nodes.iter().find(|node| node.id.is_some()) else { return Ok(()) };
    let mut slots = BTreeMap::new();
    collect_all(nodes.iter().map(|node| {
        let Some(id) = node.id else {
            let what = format!("{} has no `id`, but {} has one", node.name, numbered.name);
            return Err(problems.add(node.span, what, HELP));
        };
        let Some(earlier) = slots.insert(id.value.slot(), id) else { return Ok(()) };
        let what = if earlier.value == id.value {
            format!("there is already a node with the id {}", id.value)
        } else {
            format!(
                "the ids {} and {} differ by a multiple of {MAX_NODES}, so heartbeats cannot tell the nodes apart",
                earlier.value, id.value
            )
        };
        Err(problems.add_collision(id.span, earlier.span, what, HELP))
    }))
}

fn check_keys(nodes: &[NodeSpec], problems: &Problems) -> Result<(), Reported> {
    let mut keys = Unique::new();
    collect_all(nodes.iter().filter_map(|node| node.key).map(|key| {
        keys.claim(key.value, key.span).map_err(|earlier| {
            let help = "each node needs its own key, so do not copy a state directory to another machine";
            problems.add_collision(key.span, earlier, "there is already a node with this key", help)
        })
    }))
}

fn node_specs(section: &Section<'_>, context: &mut ClusterContext) -> Result<Vec<NodeSpec>, Reported> {
    let values = section.list("nodes", NODES_HELP)?;
    let mut names = Unique::new();
    let nodes = collect_all(values.iter().map(|value| {
        let section = section.open(&NODE, value)?;
        node_spec(&section, &mut names, context)
    }));

    let span = section.key_or_table_span("nodes");
    let has_ids = values.iter().any(|node| node.get_ref().get("id").is_some());
    if values.len() < MIN_NODES && !has_ids {
        let what = format!("a cluster needs at least {MIN_NODES} nodes, but this one has {}", values.len());
        return Err(section.problems.add(span, what, "add a node, or remove [cluster]"));
    }
    if values.len() > MAX_NODES {
        let what = format!("there are too many nodes ({})", values.len());
        return Err(section.problems.add(span, what, format!("use {MIN_NODES} to {MAX_NODES}")));
    }
    let nodes: Vec<NodeSpec> = nodes?;
    if nodes.iter().all(|node| node.role == Role::Witness) {
        let help = "remove role = \"witness\" from the nodes that may own VIPs";
        return Err(section.problems.add(span, "all nodes are witnesses, so none can own a VIP", help));
    }
    Ok(nodes)
}

fn node_spec(
    section: &Section<'_>,
    names: &mut Unique<Name>,
    context: &mut ClusterContext,
) -> Result<NodeSpec, Reported> {
    let name = section.required_at("name", "add name = \"lb1\"", host_name).and_then(|name| {
        names.claim(name.value.clone(), name.span).map_err(|earlier| {
            let what = format!("there is already a node called {}", quoted(name.value.as_str()));
            let help = "give each node the name of its own host";
            section.problems.add_collision(name.span, earlier, what, help)
        })?;
        Ok(name.value)
    });
    let role = section.optional("role", value::word(&ROLES));
    let links = links(section, context);
    let id = section.optional_at("id", member_id);
    let key = section.optional_at("key", public_key);
    Ok(NodeSpec {
        name: name?,
        role: role?.unwrap_or_default(),
        links: links?,
        id: id?,
        key: key?,
        span: section.span,
    })
}

fn member_id(value: &DeValue<'_>) -> Result<MemberId, Fault> {
    let id = value::integer(1..=u16::MAX.into())(value)?;
    Ok(u16::try_from(id).ok().and_then(MemberId::new).unwrap_or(MemberId::FIRST))
}

/// Reads a public key. The error does not quote the value, which could be a secret by mistake.
fn public_key(value: &DeValue<'_>) -> Result<[u8; 32], Fault> {
    const HELP: &str = "copy `key` from the file of a running director";
    let key = BASE64_STANDARD.decode(value::text(value, HELP)?).ok().and_then(|key| key.try_into().ok());
    key.ok_or_else(|| Fault::new("the public key of a node must be 32 bytes in Base64", HELP))
}

/// Reads a host name in lower case, as `uname -n` prints it.
fn host_name(value: &DeValue<'_>) -> Result<Name, Fault> {
    const HELP: &str = "write what `uname -n` prints on that machine, in lower case; it may have letters, digits, \
                        hyphens and dots";
    let text = value::text(value, HELP)?;
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(allowed)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    match Name::new(text) {
        Some(name) if text.split('.').all(is_label) => Ok(name),
        _ => Err(Fault::new(format!("{} is not a host name", quoted(text)), HELP)),
    }
}

fn links(section: &Section<'_>, context: &mut ClusterContext) -> Result<At<Vec<At<IpAddr>>>, Reported> {
    let problems = section.problems;
    let values = section.list("links", LINKS_HELP)?;
    let links = collect_all(values.iter().map(|value| {
        let link = read(problems, value, value::address)?;
        context.add_link(problems, link)?;
        Ok(link)
    }));
    let span = section.key_or_table_span("links");
    match values.len() {
        0 => Err(problems.add(
            span,
            "this node has no heartbeat link, so the others could not hear it",
            LINKS_HELP,
        )),
        1..=MAX_LINKS => Ok(At { value: links?, span }),
        count => {
            let what = format!("there are too many links ({count})");
            Err(problems.add(span, what, format!("use 1 to {MAX_LINKS}")))
        }
    }
}

impl NodeSpec {
    /// Checks that both nodes have equally many links, and that links with the same index have the same address family.
    fn check_links(&self, other: &Self, problems: &Problems) -> Result<(), Reported> {
        let count = |node: &Self| match node.links.value.len() {
            1 => "one link".to_owned(),
            count => format!("{count} links"),
        };
        if self.links.value.len() != other.links.value.len() {
            let what = format!("{} has {}, but {} has {}", other.name, count(other), self.name, count(self));
            let help = "give all nodes the same number of links; the first links of all nodes exchange \
                        heartbeats, and so on";
            return Err(problems.add_collision(other.links.span, self.links.span, what, help));
        }

        let pairs = self.links.value.iter().zip(&other.links.value);
        collect_all(pairs.map(|(link, peer)| {
            if link.value.is_ipv4() == peer.value.is_ipv4() {
                return Ok(());
            }
            let what = format!(
                "{} cannot exchange heartbeats with {}, which has another address family",
                peer.value, link.value
            );
            let help = "use only IPv4 or only IPv6 at the same position in the `links` of all nodes";
            Err(problems.add_collision(peer.span, link.span, what, help))
        }))
    }
}

/// The role of the node `name`, or `None` if the cluster has no such node. Looks at the raw TOML, because the role decides which files the
/// readers open. The readers report invalid values later.
pub(crate) fn role(file: &DeTable<'_>, name: &str) -> Option<Role> {
    let Some(cluster) = file.get("cluster") else { return Some(Role::Director) };
    let nodes = cluster.get_ref().get("nodes")?.get_ref().as_array()?;
    for node in nodes {
        let text = |key: &str| node.get_ref().get(key)?.get_ref().as_str();
        if text("name").is_some_and(|node_name| node_name.eq_ignore_ascii_case(name)) {
            return Some(if text("role") == Some("witness") { Role::Witness } else { Role::Director });
        }
    }
    None
}
