//! `lvsd connections`: the kernel's connection table, with the daemon's names.

mod index;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::Args;
use healthcheck::NAT_SOURCES;
use ipnet::IpNet;
use ipvs::{ConnectionEntry, Protocol};
use jiff::Timestamp;
use lvsd::cluster::sync::is_dummy;
use lvsd::director::{ConnectionNames, NamedDestination};
use lvsd::kernel::connection_table::{self, CONNECTIONS};
use lvsd::realservers::names::is_named;
use lvsd::status::usage::ForwardingRole;
use lvsd::support::format::listed;
use serde::Serialize;

use super::client::{TIMEOUT, converse, within};
use super::names;
use super::output::{print_json, print_remark, style};
use index::Index;

/// How many names a message lists.
const MAX_NAMES: usize = 20;
const TITLES: [&str; 8] =
    ["service", "realserver", "client", "protocol", "vip", "destination", "state", "expires"];
/// The columns that a narrow terminal omits, in this order.
const OPTIONAL: [&str; 5] = ["vip", "destination", "protocol", "expires", "service"];
/// The space between two columns.
const GAP: usize = 2;

#[derive(Args)]
pub(super) struct Options {
    /// Only those of this service.
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Only those to this realserver: its name, SERVICE/REALSERVER, or its address.
    #[arg(long, value_name = "NAME")]
    realserver: Option<String>,
    /// Only those from this address or network.
    #[arg(long, value_name = "ADDRESS[/LENGTH]", value_parser = network)]
    client: Option<IpNet>,
    /// Also list closed and half-closed connections, which the kernel keeps for up to two minutes.
    #[arg(long)]
    all: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

fn network(text: &str) -> Result<IpNet, &'static str> {
    let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    network.map_err(
        |_| "write an address without a port, such as 198.51.100.7, or a network, such as 198.51.100.0/24",
    )
}

#[derive(Serialize)]
struct Listing<'a> {
    read_at: Timestamp,
    /// Whether a repeated pass over the table has found nothing new.
    complete: bool,
    /// The selected services whose packets go to another director.
    standby_for: Vec<&'a str>,
    connections: Vec<Connection<'a>>,
    /// Whether `--all` would list more.
    #[serde(skip)]
    omits_closed: bool,
}

/// The order of the fields is the order of the lines.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Connection<'a> {
    service: Option<&'a str>,
    realserver: Option<&'a str>,
    client: SocketAddr,
    /// `None` for the persistence template of a firewall mark, like `vip`.
    protocol: Option<&'static str>,
    vip: Option<SocketAddr>,
    destination: SocketAddr,
    state: String,
    expires_seconds: u32,
}

pub(super) fn connections(socket: &Path, mut options: Options) -> anyhow::Result<ExitCode> {
    if let Some(name) = options.realserver {
        let query = names::realserver(options.service, name)?;
        options.service = query.service;
        options.realserver = Some(query.realserver);
    }
    let names: ConnectionNames =
        converse(socket, async |daemon| within(TIMEOUT, daemon.get("/v1/connections/names", &())).await)?;
    let namespaces = names.namespace.zip(connection_table::namespace());
    ensure!(
        namespaces.is_none_or(|(daemon, command)| daemon == command),
        "the daemon at {} has another network namespace, and so other connections; run the command in its namespace or container",
        socket.display()
    );
    options.check_names(&names.destinations)?;

    let listing = options.list(&names).with_context(|| format!("cannot read {CONNECTIONS}"))?;
    if !listing.standby_for.is_empty() {
        let services = listed(&listing.standby_for, MAX_NAMES);
        print_remark(format_args!(
            "note: this director does not forward for {services}, and has at most copies; `lvsd status` \
             shows who has the VIP"
        ));
    }
    if !listing.complete {
        print_remark(
            "note: the table is large or changes quickly, so the kernel may have skipped single connections",
        );
    }
    if listing.connections.is_empty() && listing.omits_closed && !options.json {
        print_remark("note: there are only closed and half-closed connections; --all lists them");
    }

    let printed =
        if options.json { print_json(&listing) } else { print_table(&listing.connections, style().width) };
    // A reader such as `head` closes the pipe when it has enough.
    if let Err(error) = printed
        && !is_broken_pipe(&error)
    {
        return Err(error);
    }
    Ok(ExitCode::SUCCESS)
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|cause| cause.kind() == io::ErrorKind::BrokenPipe)
}

impl Options {
    fn has_service(&self, destination: &NamedDestination) -> bool {
        self.service.as_ref().is_none_or(|name| *name == destination.service)
    }

    fn selects(&self, destination: &NamedDestination) -> bool {
        // The status adds " at ADDRESS" to the name of a realserver that drains at a former address of its service.
        let name = self.realserver.as_ref().and_then(|name| name.split(" at ").next());
        self.has_service(destination)
            && name.is_none_or(|name| is_named(name, &destination.realserver, destination.address))
    }

    /// Refuses a misspelt name, whose empty list would look like an unused realserver.
    fn check_names(&self, all: &[NamedDestination]) -> anyhow::Result<()> {
        let list_names = |names: BTreeSet<&String>| {
            if names.is_empty() { "none".to_owned() } else { listed(&Vec::from_iter(names), MAX_NAMES) }
        };
        let in_service: Vec<_> = all.iter().filter(|destination| self.has_service(destination)).collect();

        if let Some(name) = &self.service {
            let services = list_names(all.iter().map(|destination| &destination.service).collect());
            ensure!(
                !in_service.is_empty(),
                "--service: there is no service {name:?} with realservers; the services are {services}"
            );
        }
        if let Some(name) = &self.realserver {
            let names = list_names(in_service.iter().map(|destination| &destination.realserver).collect());
            ensure!(
                all.iter().any(|destination| self.selects(destination)),
                "--realserver: there is no realserver {name:?}; the realservers are {names}"
            );
        }
        Ok(())
    }

    fn list<'a>(&self, names: &'a ConnectionNames) -> io::Result<Listing<'a>> {
        let index = Index::new(&names.destinations, |destination| self.selects(destination));
        let read_at = Timestamp::now();
        let mut found = BTreeMap::new();
        let mut omits_closed = false;

        // The closure returns whether it has found a new connection.
        let complete = connection_table::read(|entry| {
            let client = SocketAddr::from(entry.source);
            let is_check = NAT_SOURCES.contains(&client.ip()) || names.check_sources.contains(&client);
            if is_check
                || is_dummy(entry)
                || self.client.is_some_and(|network| !network.contains(&client.ip()))
            {
                return false;
            }
            let destination = index.find(entry).filter(|destination| self.selects(destination));
            if destination.is_none() && (self.service.is_some() || self.realserver.is_some()) {
                return false;
            }

            let key = (
                client,
                entry.protocol(),
                entry.virtual_,
                entry.destination,
                entry.engine.map(|(_, data)| data.to_vec()),
            );
            if !self.all && entry.state.is_closed() {
                found.remove(&key);
                omits_closed = true;
                return false;
            }
            let previous = found.insert(key, Connection::new(entry, destination));
            previous.is_none()
        })?;

        let mut connections: Vec<_> = found.into_values().collect();
        connections.sort_unstable();
        let standby = names
            .destinations
            .iter()
            .filter(|destination| destination.role == ForwardingRole::Standby && self.selects(destination));
        let standby_services: BTreeSet<_> = standby.map(|destination| destination.service.as_str()).collect();
        let standby_for = Vec::from_iter(standby_services);
        Ok(Listing { read_at, complete, standby_for, connections, omits_closed })
    }
}

impl<'a> Connection<'a> {
    fn new(entry: &ConnectionEntry<'_>, named: Option<&'a NamedDestination>) -> Self {
        Self {
            service: named.map(|destination| destination.service.as_str()),
            realserver: named.map(|destination| destination.realserver.as_str()),
            client: entry.source.into(),
            protocol: entry.protocol().map(Protocol::name),
            vip: if entry.protocol().is_some() { Some(entry.virtual_.into()) } else { None },
            destination: entry.destination.into(),
            // A persistence template has no source port.
            state: if entry.source.port() == 0 { "PERSISTENT" } else { entry.state.name() }.to_owned(),
            expires_seconds: entry.expires,
        }
    }

    /// A terminal may lack the columns of addresses, so there an address replaces an unknown name.
    fn cells(&self, is_terminal: bool) -> [String; 8] {
        let or_dash = |text: Option<&str>| text.unwrap_or("-").to_owned();
        let vip = or_dash(self.vip.map(|vip| vip.to_string()).as_deref());
        let destination = self.destination.to_string();
        [
            or_dash(self.service.or_else(|| is_terminal.then_some(vip.as_str()))),
            or_dash(self.realserver.or_else(|| is_terminal.then_some(destination.as_str()))),
            self.client.to_string(),
            or_dash(self.protocol),
            vip,
            destination,
            self.state.clone(),
            format!("{}s", self.expires_seconds),
        ]
    }
}

/// Formats each line twice, instead of keeping the text of millions of connections for the widths.
fn print_table(connections: &[Connection<'_>], width: Option<usize>) -> anyhow::Result<()> {
    let cells = |connection: &Connection<'_>| connection.cells(width.is_some());
    let rows = || std::iter::once(TITLES.map(str::to_owned)).chain(connections.iter().map(cells));
    let mut widths = TITLES.map(str::len);
    for row in rows() {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.len().max(*width);
        }
    }
    let shown = fit(widths, width.unwrap_or(usize::MAX));

    let mut out = BufWriter::new(io::stdout().lock());
    for row in rows() {
        let mut padding = 0;
        for (cell, width) in row.iter().zip(shown) {
            let Some(width) = width else { continue };
            write!(out, "{:padding$}{cell}", "")?;
            padding = width - cell.len() + GAP;
        }
        writeln!(out)?;
    }
    Ok(out.flush()?)
}

/// Omits columns until the others fit, and returns the widths of those that stay.
fn fit(widths: [usize; 8], available: usize) -> [Option<usize>; 8] {
    let mut shown = widths.map(Some);
    for title in OPTIONAL {
        let needed = shown.iter().flatten().map(|width| width + GAP).sum::<usize>() - GAP;
        if needed > available
            && let Some((_, width)) = TITLES.iter().zip(&mut shown).find(|(it, _)| **it == title)
        {
            *width = None;
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_terminal_keeps_realserver_client_and_state() {
        let titles = |client, available| {
            let shown = fit([7, 10, client, 8, 15, 15, 11, 7], available);
            TITLES
                .into_iter()
                .zip(shown)
                .filter_map(|(title, width)| width.and(Some(title)))
                .collect::<Vec<_>>()
        };
        assert_eq!(titles(21, 120), TITLES);
        assert_eq!(titles(21, 80), ["service", "realserver", "client", "protocol", "state", "expires"]);
        assert_eq!(titles(47, 80), ["realserver", "client", "state"]);
    }
}
