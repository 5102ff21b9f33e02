//! `virtual_routes` and `virtual_rules` become `routes` and `rules` of the VIP. What these keys cannot express becomes a command in
//! `on_acquire` and `on_release`.

use std::net::IpAddr;

use config::VipRule;
use ipnet::IpNet;

use crate::document::{Keys, Value};
use crate::import::directive::Directive;
use crate::import::draft::Group;
use crate::import::machine::Machine;
use crate::import::programs::Command;

/// Adds the routes and rules of the VRRP `instances` to the group of their addresses.
pub(super) fn add(instances: &[&Directive], group: &mut Group, machine: &Machine) {
    let blocks: Vec<&Directive> = instances
        .iter()
        .flat_map(|instance| ["virtual_routes", "virtual_rules"].map(|name| instance.block.all(name)))
        .flatten()
        .collect();

    let mut routes = Vec::new();
    let mut rules = Vec::new();
    let mut commands = Commands::default();
    for (block, line) in blocks.iter().flat_map(|block| block.block.iter().map(move |line| (block, line))) {
        let Some(words) = arguments(line) else {
            line.leave_out("add commands for this to `on_acquire` and `on_release`");
            continue;
        };
        let is_route = block.name() == "virtual_routes";
        if is_route && let Some(route) = route(&words, group) {
            add_route(&mut routes, route, line);
        } else if !is_route && let Some(rule) = rule(&words, rules.len()) {
            rules.push(rule);
        } else {
            line.note(
                "lvsd's keys cannot express this, so `on_acquire` adds it once, and lvsd does not repair it",
            );
            commands.add(is_route, &words.join(" "));
        }
    }

    for (key, tables) in [("routes", routes), ("rules", rules)] {
        if !tables.is_empty() {
            group.routing.set(key, Value::from_iter(tables));
        }
    }
    add_hooks(&blocks, &commands, &mut group.hooks, machine);
}

/// Unlike keepalived, lvsd never puts a route in front of another with the same destination, table and metric.
fn add_route(routes: &mut Vec<Keys>, route: Keys, line: &Directive) {
    let has_same_place =
        |other: &Keys| ["to", "table", "metric"].iter().all(|key| other.get(key) == route.get(key));
    let is_ipv6 = |keys: &Keys| keys.get("via").is_some_and(|via| via.to_string().contains(':'));
    if let Some(earlier) =
        routes.iter().find(|other| has_same_place(other) && is_ipv6(other) == is_ipv6(&route))
    {
        if *earlier != route {
            line.leave_out("an earlier route has the same destination; add this one with another `metric`");
        }
        return;
    }

    let is_default =
        ["default", "0.0.0.0/0", "::/0"].iter().any(|to| route.get("to") == Some(&Value::from(*to)));
    if is_default && !route.has("table") && !route.has("metric") {
        line.note("lvsd does not displace a default route of the host: give that route a higher metric, if there is one");
    }
    routes.push(route);
}

/// Converts the arguments of `ip route`. Returns `None` if lvsd's keys cannot express the route.
fn route(words: &[&str], group: &Group) -> Option<Keys> {
    let mut to = None;
    let mut via = None;
    let mut interface = None;
    let mut options = Keys::default();
    let mut words = words.iter().copied();
    while let Some(word) = words.next() {
        match word {
            "to" => {}
            "via" => via = Some(words.next()?.parse::<IpAddr>().ok()?),
            "dev" => interface = Some(words.next()?),
            "src" => options.set("source", words.next()?.parse::<IpAddr>().ok()?.to_string()),
            "metric" => options.set("metric", words.next()?.parse::<u32>().ok()?),
            "table" => options.set("table", table(words.next()?)?),
            "onlink" => options.set("onlink", true),
            "default" | "default6" if to.is_none() => to = Some(word),
            _ if to.is_none() && network(word).is_some() => to = Some(word),
            _ => return None,
        }
    }

    let to = match to? {
        "default" if via.is_some() => "default".to_owned(),
        "default" => "0.0.0.0/0".to_owned(),
        "default6" => "::/0".to_owned(),
        to => network(to)?.to_string(),
    };
    // Without `dev`, the kernel finds the gateway's interface, whereas lvsd takes the VIP's.
    let neighbour = group.addresses.iter().find(|address| via.is_some_and(|via| address.net.contains(&via)));
    let interface = interface.or_else(|| neighbour.map(|address| address.interface.as_str()))?;
    let is_vip_interface = group.addresses.iter().all(|address| address.interface == interface);
    let mut keys = Keys::default()
        .with("to", to)
        .with_some("via", via.map(|via| via.to_string()))
        .with_some("interface", (!is_vip_interface).then_some(interface));
    keys.extend(&options);
    Some(keys)
}

/// Without a priority, a rule precedes the `earlier` rules, as with ip(8).
fn rule(words: &[&str], earlier: usize) -> Option<Keys> {
    let mut keys = Keys::default();
    for pair in words.chunks(2) {
        match *pair {
            ["from" | "to", "all"] => {}
            [key @ ("from" | "to"), net] => keys.set(key, network(net)?.to_string()),
            ["fwmark", mark] => keys.set("fwmark", mark.parse::<u32>().ok().filter(|mark| *mark > 0)?),
            ["table" | "lookup", number] => keys.set("table", table(number)?),
            ["priority" | "preference" | "pref" | "order", number] => {
                keys.set("priority", number.parse::<u32>().ok().filter(|number| *number > 0)?);
            }
            _ => return None,
        }
    }
    if !keys.has("priority") && earlier > 0 {
        let offset = earlier.try_into().ok()?;
        keys.set("priority", VipRule::DEFAULT_PRIORITY.checked_sub(offset)?);
    }
    keys.has("table").then_some(keys)
}

fn network(word: &str) -> Option<IpNet> {
    let net = config::address::network(word).or_else(|| word.parse::<IpAddr>().ok().map(IpNet::from));
    net.map(|net| net.trunc())
}

fn table(word: &str) -> Option<Value> {
    match word.parse::<u32>() {
        Ok(0 | 255) => None,
        Ok(number) => Some(number.into()),
        Err(_) => (word == "main").then(|| word.into()),
    }
}

/// Commands of ip(8).
#[derive(Default)]
struct Commands {
    acquire: Vec<String>,
    release: Vec<String>,
}

impl Commands {
    fn add(&mut self, is_route: bool, arguments: &str) {
        let family = if arguments.contains(':') { " -6" } else { "" };
        if is_route {
            self.acquire.push(format!("ip{family} route replace {arguments}"));
            self.release.push(format!("ip{family} route del {arguments}"));
        } else {
            let delete = format!("ip{family} rule del {arguments}");
            self.acquire.push(format!("{{ {delete}; ip{family} rule add {arguments}; }}"));
            self.release.push(delete);
        }
    }
}

fn add_hooks(
    blocks: &[&Directive],
    Commands { acquire, release }: &Commands,
    hooks: &mut Keys,
    machine: &Machine,
) {
    if acquire.is_empty() {
        return;
    }
    let Some(first) = blocks.first() else { return };
    // End with `true`, so that `on_release` does not fail if a route is already gone.
    let release = format!("{}; true", release.join("; "));
    for (key, script) in [("on_acquire", acquire.join(" && ")), ("on_release", release)] {
        if hooks.has(key) {
            first.note(format!(
                "it is not in `{key}`, since a VIP has one such program: add `{script}` to that one"
            ));
        } else {
            let command = Command::new(vec!["/bin/sh".to_owned(), "-c".to_owned(), script], Some("root"));
            machine.programs.set_hook(hooks, key, first, &command);
        }
    }
}

/// Converts a route or rule to arguments for ip(8). `None` if the line has keepalived-only options or shell metacharacters.
fn arguments(line: &Directive) -> Option<Vec<&str>> {
    let words = line.words_from(0).iter().map(String::as_str).filter(|word| *word != "no_track");
    let is_known = |word: &str| {
        !["or", "track_group", "weight"].contains(&word)
            && word.chars().all(|c| c.is_ascii_alphanumeric() || "./:_-".contains(c))
    };
    words.map(|word| is_known(word).then_some(if word == "gw" { "via" } else { word })).collect()
}
