//! `lvsd cluster join`.
//!
//! Before the cluster adds this machine, the command sets aside the state of an earlier membership, and stores the node key, by which the
//! cluster recognises a repetition. It writes `lvsd.toml` last, so a machine with that file lacks nothing but its start.

mod checks;
mod pair;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::anyhow;
use clap::Args;
use lvsd::cluster::peers::{Identity, pin_keys_of};
use lvsd::config::edit::TieBreakHost;
use lvsd::config::text::operand;
use lvsd::config::{Cluster, Config, Role};
use lvsd::doctor::dynamic_links;
use lvsd::membership::joining::{Applicant, Joiner, Welcome};
use lvsd::rollout::record_joined_file;

use crate::cli::DEFAULT_CONFIG;
use crate::cli::apply::print_result;
use crate::cli::client::block_on;
use crate::cli::member::invitation::{read_token, resolve};
use crate::cli::member::start::Start;
use crate::cli::member::state::{Backups, StateDirectory};
use crate::cli::member::{Machine, files};
use crate::cli::output::Format;
use checks::Past;
use pair::Wanted;

#[derive(Args)]
pub(in crate::cli) struct Options {
    /// The director that made the token, with `:PORT` unless the cluster has port 694.
    address: String,
    /// The token of `lvsd cluster token`. With `-`, it is read from standard input, where other users cannot see it.
    token: String,
    /// Join as a witness, which votes but serves nothing.
    #[arg(long)]
    witness: bool,
    /// Form a pair that fails over without a third node: the gateway is the witness. lvsd removes the tie-break once three nodes vote.
    ///
    /// With a ping host, a director decides alone while it reaches that host. That also works where no broadcasts pass between the
    /// directors, but both can then take the VIPs.
    #[arg(long, value_name = "PING_HOST", conflicts_with = "witness")]
    #[expect(
        clippy::option_option,
        reason = "the form in which clap gives an option with an optional value"
    )]
    tie_break: Option<Option<IpAddr>>,
    /// An address of this machine for heartbeats, once for each link of the cluster [default: chosen by routing].
    #[arg(long = "link", value_name = "ADDRESS")]
    links: Vec<IpAddr>,
    /// The configuration file to create.
    #[arg(short, long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
    config: PathBuf,
    /// Print the command that starts the daemon, instead of running it.
    #[arg(long)]
    no_start: bool,
}

pub(super) fn join(
    socket: &Path,
    node: Option<&str>,
    options: &Options,
    format: Format,
) -> anyhow::Result<ExitCode> {
    let mut backups = Backups::default();
    let result = run(socket, node, options, &mut backups);
    print_result(result.map_err(|error| backups.mention_in(error)), format)
}

fn run(
    socket: &Path,
    node: Option<&str>,
    options: &Options,
    backups: &mut Backups,
) -> anyhow::Result<String> {
    let token = read_token(&options.token)?;
    let director = resolve(&options.address)?;
    let role = if options.witness { Role::Witness } else { Role::Director };
    let (machine, identity) = Machine::open(node, role, &options.config)?;
    let name = machine.name.clone();
    let start = Start::choose(&machine, socket, options.no_start)?;

    let mut joiner = Joiner { director, token, role, identity };
    let welcome = block_on(joiner.greet())?;
    let cluster_name = &welcome.cluster;
    let role_name = role.name();
    let tie_break = options.tie_break.map(|host| host.map_or(Wanted::Gateway, Wanted::Ping));
    let past = checks::past(&machine, &joiner, &welcome)?;
    if past == Past::Joined {
        let links = checks::same_links(&machine, &options.links)?;
        let mut output = vec![format!("{name} is a {role_name} of the cluster {cluster_name} already")];
        if let Some(wanted) = tie_break {
            output.push(pair::add_tie_break(&machine, &joiner, wanted)?);
        }
        start.prepare()?;
        let started = start.run()?;
        output.push(started);
        output.extend(dynamic_links(&links));
        return Ok(output.join("\n"));
    }

    let mut applicant = Applicant::new(name.clone(), checks::links(&options.links, &welcome.links)?);
    if past == Past::Retired {
        start.stop()?;
        joiner.identity = forget_predecessor(&machine, &welcome, backups)?;
    }
    if let Some(wanted) = tie_break {
        let host = match wanted {
            Wanted::Ping(host) => TieBreakHost::Ping(host),
            Wanted::Gateway => find_gateway(&machine, &joiner, &applicant)?,
        };
        applicant = applicant.with_tie_break(host);
    }
    let (config, cluster) = enter(&machine, &joiner, &applicant, past, &start, backups)?;
    let next = next_step(&config, &cluster);
    let links = applicant.links.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let started = start.run().map_err(|error| unfinished(&name, &error))?;
    let mut output =
        vec![format!("{name} has joined the cluster {cluster_name} as a {role_name}, at {links}"), started];
    output.extend(dynamic_links(&applicant.links));
    output.push(next);
    Ok(output.join("\n"))
}

/// Finds the gateway of a new pair, which depends on the VIPs in the cluster's file.
fn find_gateway(machine: &Machine, joiner: &Joiner, applicant: &Applicant) -> anyhow::Result<TieBreakHost> {
    let draft = block_on(joiner.fetch_file(applicant))?;
    let host = machine.parse(&draft).and_then(|(config, _)| Wanted::Gateway.host(&config));
    host.map_err(|error| unchanged(&error))
}

/// Sets the state of a retired node aside. Returns this machine's identity, which is new if the retired node had it.
fn forget_predecessor(
    machine: &Machine,
    welcome: &Welcome,
    backups: &mut Backups,
) -> anyhow::Result<Identity> {
    let store = machine.state.lock()?;
    machine.state.set_cluster_aside(&store, backups)?;
    if welcome.member.is_some() {
        machine.state.set_key_aside(backups)?;
    }
    machine.state.access(Identity::open)
}

/// Checks this machine, has it added, and writes its files.
fn enter(
    machine: &Machine,
    joiner: &Joiner,
    applicant: &Applicant,
    past: Past,
    start: &Start<'_>,
    backups: &mut Backups,
) -> anyhow::Result<(Config, Cluster)> {
    let stores = machine.states().map(StateDirectory::lock).collect::<anyhow::Result<Vec<_>>>()?;
    let draft = block_on(joiner.fetch_file(applicant))?;
    let fitness = machine.parse(&draft).and_then(|(config, cluster)| {
        checks::fitness(machine, config.clone(), &cluster, &applicant.links)?;
        pair::check(applicant, &draft, &config)
    });
    fitness.map_err(|error| unchanged(&error))?;

    // Once the cluster lists this machine, a repetition would take a copied state for the machine's own. A member that has lost only its
    // file must keep its votes.
    if past != Past::LostFile {
        for (state, store) in machine.states().zip(&stores) {
            state.set_cluster_aside(store, backups).map_err(|error| unchanged(&error))?;
        }
    }
    let (keys, text) = block_on(joiner.enter(applicant))?;
    let install = || {
        let (config, cluster) = machine.parse(&text)?;
        machine.state.access(|directory| pin_keys_of(directory, &cluster))?;
        machine.state.access(|directory| record_joined_file(directory, &text))?;
        files::write_keys(&cluster.keys, keys.to_text().as_bytes(), machine.state.owner)?;
        start.prepare()?;
        files::write_config(&machine.file, &text, machine.state.owner)?;
        machine.states().try_for_each(StateDirectory::forget_removal)?;
        Ok((config, cluster))
    };
    install().map_err(|error| unfinished(&machine.name, &error))
}

fn unchanged(error: &anyhow::Error) -> anyhow::Error {
    anyhow!("{error:#}\nThe cluster is unchanged. Correct this, and repeat the command.")
}

fn unfinished(name: &str, error: &anyhow::Error) -> anyhow::Error {
    anyhow!(
        "{error:#}\nThe cluster lists {name} now. Correct this and repeat the command, or run `lvsd cluster remove {}` on a director.",
        operand(&name)
    )
}

fn next_step(config: &Config, cluster: &Cluster) -> String {
    let step = if cluster.nodes.iter().filter(|node| node.role == Role::Director).count() < 2 {
        "There is no failover yet: it needs a second director. `lvsd cluster token` on the director prints the command."
    } else if cluster.nodes.len() >= 3 {
        "The cluster has enough nodes for failover. `lvsd status` shows which of them vote."
    } else if let Some(tie_break) = cluster.tie_break {
        return pair::describe(tie_break, config);
    } else {
        "There is no failover yet: it needs a third node. `lvsd cluster token [--witness]` on a director prints the command.\n\
         With only two machines, repeat this command with `--tie-break`, which makes the gateway the witness."
    };
    step.to_owned()
}
