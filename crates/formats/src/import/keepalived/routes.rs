//! `virtual_routes` and `virtual_rules` become `routes` and `rules` of the VIP. What these keys cannot express becomes a command in
//! `on_acquire` and `on_release`.

mod commands;
mod route;
mod rule;
mod syntax;

use crate::document::Value;
use crate::import::directive::Directive;
use crate::import::draft::Group;
use crate::import::machine::Machine;
use commands::Commands;
use route::Routes;

/// Adds the routes and rules of the VRRP `instances` to the group of their addresses.
pub(super) fn add(instances: &[&Directive], group: &mut Group, machine: &Machine, is_cluster: bool) {
    let blocks: Vec<&Directive> = instances
        .iter()
        .flat_map(|instance| ["virtual_routes", "virtual_rules"].map(|name| instance.block.all(name)))
        .flatten()
        .collect();

    let has_ipv6 = group.addresses.iter().any(|address| address.net.addr().is_ipv6());
    let mut routes = Routes::new(&group.addresses);
    let mut rules = Vec::new();
    let mut commands = Commands::default();
    for (block, line) in blocks.iter().flat_map(|block| block.block.iter().map(move |line| (block, line))) {
        let is_route = block.name() == "virtual_routes";
        if let Some(reason) = syntax::refusal(line, is_route) {
            line.leave_out(reason);
            continue;
        }
        let words = syntax::arguments(line);
        if is_route && let Some(route) = words.as_ref().and_then(|words| routes.parse(words)) {
            routes.add(route, line);
        } else if !is_route
            && let Some(rule) = words.as_ref().and_then(|words| rule::parse(words, rules.len(), has_ipv6))
        {
            rules.push(rule);
        } else if !is_cluster {
            line.leave_out(
                "lvsd's keys cannot express this: write it into the network configuration of the system",
            );
        } else if let Some(words) = words {
            line.note(
                "lvsd's keys cannot express this, so `on_acquire` adds it once, and lvsd does not repair it",
            );
            commands.add(is_route, &words.join(" "));
        } else {
            line.leave_out("add commands for this to `on_acquire` and `on_release`");
        }
    }

    for (key, tables) in [("routes", routes.into_tables()), ("rules", rules)] {
        if !tables.is_empty() {
            group.routing.set(key, Value::from_iter(tables));
        }
    }
    if let Some(first) = blocks.first() {
        commands.add_hooks(first, &mut group.hooks, machine);
    }
}
