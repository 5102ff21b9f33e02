//! `lvsd import`: converts the configurations of other programs.

use std::io::{self, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use formats::import::{self, Converted, Format, Note};
use lvsd::config::{Config, Purpose};
use lvsd::kernel::address::Addresses;
use lvsd::kernel::interface_names;
use lvsd::membership::tie_break_host::gateway_of_routes;

use super::output::print_remark;

#[derive(Args)]
pub(super) struct Options {
    /// What the files belong to.
    #[arg(required_unless_present = "compare")]
    format: Option<Format>,
    /// The files, best of all directors together.
    #[arg(required_unless_present = "compare")]
    files: Vec<PathBuf>,
    /// Compare an imported file with the kernel's IPVS table, while the other program still runs.
    ///
    /// This checks all realservers and changes nothing. Exit status: 0 no differences, 2 differences, 1 error.
    #[arg(
        long,
        value_name = "FILE",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = super::DEFAULT_CONFIG,
        conflicts_with = "format"
    )]
    compare: Option<PathBuf>,
    /// Print the result of --compare as JSON.
    #[arg(long, requires = "compare", conflicts_with = "format")]
    json: bool,
    /// A director of the cluster, and its addresses for heartbeats. Repeat it for each one, in the order of the files.
    // The global `--node` is a `String`, so this option of the same name must have that value type too.
    #[arg(long, value_name = "NAME=ADDRESS[,ADDRESS]")]
    node: Vec<String>,
    /// A node that only votes. Two directors need one, or the gateway.
    #[arg(long, value_name = "NAME=ADDRESS[,ADDRESS]", value_parser = parse_node)]
    witness: Vec<(String, Vec<IpAddr>)>,
    /// The router that is the witness of two directors. On one of them, `auto` takes its gateway.
    #[arg(long, value_name = "ADDRESS|auto", value_parser = parse_gateway, conflicts_with = "witness")]
    gateway: Option<Gateway>,
    /// A host that a working director reaches, such as the router.
    #[arg(long, value_name = "ADDRESS")]
    ping: Vec<IpAddr>,
    /// The address of a host name in the files that this machine cannot resolve.
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = parse_host)]
    host: Vec<(String, IpAddr)>,
}

#[derive(Clone, Copy)]
enum Gateway {
    Auto,
    Address(IpAddr),
}

fn parse_gateway(text: &str) -> Result<Gateway, String> {
    if text == "auto" {
        return Ok(Gateway::Auto);
    }
    text.parse().map(Gateway::Address).map_err(|_| "write the address of the router, or auto".to_owned())
}

fn parse_node(text: &str) -> Result<(String, Vec<IpAddr>), String> {
    let (name, addresses) = text.split_once('=').ok_or("write NAME=ADDRESS")?;
    let address = |text: &str| text.parse().map_err(|_| format!("{text:?} is not an address"));
    Ok((name.to_owned(), addresses.split(',').map(address).collect::<Result<_, _>>()?))
}

fn parse_host(text: &str) -> Result<(String, IpAddr), String> {
    let (name, address) = text.split_once('=').ok_or("write NAME=ADDRESS")?;
    Ok((name.to_owned(), address.parse().map_err(|_| format!("{address:?} is not an address"))?))
}

/// Prints the converted `lvsd.toml`, and lists on standard error what could not be converted.
/// The exit status is 2 if one of these notes needs work.
pub(super) fn import(options: Options) -> anyhow::Result<ExitCode> {
    let Options { format, files, compare, json, node, witness, gateway, ping, host } = options;
    if let Some(file) = compare {
        return super::compare::compare(&file, json);
    }
    let Some(format) = format else { bail!("name a format") };

    let nodes = node.iter().map(|text| parse_node(text).map_err(|error| anyhow!("--node {text}: {error}")));
    let mut import_options = import::Options {
        nodes: nodes.collect::<Result<_, _>>()?,
        witnesses: witness,
        ping_hosts: ping,
        gateway: None,
        hosts: host.into_iter().collect(),
        offline: false,
    };
    let convert = |options| import::convert(format, &files, options).inspect_err(|error| print(&error.notes));
    import_options.gateway = match gateway {
        None => None,
        Some(Gateway::Address(address)) => Some(address),
        // The choice depends on the interfaces and the routes of the VIPs, which only the result has.
        Some(Gateway::Auto) => {
            own_gateway(&convert(import_options.clone())?.text).context("--gateway auto")?
        }
    };
    let Converted { text, notes } = convert(import_options)?;
    io::stdout().lock().write_all(text.as_bytes())?;
    print(&notes);
    Ok(if notes.iter().any(Note::needs_work) { ExitCode::from(2) } else { ExitCode::SUCCESS })
}

/// The gateway of this machine, if `text` describes a pair. The notes of the import name the errors of an invalid `text`.
fn own_gateway(text: &str) -> anyhow::Result<Option<IpAddr>> {
    const REMEDY: &str = "write the address of the router in place of auto";
    let file = Path::new(super::DEFAULT_CONFIG);
    let Ok(config) = Config::parse_for(&Purpose::Description, file, text.as_bytes()) else { return Ok(None) };
    let Some(pair) = config.cluster.as_ref().filter(|cluster| cluster.nodes.len() == 2) else {
        return Ok(None);
    };
    let own_addresses = Addresses::open()?.read()?.own_addresses();
    if !pair.nodes.iter().flat_map(|node| &node.links).any(|link| own_addresses.contains(link)) {
        bail!("this machine has no address of a --node; import on a director, or {REMEDY}");
    }
    let gateway = gateway_of_routes(&interface_names::resolve(config, &[]))?;
    gateway.map(Some).with_context(|| {
        format!("this machine has no route through a gateway; {REMEDY}, or name a --witness")
    })
}

fn print(notes: &[Note]) {
    for note in notes {
        print_remark(note);
    }
}
