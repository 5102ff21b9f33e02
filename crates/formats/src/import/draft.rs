//! The intermediate form of an import: a configuration in lvsd's terms, independent of the source format.
//!
//! Readers add `Service`s and `Group`s (addresses that fail over together) to a `Draft`. Each keeps its source location for notes. All
//! directors share one `lvsd.toml`, so `merge` forms the union of their files and notes every difference.
//!
//! `render` then writes the TOML. On the way, `group` splits each group into one VIP per interface, `vip_services` combines services that
//! are equal on all addresses of a VIP, `port_lists` joins the ports of a group, `pools` finds shared lists of realservers, and
//! `names` makes names valid and unique. `together` decides which VIPs get `with`.

mod group;
mod merge;
mod names;
mod pools;
mod port_lists;
mod render;
mod service;
mod together;
mod vip_services;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;
use std::time::Duration;

use super::monitor::Monitor;
use super::source::{Location, Notes};
use crate::document::Keys;

pub(super) use group::{Address, Group, NO_LABEL, STICKINESS};
pub(super) use service::{Alert, Realserver, Service};
pub(super) use together::Affinity;

/// The configuration that the readers of all formats build up, with the notes collected so far.
#[derive(Debug, Default)]
pub(super) struct Draft {
    /// Comments for the top of the generated file.
    pub(super) comments: BTreeSet<&'static str>,
    /// The names of the directives that lvsd does not need, grouped by reason.
    pub(super) needless: BTreeMap<&'static str, BTreeSet<String>>,
    /// The nodes of the cluster. With fewer than two nodes, no `[cluster]` is written.
    pub(super) nodes: Vec<Node>,
    pub(super) ping_hosts: Vec<IpAddr>,
    /// The `dampen` of the ping hosts, unless the default applies.
    pub(super) dampen: Option<Duration>,
    pub(super) gateway: Option<IpAddr>,
    /// The keys of the generated `[cluster]` table besides `nodes` and `ping`.
    pub(super) cluster: Keys,
    pub(super) groups: Vec<Group>,
    pub(super) affinity: Affinity,
    pub(super) services: Vec<Service>,
    /// The global alerts, which cover all services and other events.
    pub(super) alerts: Vec<Alert>,
    pub(super) downtime: Keys,
    pub(super) host: Keys,
    pub(super) notes: Notes,
    /// The number of unknown directives seen so far.
    pub(super) unknown: usize,
    /// Whether a director's complete configuration has been read, so that the next file belongs to another director.
    pub(super) has_read_director: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Node {
    /// The node's host name in lower case.
    pub(super) name: String,
    pub(super) links: Vec<IpAddr>,
    pub(super) is_witness: bool,
}

impl Draft {
    /// Lists a directive that lvsd does not need in a comment of the generated file.
    pub(super) fn excuse(&mut self, name: &str, reason: &'static str) {
        self.needless.entry(reason).or_default().insert(name.to_owned());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.services.is_empty() && self.groups.is_empty()
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.nodes.len() > 1
    }

    pub(super) fn has_node(&self, name: &str) -> bool {
        self.nodes.iter().any(|node| node.name.eq_ignore_ascii_case(name))
    }

    /// The monitors of all realservers.
    pub(super) fn monitors(&self) -> impl Iterator<Item = &Monitor> {
        self.services
            .iter()
            .flat_map(|service| &service.realservers)
            .flat_map(|realserver| &realserver.monitors)
    }

    pub(super) fn directors(&self) -> Vec<String> {
        self.nodes.iter().filter(|node| !node.is_witness).map(|node| node.name.clone()).collect()
    }

    /// Adds imported services. `origin` names their file or director in messages.
    pub(super) fn add_services(&mut self, origin: &str, services: Vec<Service>) {
        let notes = &mut self.notes;
        let services = services.into_iter().filter_map(|service| service.checked(notes)).collect();
        let services = merge::distinct(services, notes);
        merge::merge_lists(&mut self.services, services, origin, self.has_read_director, notes);
    }

    /// Adds imported groups of VIP addresses. `origin` names their file or director in messages.
    pub(super) fn add_groups(&mut self, origin: &str, groups: Vec<Group>) {
        let groups = group::match_names(&mut self.groups, groups, &mut self.notes);
        let groups = merge::distinct(groups, &mut self.notes);
        merge::merge_lists(&mut self.groups, groups, origin, self.has_read_director, &mut self.notes);
    }

    /// Notes how a pair of directors fails over, or that it cannot.
    pub(super) fn quorum_notes(&self, first: &Location) -> Notes {
        let mut notes = Notes::default();
        match (self.nodes.len(), self.gateway) {
            (2, Some(gateway)) => {
                let text = format!(
                    "the gateway {gateway} is their witness. If that address can answer on both sides of a split, as with a pair of \
                     routers, a VIP can have two owners; --witness NAME=ADDRESS avoids that"
                );
                notes.inform(first, "two nodes", text);
            }
            (2, None) if self.ping_hosts.is_empty() => {
                let advice = "they need a third vote. If either fails, even the backup, the other one has no majority and releases its \
                              VIPs: add --gateway with auto or the address of the router, or --witness NAME=ADDRESS";
                notes.add(first, "two nodes", advice);
            }
            (_, Some(gateway)) => {
                notes.add(first, format!("--gateway {gateway}"), "left out: only two nodes need it")
            }
            _ => {}
        }
        notes
    }

    /// Runs the final checks common to all formats. General notes are attached to `first`, the first imported file.
    pub(super) fn finish(&mut self, first: &Location) {
        let vips: HashSet<IpAddr> =
            self.groups.iter().flat_map(|group| &group.addresses).map(|address| address.net.addr()).collect();
        let is_used = |address: &IpAddr| {
            vips.contains(address) || self.nodes.iter().any(|node| node.links.contains(address))
        };
        for address in self.ping_hosts.extract_if(.., |address| is_used(address)) {
            self.notes.add(
                first,
                format!("ping {address}"),
                "left out: it belongs to the cluster itself; choose the router",
            );
        }

        for group in &self.groups {
            group.note_auto_interface(&self.nodes, &mut self.notes);
        }

        for service in &mut self.services {
            service.serve_fallback_here(&vips);
            if service.is_ftp_by_nat() {
                let advice = "it has `ftp = true`, which needs the module nf_nat_ftp instead of ip_vs_ftp; write `ftp = false` if the \
                              director did not load ip_vs_ftp";
                self.notes.add(&service.at, "FTP by NAT", advice);
            }
        }

        if self.monitors().any(|monitor| monitor.has("command") && !monitor.has("user")) {
            self.comments.insert("The programs of monitors run without privileges. Add user = \"root\" to one that needs them.");
        }
        if self.monitors().any(|monitor| monitor.has("redirects")) {
            self.comments.insert("After a redirection, lvsd asks the same realserver, also if the redirection names another host.");
        }
        if self.services.iter().filter_map(Service::address).any(|address| !vips.contains(&address)) {
            self.comments.insert(
                "lvsd adds only the addresses of a [[vip]] to an interface. Write one for each `address` of a service, unless the system \
                 adds that address when it starts.",
            );
        }
    }
}
