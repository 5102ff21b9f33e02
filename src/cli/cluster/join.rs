//! `lvsd cluster join`.
//!
//! Before the cluster adds this machine, the command sets aside the state of an earlier membership, and stores the node key, by which the
//! cluster recognises a repetition. It writes `lvsd.toml` last, so a machine with that file lacks nothing but its start.

mod checks;
mod files;
mod pair;
mod start;
mod state;

use std::io::{self, BufRead};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::path::{self, Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use lvsd::cluster::peers::{Identity, pin_keys_of};
use lvsd::config::edit::TieBreakHost;
use lvsd::config::text::{decode, operand};
use lvsd::config::{Cluster, Config, DEFAULT_PORT, Purpose, Role};
use lvsd::daemon::node_name;
use lvsd::doctor::dynamic_links;
use lvsd::kernel::interface_names;
use lvsd::membership::joining::{Applicant, Joiner, Welcome};
use lvsd::membership::token::Token;
use lvsd::rollout::record_joined_file;

use crate::cli::DEFAULT_CONFIG;
use crate::cli::apply::print_result;
use crate::cli::client::block_on;
use crate::cli::output::Format;
use checks::Past;
use pair::Wanted;
use start::Start;
use state::{Backups, StateDirectory};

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

/// The machine on which the command runs.
struct Machine {
    name: String,
    role: Role,
    file: PathBuf,
    state: StateDirectory,
    /// The state directory of the other role, if there is one.
    other_state: Option<StateDirectory>,
}

impl Machine {
    fn states(&self) -> impl Iterator<Item = &StateDirectory> {
        std::iter::once(&self.state).chain(&self.other_state)
    }

    /// Reads the cluster's file as the daemon will.
    fn parse(&self, text: &[u8]) -> anyhow::Result<(Config, Cluster)> {
        let config = self.state.access(|_| {
            Config::parse_for(&Purpose::Node(self.name.clone()), &self.file, text).map_err(|report| {
                anyhow!("the cluster's file has problems here; the files and programs that it names are not copied\n{report}")
            })
        })?;
        let config = interface_names::resolve(config, &[]);
        let has_this_node =
            |cluster: &Cluster| cluster.node(&self.name).is_some_and(|node| node.role == self.role);
        let cluster = config.cluster.clone().filter(has_this_node);
        let cluster = cluster.context("the director has sent a file without this node")?;
        checks::key_file(self, &cluster.keys)?;
        Ok((config, cluster))
    }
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
    let (state, other_state) =
        StateDirectory::open(role).context("cannot use the state directory; run the command as root")?;
    let identity =
        state.access(Identity::open).context("this machine needs a node key; run the command as root")?;
    let name = node_name(node)?.to_ascii_lowercase();
    let machine =
        Machine { name: name.clone(), role, file: path::absolute(&options.config)?, state, other_state };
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

fn read_token(argument: &str) -> anyhow::Result<Token> {
    let text = if argument == "-" {
        first_line(io::stdin().lock()).context("read the token from standard input")?
    } else {
        argument.to_owned()
    };
    Token::parse(&text).context(
        "the token is incomplete or malformed; copy the whole command that `lvsd cluster token` has printed",
    )
}

/// Reads no further than the line, so that a terminal needs no end of input.
fn first_line(mut input: impl BufRead) -> io::Result<String> {
    let mut bytes = Vec::new();
    input.read_until(b'\n', &mut bytes)?;
    // In UTF-16LE, the second byte of the line feed is still unread, and the first alone is invalid.
    Ok(decode(&bytes).trim_end_matches(char::REPLACEMENT_CHARACTER).to_owned())
}

fn resolve(address: &str) -> anyhow::Result<SocketAddr> {
    // A token must not reach a name server.
    ensure!(Token::parse(address).is_none(), "the address of the director must come before the token");
    if let Ok(ip) = address.parse() {
        return Ok(SocketAddr::new(ip, DEFAULT_PORT));
    }
    let found = address.to_socket_addrs().or_else(|_| (address, DEFAULT_PORT).to_socket_addrs());
    found.ok().and_then(|mut addresses| addresses.next()).with_context(|| {
        format!("cannot find {address}; use the address that `lvsd cluster token` has printed")
    })
}

#[cfg(test)]
mod tests {
    use lvsd::config::text::encode_like;

    use super::*;

    #[test]
    fn a_token_from_a_file_can_have_any_encoding() {
        for mark in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"] {
            let file = encode_like(mark, "token\r\nmore");
            assert_eq!(first_line(file.as_slice()).unwrap().trim(), "token");
        }
    }
}
