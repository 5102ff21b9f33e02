//! Imports `keepalived.conf`.
//!
//! `preprocess` expands includes, `@` conditions, definitions and sequences, and `syntax` parses the result into the directive tree of a
//! `Director`. Several files are matched to the directors in order. A single file with `@` conditions is read once per director.
//!
//! - `keywords` reduces that tree to what keepalived makes of it, by the kinds of `values`.
//! - `virtual_server` converts services and realservers, and `checker` their health checks.
//! - `vrrp` converts VRRP instances and sync groups to VIPs, with priorities as `prefer` scores. `instance` derives their settings.
//! - `timers` converts the intervals of VRRP to those of the cluster.
//! - `scripts` converts notify scripts to VIP hooks, and `routes` converts routes and rules.
//! - `tracking` converts tracked scripts and processes to monitors of VIPs, and `alert` the mail settings.
//! - `vocabulary` has the advice for all directives that are not converted.

mod alert;
mod checker;
mod group;
mod instance;
mod keywords;
mod preprocess;
mod routes;
mod scripts;
mod syntax;
mod timers;
mod tracking;
mod tunnel;
mod values;
mod virtual_server;
mod vocabulary;
mod vrrp;

use ipvs::Timeouts;

use super::directive::{Block, Directive};
use super::draft::{Affinity, Draft, Node};
use super::machine::Machine;
use super::source::{Error, Location, Notes, Source};
use crate::document::{Keys, ipvs_keys};
use keywords::MAX_TIMEOUT;
use preprocess::{Preprocessed, preprocess};

/// A parsed keepalived configuration, and the directors that use it.
struct Director {
    file: Location,
    /// How notes refer to this configuration: by file name or node name.
    origin: String,
    /// The node names of the directors that use this configuration; empty if unknown.
    nodes: Vec<String>,
    tree: Block,
}

impl Director {
    fn global_blocks(&self) -> impl Iterator<Item = &Block> {
        self.tree.all("global_defs").map(|globals| &globals.block)
    }

    /// Reads a directive from `global_defs`. At the top level, keepalived ignores these directives.
    fn global(&self, name: &str) -> Option<&Directive> {
        self.global_blocks().filter_map(|block| block.find(name)).last()
    }

    /// Like [`Self::global`], without marking the directive as read.
    fn peek_global(&self, name: &str) -> Option<&Directive> {
        self.global_blocks().filter_map(|block| block.peek(name)).last()
    }
}

pub(super) fn read(sources: &[Source], machine: &Machine, draft: &mut Draft) -> Result<(), Error> {
    let mut first: Option<(&Director, Keys)> = None;
    let directors = directors(sources, machine, draft)?;
    timers::read(&directors, draft);
    let mut priorities = scripts::Priorities::new();
    for director in &directors {
        let settings = globals(director, draft);
        note_firewall_rules(director);
        draft.add_services(&director.origin, virtual_server::read(director, machine)?);
        vrrp::read(director, machine, &mut priorities, draft)?;

        let (first_director, first_settings) = first.get_or_insert_with(|| (director, settings.clone()));
        for (key, _) in settings
            .iter()
            .chain(first_settings.iter())
            .filter(|(key, _)| settings.get(key) != first_settings.get(key))
        {
            let advice = format!(
                "it differs from that of {}; all directors now have both, or the first of two times: check the result",
                first_director.origin
            );
            draft.notes.add(&director.file, format!("`{key}` of {}", director.origin), advice);
        }
        vocabulary::VOCABULARY.report(&director.tree, draft);
        draft.has_read_director = true;
    }

    draft.affinity = Affinity::Interface;
    checker::remove_foreign_sources(draft);
    Ok(())
}

/// Imports keepalived's global mail settings and IPVS timeouts, and returns them for comparison between directors.
fn globals(director: &Director, draft: &mut Draft) -> Keys {
    let mut added = Keys::default();
    if let Some((at, keys)) = alert::read(director) {
        added.set("alert", keys.clone());
        draft.alerts.push((at, keys));
    }
    let mut host = Keys::default();
    ipvs_keys::timeouts(&mut host, timeouts(director));
    added.extend(&host);
    // The timeouts of an earlier director take precedence.
    host.extend(&draft.host);
    draft.host = host;
    added
}

/// Notes the rules that `lvsd migrate` does not delete: those in named chains of iptables, or in another table of nftables.
fn note_firewall_rules(director: &Director) {
    for (name, harmless) in [("nftables", "keepalived"), ("vrrp_iptables", "")] {
        let place = director.peek_global(name).map_or("", |line| line.peek(1));
        if place.is_empty() || place == harmless {
            continue;
        }
        if let Some(line) = director.global(name) {
            line.leave_out("keepalived's rules there can still drop packets for the VIPs after the migration: delete them then");
        }
    }
}

/// Reads all lines with `lvs_timeouts`. The timeout 0 keeps the kernel's value.
fn timeouts(director: &Director) -> Timeouts {
    let mut timeouts = Timeouts { tcp: 0, tcp_fin: 0, udp: 0 };
    for directive in director.global_blocks().flat_map(|block| block.all("lvs_timeouts")) {
        for pair in directive.words_from(1).chunks(2) {
            let seconds = pair.get(1).and_then(|seconds| seconds.parse().ok());
            match (pair.first().map(String::as_str), seconds) {
                (Some("tcp"), Some(seconds @ ..=MAX_TIMEOUT)) => timeouts.tcp = seconds,
                (Some("tcpfin"), Some(seconds @ ..=MAX_TIMEOUT)) => timeouts.tcp_fin = seconds,
                (Some("udp"), Some(seconds @ ..=MAX_TIMEOUT)) => timeouts.udp = seconds,
                _ => directive.note(format!(
                    "{:?} is left out: write tcp, tcpfin or udp, and at most {MAX_TIMEOUT} seconds",
                    pair.join(" ")
                )),
            }
        }
    }
    timeouts
}

/// Parses the configuration of each director. A single file can serve all directors, with `@` conditions for the differences.
fn directors(sources: &[Source], machine: &Machine, draft: &mut Draft) -> Result<Vec<Director>, Error> {
    let names = draft.directors();
    let mut directors = Vec::new();
    for (index, source) in sources.iter().enumerate() {
        let file = source.at(0);
        let nodes = match sources {
            [_] => names.as_slice(),
            _ if names.is_empty() => &[],
            _ => names.get(index..=index).ok_or_else(|| {
                Error::new(
                    &file,
                    "no director has this file",
                    "add --node NAME=ADDRESS for each file, in the same order",
                )
            })?,
        };

        let first_name = nodes.first().map_or("", String::as_str);
        let mut first = preprocess(source, first_label(first_name), &mut draft.notes)?;
        // With `--config-id`, conditions can have whole host names.
        let has_first_labels = names.iter().any(|name| first.conditions.contains_key(first_label(name)));
        let whole_name =
            names.iter().find_map(|name| first.conditions.get_key_value(name)).filter(|_| !has_first_labels);
        let mut config_id: fn(&str) -> &str = first_label;
        if let Some((id, at)) = whole_name {
            let advice = "keepalived matched this only with --config-id, which the import assumes; if it ran without that option, delete these lines";
            draft.notes.add(at, format!("@{id}"), advice);
            config_id = |name| name;
            first = preprocess(source, first_name, &mut draft.notes)?;
        }
        let is_node = |id: &str| names.iter().any(|name| config_id(name) == id);
        for (id, at) in first.conditions.iter().filter(|(id, _)| !is_node(id)) {
            draft.notes.add(
                at,
                format!("@{id}"),
                format!("the lines for this director are left out: add --node {id}=ADDRESS"),
            );
        }

        if !first.depends_on_id || nodes.len() < 2 {
            directors.push(Director {
                origin: file.to_string(),
                file,
                nodes: nodes.to_vec(),
                tree: tree(&first, &mut draft.notes)?,
            });
            continue;
        }
        let first_tree = tree(&first, &mut draft.notes);
        let others = nodes.iter().skip(1).map(|name| {
            let preprocessed = preprocess(source, config_id(name), &mut draft.notes)?;
            tree(&preprocessed, &mut draft.notes)
        });
        for (node, tree) in nodes.iter().zip(std::iter::once(first_tree).chain(others)) {
            directors.push(Director {
                file: file.clone(),
                origin: node.clone(),
                nodes: vec![node.clone()],
                tree: tree?,
            });
        }
    }

    if names.is_empty() && directors.len() > 1 {
        let nodes: Option<Vec<Node>> = directors.iter().map(|director| node(director, machine)).collect();
        for (director, node) in directors.iter_mut().zip(nodes.into_iter().flatten()) {
            if let Some(id) = director.global("router_id") {
                id.note("it is now the name of the node, which must be what `uname -n` prints there; --node NAME=ADDRESS sets another");
            }
            director.nodes.push(node.name.clone());
            draft.nodes.push(node);
        }
    }
    Ok(directors)
}

fn tree(file: &Preprocessed, notes: &mut Notes) -> Result<Block, Error> {
    Ok(keywords::interpret("", syntax::parse(&file.lines)?, notes))
}

/// keepalived's default `--config-id`, which `@` conditions match: the first label of the host name.
fn first_label(host: &str) -> &str {
    host.split('.').next().unwrap_or_default()
}

/// Finds the name and the address of a director in its file.
fn node(director: &Director, machine: &Machine) -> Option<Node> {
    let name = director.global("router_id")?.word(1).to_lowercase();
    let mut instances = director.tree.all("vrrp_instance");
    let source =
        instances.find_map(|instance| instance.block.find_any(&["unicast_src_ip", "mcast_src_ip"]))?;
    Some(Node { name, links: vec![machine.address(source.word(1))?], is_witness: false })
}
