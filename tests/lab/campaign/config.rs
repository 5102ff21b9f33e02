//! Writes `lvsd.toml` for the current state of a scenario.

use std::time::Duration;

use harness::shared_host::Way;
use harness::three_directors::NAMES;
use harness::tokens;
use lvsd::config::edit;

use super::model::Model;
use super::scenario::{Form, Monitor, Scenario, Vip, second_link};
use super::{filler, hooks, provider};

pub(super) const INTERVAL: Duration = Duration::from_secs(1);
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const FALL: u32 = 2;
/// Also the value of `dampen`. The default would need more heartbeats, which are expensive in an emulated guest.
pub(super) const DEADTIME: Duration = Duration::from_secs(2);
/// The port of the program that the monitors of VIPs check.
pub(super) const PROGRAM_PORT: u16 = 7000;
/// The port of a program on each director that answers at the VIPs.
pub(super) const LOCAL_PORT: u16 = 9800;
pub(super) const WEBHOOK_PORT: u16 = 8080;
pub(super) const PAGERDUTY_PORT: u16 = 8081;

pub(super) fn file(model: &Model) -> String {
    let scenario = &model.scenario;
    let mut lines = if model.is_standalone { Vec::new() } else { cluster(scenario) };
    lines.extend(host(scenario));
    lines.extend(model.has_status_page.then(|| tokens::STATUS.to_owned()));
    lines.push(format!(
        "[[alert]]\non = ['down', 'up']\nwebhook = 'http://192.168.4.100:{WEBHOOK_PORT}/lvsd'"
    ));
    lines.push(format!("[[alert]]\non = ['down']\nwebhook = 'http://192.168.4.100:{PAGERDUTY_PORT}/lvsd'"));
    lines.push("format = 'pagerduty'\nrouting_key = 'campaign-key'".to_owned());
    lines.extend((0..scenario.vips.len()).flat_map(|index| vip(model, index)));
    lines.extend(model.services().flat_map(|index| service(scenario, index)));
    lines.extend(scenario.has_filler.then(filler::service));
    let file = lines.join("\n") + "\n";
    match &model.members {
        Some(nodes) if !model.is_standalone => {
            String::from_utf8(edit::with_nodes(file.as_bytes(), nodes).unwrap()).unwrap()
        }
        _ => file,
    }
}

fn cluster(scenario: &Scenario) -> Vec<String> {
    let node = |index: usize| {
        let second =
            if scenario.has_two_links { format!(", '{}'", second_link(index)) } else { String::new() };
        let role = if index < scenario.directors { "director" } else { "witness" };
        format!(
            "  {{ name = '{}', links = ['192.168.71.{}'{second}], role = '{role}' }},",
            NAMES[index],
            21 + index
        )
    };
    let mut lines = vec![format!(
        "[cluster]\nname = 'campaign'\nkeepalive = '{:?}'\ndeadtime = '{DEADTIME:?}'",
        DEADTIME / 4
    )];
    lines.push(format!("nodes = [\n{}\n]", (0..scenario.nodes()).map(node).collect::<Vec<_>>().join("\n")));
    lines.extend(scenario.gateway.iter().map(|gateway| format!("tie_break = {{ gateway = '{gateway}' }}")));
    if scenario.has_ping_host {
        lines.push(format!("ping = {{ hosts = ['192.168.71.1'], dampen = '{DEADTIME:?}' }}"));
    }
    lines
}

fn host(scenario: &Scenario) -> Vec<String> {
    let Scenario { has_firewall, has_masquerade, .. } = *scenario;
    // Idle clients must outlast a run.
    let mut lines = vec!["[host]\ntcp_timeout = '1h'\nudp_timeout = '1h'".to_owned()];
    lines.extend(scenario.has_tcx.then(|| "tcx = true".to_owned()));
    if has_firewall || has_masquerade {
        lines.push(format!("# stateful firewall: {has_firewall}; masquerade rule: {has_masquerade}"));
        // docs/guides/firewalls.md asks for these keys.
        let has_nat = scenario.services.iter().any(|it| it.way == Way::Nat);
        lines.push(if has_nat { "conntrack = true" } else { "notrack = true" }.to_owned());
    }
    lines
}

fn vip(model: &Model, index: usize) -> Vec<String> {
    let (vip, addresses) = (&model.scenario.vips[index], model.scenario.vip_addresses(index));
    let mut lines = vec![format!("[[vip]]\nname = 'vip{index}'")];
    lines.extend(vip.has_redundancy_timeout.then(|| "redundancy_timeout = '5s'".to_owned()));
    if vip.is_routed {
        lines.push(format!("addresses = {addresses:?}\nrouted = true\nwithdraw_delay = '2s'"));
        return lines;
    }
    let prefixes: Vec<_> =
        addresses.iter().map(|it| format!("{it}/{}", if it.contains(':') { 64 } else { 24 })).collect();
    let interface = if vip.has_auto_interface { "auto" } else { "eth0" };
    lines.push(format!("addresses = {prefixes:?}\ninterface = '{interface}'"));
    lines.extend(vip.skips_arp_probe.then(|| "arp_probe = false".to_owned()));
    // All VIPs share the route. The latest release does not know these keys.
    if std::env::var_os("LVSD_CAMPAIGN_RELEASE").is_none() {
        lines.push("routes = [{ to = '10.99.0.0/16', via = '192.168.71.1', table = 99 }]".to_owned());
        lines.push(format!("rules = [{{ to = '10.99.{index}.0/24', table = 99 }}]"));
    }
    if !model.is_standalone {
        lines.extend(vip.preferred.map(|node| format!("prefer = {{ {} = 200 }}", NAMES[node])));
        lines.extend(vip.is_sticky.then(|| "stickiness = 1000".to_owned()));
        lines.extend(vip.with.map(|leader| format!("with = 'vip{leader}'")));
        lines.extend(vip.has_provider.then(|| provider::KEYS.to_owned()));
        lines.extend(vip.has_hooks.then(|| hooks::KEYS.to_owned()));
        lines.extend(vip_monitors(&model.scenario, vip, &addresses[0]));
    }
    lines
}

fn vip_monitors(scenario: &Scenario, vip: &Vip, address: &str) -> Option<String> {
    let times = format!("interval = '{INTERVAL:?}', timeout = '{TIMEOUT:?}', fall = {FALL}");
    let mut monitors = Vec::new();
    if scenario.monitor.is_some() && vip.with.is_none() {
        let required = scenario.monitor != Some(Monitor::Preferred);
        let stateless = if scenario.monitor == Some(Monitor::Stateless) { ", stateless = true" } else { "" };
        monitors.push(format!(
            "{{ type = 'tcp', address = '127.0.0.1', port = {PROGRAM_PORT}, {times}, required = {required}{stateless} }}"
        ));
    }
    if vip.has_link_monitor {
        monitors.push(format!("{{ type = 'link', interface = 'lo', {times} }}"));
    }
    if vip.has_owner_monitor {
        monitors.push(format!(
            "{{ type = 'tcp', address = '{address}', port = {LOCAL_PORT}, {times}, owner_only = true }}"
        ));
    }
    (!monitors.is_empty()).then(|| format!("monitor = [{}]", monitors.join(", ")))
}

fn service(scenario: &Scenario, index: usize) -> Vec<String> {
    let service = &scenario.services[index];
    let mut lines = vec![format!("[[service]]\nname = '{}'", service.name)];
    lines.push(match scenario.vip_addresses(service.vip).len() {
        1 => format!("vip = 'vip{}'", service.vip),
        _ => format!("address = '{}'", scenario.service_address(service)),
    });
    let (port, further) = (service.port, 8100 + 100 * index);
    lines.push(match service.form {
        Form::List => format!("port = [{port}, {further}]"),
        Form::Range => format!("port = [{port}, '{further}-{}']", further + 99),
        Form::Single | Form::Protocols => format!("port = {port}"),
    });
    lines.push(format!("scheduler = '{}'", service.scheduler));
    let has_protocols = service.form == Form::Protocols;
    let keys = [
        (service.way == Way::Dr, "forward = 'dr'"),
        (service.way == Way::Tunnel, "forward = 'tun'"),
        (service.way == Way::Nat, "forward = 'nat'"),
        (service.way == Way::SourceNat, "forward = 'nat'\nsource_nat = true"),
        (service.is_udp && !has_protocols, "protocol = 'udp'"),
        (service.is_udp && has_protocols, "protocol = ['tcp', 'udp']"),
        (!service.is_udp && has_protocols && service.way == Way::SourceNat, "ftp = true"),
        (service.is_persistent, "persistent = '1h'"),
        (service.quiesces, "on_failure = 'quiesce'"),
        (service.drains, "drain_timeout = '1h'"),
        (!service.drains, "drain_timeout = '0s'"),
    ];
    lines.extend(keys.iter().filter(|(applies, _)| *applies).map(|(_, key)| (*key).to_owned()));
    lines.extend(
        scenario.fallback(index).map(|it| format!("fallback = '{}'", scenario.realserver_address(it))),
    );

    let times = format!("interval = '{INTERVAL:?}', timeout = '{TIMEOUT:?}', fall = {FALL}");
    let check = if service.is_udp { "type = 'udp', send = '?', matches = '.'" } else { "type = 'tcp'" };
    let direct =
        service.health_port.map_or_else(|| check.to_owned(), |port| format!("type = 'tcp', port = {port}"));
    lines.push(format!("monitor = [\n  {{ {direct}, {times} }},"));
    lines.extend(service.is_checked_via_vip.then(|| format!("  {{ {check}, via = 'vip', {times} }},")));
    lines.push("]\nrealservers = [".to_owned());
    for index in scenario.pool(index).filter(|it| scenario.realservers[*it].is_in_file) {
        let (realserver, address) = (&scenario.realservers[index], scenario.realserver_address(index));
        lines.push(format!(
            "  {{ name = '{}', address = '{address}', weight = {} }},",
            realserver.name, realserver.weight
        ));
    }
    lines.push("]".to_owned());
    lines
}
