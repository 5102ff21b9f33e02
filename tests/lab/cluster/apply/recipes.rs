//! Changes each value of the six recipes in turn, and applies the file under traffic. Only `scripts/test --long` runs these tests.

mod client;
mod mutations;
mod servers;
mod site;

use std::collections::BTreeMap;

use harness::add_to_summary;
use harness::realserver::Forward;
use harness::responder::Responder;
use socket2::Protocol;

use crate::realservers::monitors::tls::Authority;
use client::{Connections, Request, Traffic};
use mutations::{Mutation, mutations};
use site::Site;

/// The changes that can stop clients with status 0, each with its words under "What lvsd cannot know" in `docs/rules/changes.md`.
const UNKNOWABLE: [(&str, &str); 2] = [
    ("vip.0.interface = \"eth1\"", "another interface with a carrier"),
    ("vip.0.monitor.role = \"replica\"", "`role = \"replica\"`"),
];

/// The requests to one port that a change may cost if it [can interrupt clients](Mutation::may_interrupt). All other changes may cost none.
const MAX_FAILURES: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Refused,
    Reverted,
    Harmless,
    /// The client has lost connections, or at most [`MAX_FAILURES`] requests to each port.
    BriefInterruption,
    /// Clients are served at the new address, or at the ports and protocols that stay in the file.
    Intended,
    /// An outage with status 0 that the manual explains.
    Unknowable,
    OutageWithStatus0,
    /// The command has failed, but the former file or its service is not back.
    NotUndone,
    /// A valid file that would have served the client was refused or reverted.
    FalseAlarm,
}

fn is_explained(mutation: &Mutation) -> bool {
    let manual = include_str!("../../../../docs/rules/changes.md");
    let (_, limits) = manual.split_once("### What lvsd cannot know").unwrap();
    UNKNOWABLE.iter().any(|(change, words)| mutation.to_string() == *change && limits.contains(words))
}

/// Also returns the output of the command.
fn apply(site: &Site, mutation: &Mutation, requests: &[Request], traffic: &[Traffic]) -> (Effect, String) {
    for port in traffic {
        port.take_failures();
    }
    let connections = Connections::open(&site.client, site.vip, requests);
    let director = &site.directors[0];
    let output = director.lvsd(director.apply_command(&mutation.file, "").split(' '));
    let mut text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if !output.status.success() {
        let is_undone = director.file() == site.file && client::is_served(&site.client, site.vip, requests);
        let effect = if !is_undone {
            Effect::NotUndone
        } else if !mutation.may_be_rejected() && site.is_valid(&mutation.file) {
            Effect::FalseAlarm
        } else if text.contains("returned to the former file") {
            Effect::Reverted
        } else if connections.lost(|_| true) > 0 {
            Effect::NotUndone
        } else {
            Effect::Refused
        };
        return (effect, text);
    }

    let vip = mutation.new_vip().unwrap_or(site.vip);
    let is_offered = |request: &Request| !mutation.withdraws(request.protocol(), request.port());
    let offered: Vec<_> = requests.iter().copied().filter(is_offered).collect();
    site.forget_neighbours();
    let is_served = !offered.is_empty() && client::stays_served(&site.client, vip, &offered);
    let kept_ports = traffic.iter().filter(|port| vip == site.vip && is_offered(&port.request));
    let failures = kept_ports.map(Traffic::take_failures).max().unwrap_or_default();
    let lost = connections.lost(|request| vip == site.vip && is_offered(request));
    text = format!("{text}{failures} requests to one port failed, and {lost} connections were lost");
    let allowed_failures = if mutation.may_interrupt() { MAX_FAILURES } else { 0 };
    let is_harmed = failures > allowed_failures || (lost > 0 && !mutation.renames_vip());
    let effect = if !is_served || is_harmed {
        if is_explained(mutation) { Effect::Unknowable } else { Effect::OutageWithStatus0 }
    } else if failures + lost > 0 {
        Effect::BriefInterruption
    } else if vip == site.vip && offered.len() == requests.len() {
        Effect::Harmless
    } else {
        Effect::Intended
    };
    if failures + lost > 0 {
        let recipe = site.recipe;
        add_to_summary(&format!(
            "recipe {recipe}, {mutation}: {effect:?}, failed requests to one port: {failures}, lost connections: {lost}\n"
        ));
    }
    (effect, text)
}

fn change_each_value(site: &mut Site, requests: &[Request]) {
    site.start();
    site.until_healthy(requests);
    assert!(site.is_valid(&site.file));
    let traffic: Vec<_> =
        requests.iter().map(|request| Traffic::start(&site.client, site.vip, *request)).collect();
    let mut counts: BTreeMap<Effect, usize> = BTreeMap::new();
    let mut failures = Vec::new();
    for mutation in mutations(&site.file) {
        let (effect, output) = apply(site, &mutation, requests, &traffic);
        println!("{mutation}: {effect:?}");
        *counts.entry(effect).or_default() += 1;
        if matches!(effect, Effect::OutageWithStatus0 | Effect::NotUndone | Effect::FalseAlarm) {
            failures.push(format!("{mutation}: {effect:?}\n{output}"));
        }
        if site.directors[0].file() != site.file {
            site.directors[0].apply(&site.file, "--force");
        }
        if effect != Effect::Refused {
            site.until_healthy(requests);
        }
    }
    add_to_summary(&format!("changed values of the recipe {}: {counts:?}\n", site.recipe));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(counts.contains_key(&Effect::Harmless), "no file was accepted");
}

#[test]
fn web() {
    let mut site = Site::new("web");
    let _servers = [220, 221].map(|host| {
        Responder::for_streams(
            Protocol::TCP,
            &site.realserver(host, Forward::Dr),
            ["0.0.0.0:80", "0.0.0.0:443"],
        )
    });
    change_each_value(&mut site, &[Request::Http(80), Request::Http(443)]);
}

#[test]
fn dns() {
    let mut site = Site::new("dns");
    let _servers = [230, 231].map(|host| {
        let node = site.realserver(host, Forward::Dr);
        servers::dns(&node, [192, 0, 2, host].into());
        servers::dns(&node, site.vip);
        Responder::for_streams(Protocol::TCP, &node, ["0.0.0.0:53"])
    });
    change_each_value(&mut site, &[Request::Dns, Request::Http(53)]);
}

#[test]
fn mail() {
    let mut site = Site::new("mail");
    let (authority, certificate) = Authority::new("mail", site.nodes[0].directory());
    site.directors[0].set_env("SSL_CERT_FILE", &certificate);
    for host in [240, 241] {
        servers::mail(&site.realserver(host, Forward::Dr), authority.server("mail.example.com"));
    }
    change_each_value(&mut site, &[Request::Smtp(25), Request::Smtp(587), Request::Tls(993)]);
}

#[test]
fn kubernetes() {
    let mut site = Site::new("kubernetes");
    let _servers = [31, 32, 33].map(|host| {
        Responder::for_streams(Protocol::TCP, &site.realserver(host, Forward::Nat), ["0.0.0.0:6443"])
    });
    change_each_value(&mut site, &[Request::Http(6443)]);
}

#[test]
fn haproxy() {
    let mut site = Site::new("haproxy");
    let _proxies = [0, 1].map(|index| {
        servers::systemd_with_haproxy(&mut site.directors[index]);
        Responder::for_streams(Protocol::TCP, &site.nodes[index], ["0.0.0.0:80"])
    });
    change_each_value(&mut site, &[Request::Http(80)]);
}

#[test]
fn database() {
    let mut site = Site::new("database");
    let _servers = servers::Postgresql::start(&site.nodes[0], &site.nodes[1]);
    change_each_value(&mut site, &[Request::Write]);
}
