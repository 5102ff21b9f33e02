//! Writes a draft as `lvsd.toml`.

mod check;
mod service;

use std::collections::{BTreeSet, HashMap};

use config::text;
use indexmap::IndexMap;
use itertools::Itertools;

use super::group::{self, Vip};
use super::names::{self, Names};
use super::{Draft, pools, port_lists, vip_services};
use crate::document::{Comment, Keys, Section, Value};
use crate::import::source::{Location, Notes};
use check::Origins;

impl Draft {
    /// Returns the generated `lvsd.toml` and all import notes. `first` is the first imported file.
    pub(in crate::import) fn render(mut self, title: &str, first: &Location) -> (String, Notes) {
        let sections = self.sections(first);
        let needless = self
            .needless
            .iter()
            .map(|(reason, names)| format!("Not needed: {}. {reason}.", names.iter().join(", ")));
        let comments =
            [title].into_iter().chain(self.comments.iter().copied()).map(str::to_owned).chain(needless);
        let mut file: String =
            comments.flat_map(|comment| [Comment(&comment).to_string(), "\n".to_owned()]).collect();
        let mut lines = file.lines().count();
        let mut origins = Origins::new(first);
        for (at, section) in &sections {
            let table = format!("\n{section}");
            if table.lines().any(|line| !line.starts_with('#') && text::find_raw(line).is_some()) {
                self.notes.add(at, section.header, "a value is not UTF-8, and was read as Latin-1: check it");
            }
            origins.add(lines, at, section);
            lines += table.lines().count();
            file.push_str(&table);
        }
        let file = text::readable(&file);
        if file.len() > config::MAX_BYTES {
            let advice =
                "lvsd refuses it, since the limit is 16 MiB: move realservers into a [[pool]] or a `file`";
            self.notes.add(first, "the result", advice);
        }
        origins.check(&file, &mut self.notes);
        (file, self.notes)
    }

    /// Returns the TOML tables, each with the source location that it was converted from.
    fn sections(&mut self, first: &Location) -> Vec<(Location, Section)> {
        self.nodes.sort_by_key(|node| node.is_witness);
        let directors = self.is_cluster().then(|| self.directors());
        let mut used_vip_names = Names::default();
        if let Some(directors) = &directors {
            group::fit_limit(&mut self.groups, directors, &mut self.notes);
        }
        let sets = self.keep_together();
        let mut leaders = HashMap::new();
        let mut vips = Vec::new();
        for (group, set) in self.groups.drain(..).zip(sets) {
            let leader = leaders.entry(set).or_default();
            vips.extend(group.into_vips(leader, directors.as_deref(), &mut used_vip_names, &mut self.notes));
        }
        let vip_names = vip_services::merge(&mut self.services, &vips);
        port_lists::join(&mut self.services, &vip_names);

        let mut sections = Vec::new();
        if let Some(section) = self.cluster_section() {
            sections.push((first.clone(), section));
        }
        sections.extend(vips.iter().map(|vip| (vip.at.clone(), vip_section(vip))));
        let mut used_pool_names = Names::default();
        let mut pool_names = HashMap::new();
        for (name, pool) in pools::shared(&self.services) {
            let unique = used_pool_names.unique(name);
            sections.push((pool.first.at.clone(), service::pool(&unique, &pool)));
            pool_names.insert(name, unique);
        }

        let service_names = names::of_services(&self.services);
        let mut providers: HashMap<&String, Vec<&String>> = HashMap::new();
        for (service, name) in self.services.iter().zip(&service_names) {
            for provided in &service.provides {
                providers.entry(provided).or_default().push(name);
            }
        }
        for (service, name) in self.services.iter().zip(&service_names) {
            let mut depends: BTreeSet<&String> = BTreeSet::new();
            for needed in &service.depends {
                match providers.get(needed) {
                    Some(names) => depends.extend(names.iter().filter(|other| **other != name)),
                    None => self.notes.add(
                        &service.at,
                        format!("depend {needed}"),
                        "left out: that service is not imported",
                    ),
                }
            }
            let vip = service.id.and_then(|id| vip_names.get(&id));
            let pool = service.pool.as_deref().and_then(|pool| pool_names.get(pool));
            let mut section = service::service(service, name, vip, pool);
            if !depends.is_empty() {
                section.keys.set("depends", Value::texts(depends));
            }
            sections.push((service.at.clone(), section));
        }

        sections.extend(self.alert_sections(&service_names));
        for (header, keys) in [("[downtime]", &self.downtime), ("[host]", &self.host)] {
            if !keys.is_empty() {
                sections.push((first.clone(), Section::of(header, keys.clone())));
            }
        }
        sections
    }

    fn cluster_section(&self) -> Option<Section> {
        if !self.is_cluster() {
            return None;
        }
        let nodes = self.nodes.iter().map(|node| {
            Keys::default()
                .with("name", node.name.as_str())
                .with("links", Value::texts(&node.links))
                .with_some("role", node.is_witness.then_some("witness"))
        });
        let comment = "`lvsd migrate` gives all nodes this file, and creates the keys that sign heartbeats in the file `authkeys` next to it.";
        let keys = Keys::default().with("name", "lvs").with("nodes", nodes.collect::<Value>());
        let mut section = Section { header: "[cluster]", comments: vec![comment.to_owned()], keys };
        section.keys.extend(&self.cluster);
        if !self.ping_hosts.is_empty() {
            let ping = Keys::default().with("hosts", Value::texts(&self.ping_hosts));
            section.keys.set("ping", ping.with_some("dampen", self.dampen));
        }
        if self.nodes.len() == 2 {
            let by_gateway =
                self.gateway.map(|gateway| Keys::default().with("gateway", gateway.to_string()).into());
            let by_ping = (!self.ping_hosts.is_empty()).then(|| Value::from("ping"));
            section.keys.set_if_some("tie_break", by_gateway.or(by_ping));
        }
        Some(section)
    }

    /// Returns the `[[alert]]` tables, merging equal alerts. `names` has the name of each service.
    fn alert_sections(&self, names: &[String]) -> Vec<(Location, Section)> {
        let global_alerts = self.alerts.iter().map(|alert| (alert, None));
        let service_alerts = self
            .services
            .iter()
            .zip(names)
            .flat_map(|(service, name)| service.alerts.iter().map(move |alert| (alert, Some(name))));
        let mut alerts: IndexMap<&Keys, (&Location, BTreeSet<Option<&String>>)> = IndexMap::new();
        for ((at, keys), service) in global_alerts.chain(service_alerts) {
            let (_, services) = alerts.entry(keys).or_insert((at, BTreeSet::new()));
            services.insert(service);
        }

        let sections = alerts.into_iter().map(|(keys, (at, services))| {
            // A global alert has `None` among its services, and so gets no `services` key.
            let services: Option<Value> = services.into_iter().map(Option::<&String>::cloned).collect();
            (at.clone(), Section::of("[[alert]]", keys.clone().with_some("services", services)))
        });
        sections.collect()
    }
}

fn vip_section(vip: &Vip) -> Section {
    let mut keys = Keys::default()
        .with("name", vip.name.as_str())
        .with("addresses", Value::texts(&vip.addresses))
        .with("interface", vip.interface.as_str());
    keys.extend(&vip.keys);
    Section::of("[[vip]]", keys)
}
