//! `lvsd import`: converts the configurations of other programs.

use std::io::{self, BufWriter, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{anyhow, bail};
use clap::Args;
use formats::import::{self, Converted, Format, Note};
use lvsd::config::{Config, Purpose};
use lvsd::kernel::address::Addresses;
use lvsd::kernel::interface_names;
use lvsd::membership::tie_break_host::find_gateway;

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
    /// The router that is the witness of two directors [default: this machine's gateway, if it is one of them].
    #[arg(long, value_name = "ADDRESS", conflicts_with = "witness")]
    gateway: Option<IpAddr>,
    /// A host that a working director reaches, such as the router.
    #[arg(long, value_name = "ADDRESS")]
    ping: Vec<IpAddr>,
    /// The address of a host name in the files that this machine cannot resolve.
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = parse_host)]
    host: Vec<(String, IpAddr)>,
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
    let import_options = import::Options {
        nodes: nodes.collect::<Result<_, _>>()?,
        witnesses: witness,
        ping_hosts: ping,
        gateway,
        hosts: host.into_iter().collect(),
        offline: false,
    };
    let convert = |options| import::convert(format, &files, options).inspect_err(|error| print(&error.notes));
    let mut converted = convert(import_options.clone())?;
    if let Some(gateway) = missing_gateway(&converted.text) {
        converted = convert(import::Options { gateway: Some(gateway), ..import_options })?;
    }
    let Converted { text, notes } = converted;
    io::stdout().lock().write_all(text.as_bytes())?;
    print(&notes);
    Ok(if notes.iter().any(Note::needs_work) { ExitCode::from(2) } else { ExitCode::SUCCESS })
}

/// The gateway of this machine, if `text` describes a pair without a tie-break, and this machine is one of the two.
fn missing_gateway(text: &str) -> Option<IpAddr> {
    let config =
        Config::parse_for(&Purpose::Description, Path::new(super::DEFAULT_CONFIG), text.as_bytes()).ok()?;
    let cluster =
        config.cluster.as_ref().filter(|cluster| cluster.nodes.len() == 2 && cluster.tie_break.is_none())?;
    let own_addresses = Addresses::open().ok()?.read().ok()?.own_addresses();
    let is_member =
        cluster.nodes.iter().flat_map(|node| &node.links).any(|link| own_addresses.contains(link));
    if !is_member {
        return None;
    }
    find_gateway(&interface_names::resolve(config, &[])).ok()
}

fn print(notes: &[Note]) {
    let mut stderr = BufWriter::new(io::stderr().lock());
    // Ignore write errors: standard error may be closed.
    let _ = notes.iter().try_for_each(|note| writeln!(stderr, "{note}"));
}
