//! `keepalived.conf`.

mod checker;
mod preprocess;
mod routes;
mod syntax;
mod virtual_server;
mod vrrp;

use std::net::IpAddr;

use super::draft::{Draft, Node};
use super::hosts::Hosts;
use super::mail::MailSettings;
use super::source::{Error, Source};
use syntax::Directive;

/// Global settings that lvsd does not have, with an alternative.
const UNSUPPORTED: [(&str, &str); 13] = [
    ("lvs_timeouts", "write `tcp_timeout`, `tcp_fin_timeout` and `udp_timeout` in [host]"),
    ("startup_script", "use a unit of systemd that runs before lvsd"),
    ("shutdown_script", "use a unit of systemd"),
    ("net_namespace", "use `NetworkNamespacePath` in the unit of lvsd"),
    ("net_namespace_ipvs", "lvsd and IPVS are in the same network namespace"),
    ("static_ipaddress", "add these addresses to the network configuration of the system"),
    ("static_routes", "add these routes to the network configuration of the system"),
    ("static_rules", "add these rules to the network configuration of the system"),
    ("bfd_instance", "not supported: lvsd checks realservers and directors by other means"),
    ("interface_up_down_delays", "not supported: an interface without carrier is a fault at once"),
    ("nftables_ipvs", "not needed: each address has its own service"),
    ("SSL", "use `ca` of a monitor; client certificates are not supported"),
    ("vrrp_track_process", "not supported: use the results of health checks, or `ping`"),
];

pub(super) fn read(sources: &[Source], hosts: &Hosts, draft: &mut Draft) -> Result<(), Error> {
    let files = directors(sources, hosts, draft)?;
    let Some(first) = files.first() else { return Ok(()) };
    let globals = first.tree.iter().flat_map(|directive| match directive.name() {
        "global_defs" => directive.block.as_slice(),
        _ => std::slice::from_ref(directive),
    });
    let find = |name: &str| globals.clone().find(|directive| directive.name() == name);
    if let Some(recipients) = find("notification_email") {
        let server = find("smtp_server").map(|server| server.words.get(1..).unwrap_or_default().join(" "));
        let settings = MailSettings {
            from: find("notification_email_from").map(|from| from.argument(1)),
            server: server.as_deref(),
            every: None,
        };
        draft.add_mail_alert(&recipients.at, recipients.block.iter().map(Directive::name), settings);
    }
    for directive in globals {
        draft.note_unsupported(&UNSUPPORTED, &directive.at, directive.name(), directive.name());
    }
    virtual_server::read(&first.tree, hosts, draft);
    vrrp::read(&files, hosts, draft)
}

/// The configuration of one director.
struct Director {
    /// The name of its node, if there is a cluster.
    node: Option<String>,
    tree: Vec<Directive>,
}

/// Reads the configuration of each director. One file can be for all of them, with conditions for each.
fn directors(sources: &[Source], hosts: &Hosts, draft: &mut Draft) -> Result<Vec<Director>, Error> {
    let names: Vec<String> =
        draft.nodes.iter().filter(|node| !node.is_witness).map(|node| node.name.clone()).collect();
    let mut directors = Vec::new();
    let mut parse = |source: &Source, node: Option<&String>| -> Result<(), Error> {
        // By default, keepalived uses the first part of the host name.
        let id = node.map_or("", |name| name.split('.').next().unwrap_or_default());
        let lines = preprocess::preprocess(source, id, &mut draft.notes)?;
        directors.push(Director { node: node.cloned(), tree: syntax::parse(&lines)? });
        Ok(())
    };
    match sources {
        [source] if !names.is_empty() => names.iter().try_for_each(|name| parse(source, Some(name)))?,
        sources => {
            for (index, source) in sources.iter().enumerate() {
                parse(source, names.get(index))?;
            }
        }
    }
    if names.is_empty() && directors.len() > 1 {
        name_nodes(&mut directors, hosts, draft);
    }
    Ok(directors)
}

/// Finds names and addresses of the directors in their files.
fn name_nodes(directors: &mut [Director], hosts: &Hosts, draft: &mut Draft) {
    let nodes: Option<Vec<(String, IpAddr)>> = directors
        .iter()
        .map(|director| {
            let globals = director.tree.iter().find(|directive| directive.name() == "global_defs")?;
            let name = globals.value("router_id")?.to_lowercase();
            let mut instances = director.tree.iter().filter(|directive| directive.name() == "vrrp_instance");
            let source = instances.find_map(|instance| {
                instance.value("unicast_src_ip").or_else(|| instance.value("mcast_src_ip"))
            })?;
            Some((name, hosts.address(source)?))
        })
        .collect();
    let Some(nodes) = nodes else { return };
    for (director, (name, address)) in directors.iter_mut().zip(nodes) {
        director.node = Some(name.clone());
        draft.nodes.push(Node { name, links: vec![address], is_witness: false });
    }
}
