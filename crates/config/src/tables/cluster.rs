//! `[cluster]`: the nodes that share the VIPs, and how they detect failures.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use failover::cib::{Cib, Declaration, MAX_BYTES, Resource, Time};
use failover::{NoQuorumPolicy, NodeId, Role};
use healthcheck::Monitor;

use super::director_monitor::{self, VipMonitor};
use super::monitor::MonitorContext;
use super::node::{self, ClusterContext, Node};
use super::vip::Vip;
use crate::reading::name::Name;
use crate::reading::section::{At, Schema, Section, collect_all, read};
use crate::reading::value;
use crate::report::{Fault, Reported, quoted};

pub(crate) const CLUSTER: Schema = Schema {
    title: "[cluster]",
    help: "write [cluster], with its keys on the lines below",
    keys: &[
        "name",
        "nodes",
        "port",
        "keys",
        "keepalive",
        "warntime",
        "deadtime",
        "initdead",
        "no_quorum_policy",
        "tie_break",
        "ping",
        "monitor",
        "start_with_stored_version",
    ],
};

const PING: Schema = Schema {
    title: "ping",
    help: "write ping = { hosts = [\"192.0.2.1\"], dampen = \"2s\" }",
    keys: &["hosts", "dampen", "multiplier"],
};

const TIE_BREAK: Schema = Schema {
    title: "tie_break",
    help: "write tie_break = { gateway = \"192.0.2.1\" }, or tie_break = \"ping\"",
    keys: &["gateway"],
};

const POLICIES: [NoQuorumPolicy; 3] = [NoQuorumPolicy::Stop, NoQuorumPolicy::Freeze, NoQuorumPolicy::Ignore];

/// The UDP port that Linux-HA Heartbeat uses.
pub const DEFAULT_PORT: u16 = 694;
const DEFAULT_KEYS: &str = "authkeys";

const DEFAULT_KEEPALIVE: Duration = Duration::from_millis(200);
const DEFAULT_DEADTIME: Duration = Duration::from_secs(1);
/// The lower bound of the default `initdead`. Switches take a few seconds to start forwarding on a port that has come up.
const MIN_DEFAULT_INITDEAD: Duration = Duration::from_secs(5);

const MAX_PING_HOSTS: usize = 16;
const DEFAULT_DAMPEN: Duration = Duration::from_secs(2);

/// The nodes that share the VIPs, and how they detect failures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    pub name: Name,
    /// The cluster's 1 to 9 nodes in the order of their ids, at least one of them a director. A node's position is not its slot.
    pub nodes: Vec<Node>,
    /// Whether the file gives the nodes ids. The CIB then says which nodes vote.
    pub has_ids: bool,
    /// The UDP port for heartbeats.
    pub port: u16,
    /// The absolute path of the file with the keys that sign heartbeats. It may be unreadable to the user who checks a
    /// configuration.
    pub keys: PathBuf,
    /// The interval of heartbeats.
    pub keepalive: Duration,
    /// The silence after which a node is reported as late; from `keepalive` to less than `deadtime`.
    pub warntime: Duration,
    /// The silence after which a node counts as dead, and the length of a lease; more than twice `keepalive`.
    pub deadtime: Duration,
    /// The `deadtime` after a start, when the network may not be up yet; at least `deadtime`.
    pub initdead: Duration,
    /// What a director does with its VIPs when it has no majority.
    pub policy: NoQuorumPolicy,
    /// How quorum is decided when the only two voters lose contact.
    pub tie_break: Option<TieBreak>,
    pub ping: Option<Ping>,
    /// Checks that each director runs for itself. A passing monitor adds to the director's connectivity like a reachable ping host.
    pub monitors: Vec<Arc<Monitor>>,
    /// Whether the stored copy of this file stands in for an invalid file at a later start.
    pub start_with_stored_version: bool,
}

/// Decides which half of a partitioned two-node cluster has quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum TieBreak {
    /// The node that reaches the ping hosts has quorum. This is unsafe, since both nodes may reach them.
    Ping,
    /// This host, usually the router, is the witness: its answers to a director's claims replace the partner's grants.
    Gateway(IpAddr),
}

/// The hosts that directors ping to measure their connectivity, as Pacemaker's pingd does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ping {
    /// The addresses of the 1 to 16 ping hosts. None belongs to a node or a VIP.
    pub hosts: Vec<IpAddr>,
    /// How long a change in the reachability of ping hosts must last before it takes effect.
    pub dampen: Duration,
    /// Whether the file has `dampen`, which then also applies to a lost network.
    pub is_dampen_set: bool,
    /// What each reachable host adds to the attribute `pingd` of a node.
    pub multiplier: u32,
}

impl Cluster {
    /// How long a loss of connectivity must last before VIPs move because of it.
    #[must_use]
    pub fn dampen(&self) -> Duration {
        self.ping.as_ref().map_or(self.deadtime, |ping| ping.dampen)
    }

    /// Finds a node by its name, ignoring case.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name.as_str().eq_ignore_ascii_case(name))
    }

    /// The nodes with their slots, in the order of their ids.
    pub fn slots(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        self.nodes.iter().map(|node| (node.id.slot(), node))
    }

    /// Returns the part of the cluster document (CIB) that `lvsd.toml` declares.
    #[must_use]
    pub fn declares(&self, vips: &[Vip]) -> Declaration {
        let resource = |vip: &Vip| Resource {
            name: vip.name.to_string(),
            addresses: vip.addresses.iter().map(ToString::to_string).collect(),
            interface: vip.declared_interface.to_string(),
            prefer: vip.prefer.iter().map(|(node, score)| (node.to_string(), *score)).collect(),
            stickiness: vip.stickiness,
            migration_threshold: vip.migration_threshold,
            failure_timeout: vip.failure_timeout,
            preempt_delay: vip.preempt_delay,
            with: vip.with.as_ref().map(Name::to_string),
            monitors: vip.monitors.iter().map(VipMonitor::declared).collect(),
        };
        let multiplier =
            self.ping.as_ref().map_or_else(|| Declaration::default().multiplier, |ping| ping.multiplier);
        Declaration {
            policy: self.policy,
            nodes: self.nodes.iter().map(|node| (node.name.to_string(), node.role)).collect(),
            vips: vips.iter().map(resource).collect(),
            multiplier,
        }
    }
}

/// Reads `[cluster]`. Also returns the nodes, links and ping hosts against which VIPs are validated.
pub(crate) fn cluster(
    root: &Section<'_>,
    monitors: &MonitorContext,
) -> (Result<Option<Cluster>, Reported>, ClusterContext) {
    match root.table("cluster", &CLUSTER) {
        Ok(Some(section)) => {
            let mut context = ClusterContext::without_cluster();
            let cluster = read_cluster(&section, monitors, &mut context);
            (cluster.map(Some), context)
        }
        Ok(None) => (Ok(None), ClusterContext::without_cluster()),
        Err(reported) => (Err(reported), ClusterContext::invalid(reported)),
    }
}

fn read_cluster(
    section: &Section<'_>,
    monitor_context: &MonitorContext,
    context: &mut ClusterContext,
) -> Result<Cluster, Reported> {
    let name = section.required("name", "add name = \"web\"", value::name);
    let nodes = node::nodes(section, context);
    let port = section.optional("port", value::port);
    let keys = keys(section, nodes.as_deref().unwrap_or_default());
    let timers = timers(section);
    let policy =
        section.optional("no_quorum_policy", value::word(&POLICIES.map(|policy| (policy.name(), policy))));
    let ping = ping(section, context);
    let monitors = director_monitor::of_cluster(section, monitor_context);
    let tie_break = tie_break(section, &nodes, context, &ping, policy);
    let start_with_stored_version = start_with_stored_version(section, &nodes, context.has_ids);

    let Timers { keepalive, warntime, deadtime, initdead } = timers?;
    Ok(Cluster {
        name: name?,
        nodes: nodes?,
        has_ids: context.has_ids,
        port: port?.unwrap_or(DEFAULT_PORT),
        keys: keys?,
        keepalive,
        warntime,
        deadtime,
        initdead,
        policy: policy?.unwrap_or_default(),
        tie_break: tie_break?,
        ping: ping?,
        monitors: monitors?,
        start_with_stored_version: start_with_stored_version?,
    })
}

fn keys(section: &Section<'_>, nodes: &[Node]) -> Result<PathBuf, Reported> {
    const HELP: &str =
        "name a file, for example \"authkeys\"; a relative path starts in the directory of this file";
    let path = section.optional_at("keys", |value| match value::text(value, HELP)? {
        text if text.is_empty() || text.ends_with('/') || text.contains('\0') => {
            Err(Fault::new(format!("{} is not a file name", quoted(text)), HELP))
        }
        text => Ok(text),
    });
    let path = path?.unwrap_or(At { value: DEFAULT_KEYS, span: section.span });
    // This node may be a witness, so apply the laxer ownership rule if the cluster has one. The daemon checks the key file again with the
    // real role of the node.
    let has_witness = nodes.iter().any(|node| node.role == Role::Witness);
    let role = if has_witness { Role::Witness } else { Role::Director };
    section
        .directory
        .keys(path.value, role)
        .map_err(|fault| section.problems.add(path.span, fault.what, fault.help))
}

/// The fields of the same names in [`Cluster`].
struct Timers {
    keepalive: Duration,
    warntime: Duration,
    deadtime: Duration,
    initdead: Duration,
}

fn timers(section: &Section<'_>) -> Result<Timers, Reported> {
    let problems = section.problems;
    // `keepalive` is limited to half the longest `deadtime`, because `deadtime` must be more than twice as long.
    let keepalive_at = section.optional_at("keepalive", value::duration_between("10ms", "30s"));
    let deadtime_at = section.optional_at("deadtime", value::duration_between("10ms", "60s"));
    let warntime_at = section.optional_at("warntime", value::duration);
    let initdead_at = section.optional_at("initdead", value::duration);

    let keepalive_at = keepalive_at?;
    let deadtime_at = deadtime_at?;
    let keepalive = keepalive_at.map_or(DEFAULT_KEEPALIVE, |at| at.value);
    let deadtime = deadtime_at.map_or(DEFAULT_DEADTIME, |at| at.value);
    if deadtime <= keepalive * 2 {
        let span = deadtime_at.or(keepalive_at).map_or(section.span, |at| at.span);
        let what = format!(
            "a deadtime of {} is not more than twice the keepalive of {}, so one lost heartbeat would \
             cause a failover",
            Time(deadtime),
            Time(keepalive)
        );
        let help = "use a longer deadtime, or a keepalive of about a fifth of the deadtime";
        return Err(problems.add(span, what, help));
    }

    let default_warntime = deadtime / 2;
    let warntime = warntime_at.and_then(|at| match at {
        None => Ok(default_warntime),
        Some(at) if (keepalive..deadtime).contains(&at.value) => Ok(at.value),
        Some(at) => {
            let what = format!(
                "a warntime of {} is not between the keepalive of {} and the deadtime of {}",
                Time(at.value),
                Time(keepalive),
                Time(deadtime)
            );
            Err(problems.add(at.span, what, format!("use \"{}\", or remove it", Time(default_warntime))))
        }
    });

    let default_initdead = MIN_DEFAULT_INITDEAD.max(deadtime * 2);
    let initdead = initdead_at.and_then(|at| match at {
        None => Ok(default_initdead),
        Some(at) if at.value >= deadtime => Ok(at.value),
        Some(at) => {
            let what = format!("initdead is shorter than the deadtime of {}", Time(deadtime));
            Err(problems.add(at.span, what, format!("use \"{}\", or remove it", Time(default_initdead))))
        }
    });
    Ok(Timers { keepalive, warntime: warntime?, deadtime, initdead: initdead? })
}

fn ping(section: &Section<'_>, context: &mut ClusterContext) -> Result<Option<Ping>, Reported> {
    let Some(section) = section.table("ping", &PING)? else {
        return Ok(None);
    };
    let hosts = ping_hosts(&section, context);
    // The limit of 120 s lets `dampen` exceed `deadtime`, as it should, even at the longest `deadtime` of 60 s.
    let dampen = section.optional("dampen", value::duration_between("0s", "120s"));
    // The multiplier is a score, and scores saturate at 1,000,000 (INFINITY).
    let multiplier = section.optional("multiplier", value::integer(1..=1_000_000));
    Ok(Some(Ping {
        hosts: hosts?,
        dampen: dampen?.unwrap_or(DEFAULT_DAMPEN),
        is_dampen_set: dampen?.is_some(),
        // A multiplier of 1 is the default of pingd(8).
        multiplier: multiplier?.unwrap_or(1),
    }))
}

fn ping_hosts(section: &Section<'_>, context: &mut ClusterContext) -> Result<Vec<IpAddr>, Reported> {
    const HELP: &str = "add hosts = [\"192.0.2.1\"]";
    let problems = section.problems;
    let values = section.list("hosts", HELP)?;
    let hosts = collect_all(values.iter().map(|value| {
        let host = read(problems, value, value::address)?;
        context.add_ping_host(problems, host)?;
        Ok(host.value)
    }));
    let span = section.key_or_table_span("hosts");
    match values.len() {
        0 => Err(problems.add(span, "`hosts` is empty, so there is nothing to ping", HELP)),
        1..=MAX_PING_HOSTS => hosts,
        count => {
            let what = format!("there are too many ping hosts ({count})");
            Err(problems.add(span, what, format!("use 1 to {MAX_PING_HOSTS}")))
        }
    }
}

fn tie_break(
    section: &Section<'_>,
    nodes: &Result<Vec<Node>, Reported>,
    context: &mut ClusterContext,
    ping: &Result<Option<Ping>, Reported>,
    policy: Result<Option<NoQuorumPolicy>, Reported>,
) -> Result<Option<TieBreak>, Reported> {
    let Some(value) = section.get("tie_break") else { return Ok(None) };
    let problems = section.problems;
    let at = match section.open_if_table(&TIE_BREAK, value) {
        Some(table) => {
            let gateway = table.required_at("gateway", TIE_BREAK.help, value::gateway)?;
            context.set_gateway(problems, gateway)?;
            At { value: TieBreak::Gateway(gateway.value), span: gateway.span }
        }
        None => read(problems, value, |value| match value::text(value, TIE_BREAK.help)? {
            "ping" => Ok(TieBreak::Ping),
            text => Err(Fault::new(format!("{} is not a valid choice", quoted(text)), TIE_BREAK.help)),
        })?,
    };

    let voters = nodes.as_ref()?.len();
    if voters != 2 && !context.has_ids {
        let what = format!("tie_break is for a cluster with two voters, but this one has {voters}");
        return Err(problems.add(at.span, what, "remove it, because the majority decides"));
    }
    match at.value {
        TieBreak::Ping if ping.as_ref()?.is_none() => {
            let what = "tie_break = \"ping\" needs a ping host";
            Err(problems.add(at.span, what, "add ping = { hosts = [\"192.0.2.1\"] }"))
        }
        TieBreak::Gateway(_) if policy?.unwrap_or_default() != NoQuorumPolicy::Stop => {
            let what = "a gateway in tie_break cannot be combined with a no_quorum_policy that keeps VIPs \
                        without a majority";
            Err(problems.add(at.span, what, "remove no_quorum_policy"))
        }
        tie_break => Ok(Some(tie_break)),
    }
}

/// Without ids, operators change the members by restarts, and a node that kept its former members could form a second majority.
fn start_with_stored_version(
    section: &Section<'_>,
    nodes: &Result<Vec<Node>, Reported>,
    has_ids: bool,
) -> Result<bool, Reported> {
    let Some(at) = section.optional_at("start_with_stored_version", value::boolean)? else {
        return Ok(false);
    };
    if at.value && nodes.is_ok() && !has_ids {
        let what = "start_with_stored_version needs a joined cluster, whose nodes have an `id`";
        return Err(section.problems.add(at.span, what, "remove it, or run `lvsd cluster convert` first"));
    }
    Ok(at.value)
}

/// Checks that the nodes and VIPs fit into the CIB.
pub(crate) fn check_cib_size(root: &Section<'_>, cluster: &Cluster, vips: &[Vip]) -> Result<(), Reported> {
    let bytes = Cib { declaration: cluster.declares(vips), ..Cib::default() }.to_string().len();
    if bytes <= MAX_BYTES {
        return Ok(());
    }
    let what = format!("the nodes and VIPs take {bytes} bytes, but directors can share at most {MAX_BYTES}");
    let help = "use fewer VIPs, or fewer addresses in each, or make two clusters";
    Err(root.problems.add(root.key_or_table_span("cluster"), what, help))
}
