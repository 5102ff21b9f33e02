//! One short row for each node, VIP, service and realserver.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use healthcheck::Reason;
use jiff::Timestamp;
use support::format::short_age;

use super::table::{Heading, Row, write_table};
use super::writer::{Cell, StyledWriter};
use crate::charts::{new_connections, open_at};
use crate::cluster::{Cluster, LinkState, Node};
use crate::delivery::{Deliveries, Delivery};
use crate::history::realserver_name;
use crate::wording::{Level, joined, names};
use crate::{Realserver, RealserverState, RoutedVip, Service, ServiceProtocol, Status, Vip};

/// Stands for a value that does not exist, or that this node does not know.
const NO_VALUE: &str = "-";

const ADDRESS: Heading = Heading::text("ADDRESS");
const STATE: Heading = Heading::text("STATE");
const AGE: Heading = Heading::text("FOR").optional();
const OPEN: Heading = Heading::number("OPEN").optional();

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    /// Notes name only what is unusual.
    Overview,
    /// All remarks and addresses.
    List,
}

pub(super) struct Objects<'a> {
    status: &'a Status,
    deliveries: Deliveries<'a>,
    now: Timestamp,
}

impl<'a> Objects<'a> {
    pub(super) fn new(status: &'a Status, now: Timestamp) -> Self {
        Self { status, deliveries: Deliveries::new(status), now }
    }

    pub(super) fn write_nodes(&self, writer: &mut StyledWriter, cluster: &Cluster, detail: Detail) {
        let headings =
            [Heading::text("NODE"), Heading::text("ROLE"), STATE, AGE, Heading::text("LINKS").optional()];
        let rows = cluster.nodes.iter().map(|node| self.node_row(cluster, node, detail));
        write_table(writer, &headings, rows.collect());
    }

    pub(super) fn write_node_line(&self, writer: &mut StyledWriter, cluster: &Cluster) {
        let nodes = cluster.nodes.iter().map(|node| {
            let mut state = node_state(cluster, node);
            if cluster.cut_off.is_some() && node.name == self.status.node {
                state = Cell::coloured(Level::Bad, "cut off");
            }
            if node.is_witness() {
                state.text.insert_str(0, "witness, ");
            }
            (node.name.as_str(), state)
        });
        write_by_state(writer, "Nodes:", nodes);
    }

    fn node_row(&self, cluster: &Cluster, node: &Node, detail: Detail) -> Row {
        let links_up = node.links.iter().filter(|link| link.state == LinkState::Up).count();
        let links = match node.links.len() {
            0 => Cell::new(NO_VALUE),
            all if links_up == all => Cell::new(format!("{all}/{all} up")),
            all => Cell::coloured(Level::Warn, format!("{links_up}/{all} up")),
        };
        let local_note = if cluster.cut_off.is_some() { "this node, cut off" } else { "this node" };
        let mut notes = vec![(node.name == self.status.node).then(|| local_note.to_owned())];
        if detail == Detail::List {
            notes.push(Some(cluster.remark(node)).filter(|remark| !remark.is_empty()));
        } else {
            notes.push((!node.voter).then(|| "no vote".to_owned()));
            notes.push(node.retiring.then(|| "is being removed".to_owned()));
            if node.is_director() && node.state.is_heard() {
                notes.push(node.not_ready.as_ref().map(|why| format!("not ready: {why}")));
            }
        }
        let cells = vec![
            Cell::new(&node.name),
            Cell::new(node.role.to_string()),
            node_state(cluster, node),
            self.age(Some(node.since)),
            links,
        ];
        Row { cells, note: joined(notes, "; ").unwrap_or_default() }
    }

    pub(super) fn write_links(&self, writer: &mut StyledWriter, cluster: &Cluster) {
        let headings = [Heading::text("LINK"), ADDRESS, STATE, AGE, Heading::number("LOST")];
        let mut rows = Vec::new();
        for node in &cluster.nodes {
            for (position, link) in node.links.iter().enumerate() {
                let cells = vec![
                    Cell::new(format!("{} to {}", position + 1, node.name)),
                    Cell::new(link.address.to_string()),
                    Cell::coloured(link.state.level(), link.state.into_str()),
                    self.age(Some(link.since)),
                    Cell::new(link.lost.to_string()),
                ];
                rows.push(Row { cells, note: String::new() });
            }
        }
        write_table(writer, &headings, rows);
    }

    /// Writes the `max` worst VIPs, each with its first address.
    pub(super) fn write_worst_vips(&self, writer: &mut StyledWriter, max: usize) {
        let mut vips = self.vips(Detail::Overview);
        vips.sort_by_key(|vip| Reverse(vip.state.level));
        let omitted = keep_first(&mut vips, max);
        let rows = vips.into_iter().map(|vip| {
            let address = first_address(vip.addresses.iter().map(String::as_str));
            Row { cells: vec![Cell::new(vip.name), Cell::new(address), vip.state, vip.age], note: vip.note }
        });
        write_table(writer, &[Heading::text("VIP"), ADDRESS.optional(), STATE, AGE], rows.collect());
        if !omitted.is_empty() {
            writer.paragraph(&[Cell::new(format!("and {} more VIPs: `lvsd vip list`", omitted.len()))]);
        }
    }

    pub(super) fn write_vip_line(&self, writer: &mut StyledWriter) {
        let vips = self.vips(Detail::Overview);
        write_by_state(writer, "VIPs:", vips.into_iter().map(|vip| (vip.name, vip.state)));
    }

    /// Writes a complete row for each address of each VIP, so that `grep` finds the owner of an address.
    pub(super) fn write_vips(&self, writer: &mut StyledWriter) {
        let mut rows = Vec::new();
        for vip in self.vips(Detail::List) {
            for (position, address) in vip.addresses.iter().enumerate() {
                let cells = vec![Cell::new(vip.name), Cell::new(address), vip.state.clone(), vip.age.clone()];
                let is_last = position + 1 == vip.addresses.len();
                rows.push(Row { cells, note: if is_last { vip.note.clone() } else { String::new() } });
            }
        }
        write_table(writer, &[Heading::text("VIP"), ADDRESS, STATE, AGE], rows);
    }

    fn vips(&self, detail: Detail) -> Vec<VipEntry<'a>> {
        let owned = self.status.vips.iter().map(|vip| self.owned_vip(vip, detail));
        let routed = self.status.routed_vips.iter().map(|vip| self.routed_vip(vip, detail));
        owned.chain(routed).collect()
    }

    fn owned_vip(&self, vip: &'a Vip, detail: Detail) -> VipEntry<'a> {
        let (level, location) = self.deliveries.location(vip);
        let note = if detail == Detail::List {
            vip.remark()
        } else {
            let notes = [
                vip.failing_monitor().map(|monitor| monitor.failure("there")),
                vip.moved_to.as_ref().map(|node| format!("pinned to {node}")),
                vip.unmanaged_at.as_ref().map(|node| format!("unmanaged on {node}")),
                vip.awaits.as_ref().map(|next| format!("moves to {} later: {}", next.node, next.why)),
            ];
            joined(notes, "; ").unwrap_or_default()
        };
        VipEntry {
            name: &vip.name,
            addresses: vip.address_texts(),
            state: Cell::coloured(level, location),
            age: self.age(vip.state_since()),
            note,
        }
    }

    fn routed_vip(&self, vip: &'a RoutedVip, detail: Detail) -> VipEntry<'a> {
        let level = vip.state.level().max(self.deliveries.of_vip(&vip.name).level());
        let share = format!("routed to {}", vip.share());
        VipEntry {
            name: &vip.name,
            addresses: vip.address_texts(),
            state: Cell::coloured(level, format!("{} here", vip.state.into_str())),
            age: self.age(Some(vip.since)),
            note: if detail == Detail::List { format!("{share}; {}", vip.remark()) } else { share },
        }
    }

    /// The services, worst first.
    pub(super) fn services_by_level(&self) -> Vec<&'a Service> {
        let mut services: Vec<&Service> = self.status.services.iter().collect();
        services.sort_by_cached_key(|service| {
            let worst_realserver = service.realservers.iter().map(Realserver::level).max();
            Reverse((self.deliveries.shown(service).level, worst_realserver))
        });
        services
    }

    /// Writes the first `max` services, and counts the others.
    pub(super) fn write_services(&self, writer: &mut StyledWriter, mut services: Vec<&Service>, max: usize) {
        let omitted = keep_first(&mut services, max);

        let headings = [
            Heading::text("SERVICE"),
            ADDRESS.optional(),
            STATE,
            Heading::number("READY"),
            OPEN,
            Heading::number("CONN/S").optional(),
        ];
        write_table(writer, &headings, services.iter().map(|service| self.service_row(service)).collect());

        if !omitted.is_empty() {
            let is_up = |service: &Service| self.deliveries.shown(service).level == Level::Good;
            let states = match omitted.iter().filter(|service| !is_up(service)).count() {
                0 => "all up".to_owned(),
                count => format!("{count} of them not up"),
            };
            let text = format!("and {} more services, {states}: `lvsd status --all`", omitted.len());
            writer.paragraph(&[Cell::new(text)]);
        }
    }

    fn service_row(&self, service: &Service) -> Row {
        let shown = self.deliveries.shown(service);
        let delivery = self.deliveries.of(service);
        // An unknown owner of the VIP may still reach the realservers.
        let is_local_view = delivery == Delivery::Unknown && !delivery.overrules(service);
        let first = first_address(service.address.split(", "));
        let address = match &service.protocol {
            ServiceProtocol::ChecksOnly => NO_VALUE.to_owned(),
            ServiceProtocol::FirewallMark => first,
            ServiceProtocol::Transport(_) => format!("{} {first}", service.protocol),
        };
        let open: u64 = service.realservers.iter().map(|realserver| open_at(service, realserver)).sum();
        let cells = vec![
            Cell::new(&service.name),
            Cell::new(address),
            Cell::coloured(shown.level, if is_local_view { "down here" } else { shown.state }),
            Cell::new(format!("{}/{}", service.serving, service.configured().count())),
            self.counter(service, &open.to_string()),
            self.counter(service, &new_connections(std::slice::from_ref(service))),
        ];
        let is_deleted = !service.is_only_checked() && delivery == Delivery::NotOffered;
        let note = if is_deleted { shown.reason.to_owned() } else { unusual_realservers(service) };
        Row { cells, note }
    }

    pub(super) fn write_realservers(&self, writer: &mut StyledWriter, services: &[Service]) {
        let headings = [
            Heading::text("REALSERVER"),
            ADDRESS.optional(),
            STATE,
            AGE,
            OPEN,
            Heading::number("WEIGHT").optional(),
            Heading::number("INACTIVE").optional(),
        ];
        let mut rows = Vec::new();
        for service in services {
            for realserver in service.realservers_by_level() {
                rows.push(self.realserver_row(service, realserver));
            }
        }
        write_table(writer, &headings, rows);
    }

    fn realserver_row(&self, service: &Service, realserver: &Realserver) -> Row {
        let cells = vec![
            Cell::new(realserver_name(&service.name, &realserver.name)),
            Cell::new(realserver.address.to_string()),
            Cell::coloured(realserver.level(), realserver.state.into_str()),
            self.age(Some(realserver.since)),
            self.counter(service, &open_at(service, realserver).to_string()),
            Cell::new(format!("{}/{}", realserver.effective_weight, realserver.weight)),
            self.counter(service, &realserver.inactive_everywhere.to_string()),
        ];
        // This compares the text, because daemons send the reason without its kind.
        let is_usual = realserver.reason == Reason::Passing.to_string();
        Row { cells, note: if is_usual { String::new() } else { realserver.reason.to_string() } }
    }

    fn age(&self, since: Option<Timestamp>) -> Cell {
        match since {
            Some(since) => Cell::new(short_age(self.now, since)),
            None => Cell::new(NO_VALUE),
        }
    }

    fn counter(&self, service: &Service, value: &str) -> Cell {
        Cell::new(if self.deliveries.lacks_counters(service) { NO_VALUE } else { value })
    }
}

/// A VIP with one owner, or a routed VIP.
struct VipEntry<'a> {
    name: &'a str,
    addresses: Vec<String>,
    state: Cell,
    age: Cell,
    note: String,
}

fn node_state(cluster: &Cluster, node: &Node) -> Cell {
    Cell::coloured(node.level(), cluster.state_of(node))
}

/// Writes names with their states, such as `Nodes: lb1 (dead), lb2 and lb3 (online)`.
fn write_by_state<'a>(
    writer: &mut StyledWriter,
    label: &str,
    objects: impl Iterator<Item = (&'a str, Cell)>,
) {
    let mut groups: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (name, state) in objects {
        groups.entry((Reverse(state.level), state.text)).or_default().push(name);
    }
    if groups.is_empty() {
        return;
    }
    let mut cells = vec![Cell::new(label)];
    for (position, ((Reverse(level), state), group)) in groups.iter().enumerate() {
        let comma = if position + 1 < groups.len() { "," } else { "" };
        cells.push(Cell::new(names(group)));
        cells.push(Cell { level: *level, ..Cell::new(format!("({state}){comma}")) });
    }
    writer.paragraph(&cells);
}

/// Removes and returns the entries after the first `max`. A single one stays, since its mention would take a line, too.
fn keep_first<T>(entries: &mut Vec<T>, max: usize) -> Vec<T> {
    if entries.len().saturating_sub(max) > 1 { entries.split_off(max) } else { Vec::new() }
}

/// Such as `192.0.2.10:80 +2`.
fn first_address<'a>(mut addresses: impl Iterator<Item = &'a str>) -> String {
    let first = addresses.next().unwrap_or(NO_VALUE);
    match addresses.count() {
        0 => first.to_owned(),
        more => format!("{first} +{more}"),
    }
}

/// Such as `2 realservers down, web3 draining`.
fn unusual_realservers(service: &Service) -> String {
    let mut names_by_state: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for realserver in service.realservers.iter().filter(|realserver| realserver.state != RealserverState::Up)
    {
        let state = if realserver.other_role { "in another role" } else { realserver.state.into_str() };
        names_by_state.entry(state).or_default().push(&realserver.name);
    }
    let phrases = names_by_state.iter().map(|(state, names)| match names[..] {
        [name] => format!("{name} {state}"),
        _ if names.len() == service.realservers.len() => format!("all {state}"),
        _ => format!("{} realservers {state}", names.len()),
    });
    phrases.collect::<Vec<_>>().join(", ")
}
