//! The command line: parses the arguments and dispatches each `Command` to its module.
//!
//! - `run` starts the daemon, and `executor` runs its programs outside the sandbox.
//! - `status`, `list`, `watch`, `events`, `explain`, `doctor`, `drill`, `operator`, `realserver` and `cib` talk to a running daemon. `client` sends
//!   their HTTP requests over the control socket, from a single-threaded runtime on the calling thread.
//! - `check`, `import`, `compare`, `route` and `realserver::setup` need no daemon. `plan` and `report` use the daemon if it runs.
//! - `connections` reads the kernel, and gets only names from the daemon.
//! - `migrate` switches between lvsd and another load balancer through `systemd`. Like `cluster`, it can make a machine a `member`.
//! - `ipvs` emulates ipvsadm and bypasses clap.
//!
//! The doc comments of the clap types are the help texts and the manual pages.

mod allow_apply;
mod apply;
mod check;
mod cib;
mod client;
mod cluster;
mod compare;
#[cfg(test)]
mod compatibility;
mod connections;
mod countdown;
mod doctor;
mod drill;
mod events;
mod executor;
mod explain;
mod guesses;
mod help;
mod import;
mod ipvs;
mod list;
mod member;
mod migrate;
mod names;
mod node_option;
mod operator;
mod output;
mod plan;
mod realserver;
#[cfg(test)]
mod reference;
mod reload;
mod report;
mod route;
mod run;
mod status;
mod systemd;
mod watch;

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use clap_mangen::Man;
use formats::xml::XML;
use lvsd::api;
use lvsd::config::{Config, Purpose, Report};
use lvsd::daemon::{Options, node_name};
use lvsd::kernel::interface_names;
use lvsd::realservers::discovery;
use lvsd::reconcile::state::{self, Store};

use node_option::Invocation;
use output::Format;

const DEFAULT_CONFIG: &str = "/etc/lvsd/lvsd.toml";

/// Load balancing with Linux Virtual Server, from one configuration file.
#[derive(Parser)]
#[command(name = "lvsd", version, max_term_width = 100, after_help = help::EXAMPLES)]
struct Arguments {
    /// The control socket of the daemon.
    #[arg(long, global = true, value_name = "PATH", default_value = api::SOCKET)]
    socket: PathBuf,
    /// The name of this node in the cluster; by default the host name. It selects no other node.
    #[arg(long, global = true, value_name = "NAME")]
    node: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the daemon in the foreground.
    ///
    /// At the start, the daemon changes only what differs between the kernel and the file. When it stops, the
    /// services stay in the kernel. SIGHUP reloads the file, SIGTERM stops the daemon.
    Run {
        /// The configuration file.
        #[arg(short, long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
        config: PathBuf,
        /// Take over services and VIPs of the file that another program created.
        #[arg(long)]
        adopt: bool,
    },
    /// Validate a configuration file without changing anything.
    Check {
        #[command(flatten)]
        file: File,
        /// The configuration file, written as for `lvsd run`.
        #[arg(short, long, value_name = "FILE", conflicts_with = "path")]
        config: Option<PathBuf>,
        /// Print the errors and warnings as JSON.
        #[arg(long, conflicts_with = "print")]
        json: bool,
        /// Print the configuration as lvsd understands it, with all defaults.
        #[arg(long)]
        print: bool,
    },
    /// Print what `run` or `reload` would change.
    ///
    /// The plan covers the settings and this kernel. Exit status: 0 no changes, 2 changes, 1 error. With `--try`: 3 a check fails, 4 a check gives no result.
    Plan(plan::Options),
    /// Try a file on all nodes, and switch them to it.
    ///
    /// Nothing changes if a node refuses the file, or if a served service would have no realserver. If the change then fails, all nodes
    /// return to the former file. Needs root, and once `lvsd allow-apply`.
    Apply {
        /// The new configuration. Relative paths in it begin at the file of each daemon.
        file: PathBuf,
        #[command(flatten)]
        options: apply::Options,
    },
    /// Keep the change of `apply --confirm`.
    Confirm(Format),
    /// Apply an earlier version of the configuration again.
    Rollback {
        /// A version that `lvsd history` lists; by default the version before the current one.
        #[arg(value_name = "VERSION")]
        name: Option<String>,
        #[command(flatten)]
        options: apply::Options,
    },
    /// List the last 100 versions of the configuration.
    History(Format),
    /// Reload the configuration file and wait for the result.
    Reload(reload::Options),
    /// Remove all objects of lvsd from the kernel, and stop the daemon.
    Release {
        /// Remove only the addresses of VIPs that a killed daemon left behind.
        ///
        /// An address stays while its lease is valid, so that a restarted daemon can keep it. This fails if the daemon runs.
        #[arg(long)]
        vips: bool,
    },
    /// Print the status, problems first.
    ///
    /// A terminal gets each cause once and short rows, and a pipe gets everything. Exit status: 0 healthy, 2 problems, 1 no answer or
    /// unknown name. Only the problems that this director finds count. With NAME, 2 means that the object has failed, or
    /// that it or one of its realservers or links has a problem; for this node, all problems count.
    Status(status::Options),
    /// Examine this director, its peers and the path to each realserver.
    ///
    /// Each finding says what is wrong, what clients notice, and the command that corrects it. Exit status: 0 no findings, 2 findings,
    /// 1 error.
    Doctor(doctor::Options),
    /// List, drain, disable, enable, weight or set up realservers.
    ///
    /// All but `list` and `setup` override the file and the checks on all directors of the cluster, also after restarts.
    Realserver {
        #[command(subcommand)]
        command: realserver::Command,
    },
    /// Show or form a cluster, and add or remove nodes.
    Cluster {
        #[command(subcommand)]
        command: cluster::Command,
        #[command(flatten)]
        format: Format,
    },
    /// List the nodes, put one into standby, or bring it back online.
    Node {
        #[command(subcommand)]
        command: operator::NodeCommand,
        #[command(flatten)]
        format: Format,
    },
    /// List the VIPs, move one, or explain where it is placed.
    Vip {
        #[command(subcommand)]
        command: operator::VipCommand,
        #[command(flatten)]
        format: Format,
    },
    /// Let `lvsd apply` replace the file of this node.
    ///
    /// Run this as root on each node, while all nodes run. It pins the public keys of all nodes, and lets the systemd unit write to the
    /// directory of the file, which restarts the daemon. Root on any director can then run programs on this node.
    AllowApply(allow_apply::Options),
    /// Test the recipients of alerts.
    Alert {
        #[command(subcommand)]
        command: operator::AlertCommand,
        #[command(flatten)]
        format: Format,
    },
    /// Configure the daemon that advertises routed VIPs.
    Route {
        #[command(subcommand)]
        command: route::RouteCommand,
    },
    /// Print, verify, compare or replace the cluster document.
    Cib {
        #[command(subcommand)]
        command: cib::CibCommand,
        #[command(flatten)]
        format: Format,
    },
    /// Explain the state of a service, a realserver, a VIP or a node.
    ///
    /// Prints the reason, the problems with the commands that help, and recent events. For the scores that place a VIP, see
    /// `lvsd vip explain`.
    Explain(explain::Options),
    /// List the connections of clients through this director.
    ///
    /// Each line has the names of the service and the realserver. The checks of lvsd are left out.
    Connections(connections::Options),
    /// Print recent events: what changed, when and why.
    Events(events::Options),
    /// Print or change the log level of the running daemon.
    ///
    /// A change lasts until the daemon ends. The environment variable `LVSD_LOG` sets the level of the next start.
    LogLevel {
        /// error, warn, info, debug, trace or off; for single modules, for example `info,lvsd::cluster=debug`.
        level: Option<String>,
        #[command(flatten)]
        format: Format,
    },
    /// Collect data for a bug report in an archive, without secrets.
    ///
    /// This works without a running daemon, and without root as far as possible.
    Report(report::Options),
    /// Print the configuration of another program as `lvsd.toml`.
    ///
    /// What lvsd does not support is listed on standard error, with an alternative. Exit status: 0 complete, 2 incomplete, 1 error.
    Import(import::Options),
    /// Replace another program by lvsd while clients are served.
    ///
    /// lvsd takes over the services and addresses that the program has added. For a cluster, run this on the director that has the imported
    /// file: it prints a command for each other machine, and then switches all of them. If all machines have the file and the keys, run it
    /// on the directors without the VIP first, and on its owner last.
    Migrate(migrate::Options),
    /// Run as ipvsadm, with its options and output.
    #[command(disable_help_flag = true)]
    Ipvs {
        /// The arguments for ipvsadm.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Print the version of this program.
    Version,
    /// Print a completion script.
    Completions { shell: Shell },
    /// Run the daemon's programs that have `sandbox = false`. systemd starts this command.
    #[command(hide = true)]
    Executor,
    /// Run each monitor of the VIPs, and print the failures as JSON. `lvsd migrate` starts this in a copy of the daemon's unit.
    #[command(hide = true)]
    TryMonitors { file: PathBuf },
    /// Write the manual pages of all commands, or print the first one.
    #[command(hide = true)]
    Man { directory: Option<PathBuf> },
}

#[derive(Args)]
struct File {
    /// The configuration file.
    #[arg(value_name = "FILE", default_value = DEFAULT_CONFIG)]
    path: PathBuf,
}

#[cfg(test)]
fn command() -> clap::Command {
    let mut command = Arguments::command();
    command.build();
    command
}

pub(crate) fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    // clap would treat `--`, `-h` and `--socket` in another way than ipvsadm.
    if let Some((program, arguments)) = ipvs::invocation(&arguments) {
        return ipvs::run(&program, &arguments);
    }

    let matches = help::with_groups(Arguments::command())
        .try_get_matches_from(&arguments)
        .unwrap_or_else(|error| guesses::with_tip(error, &Arguments::command(), &arguments).exit());
    let Arguments { socket, node, command } =
        Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let invocation = Invocation::new(&matches, &arguments);

    let result = if let Some(node) = &node
        && let Err(refusal) = invocation.check(&socket, node)
    {
        let reply = api::Reply { done: false, message: refusal.to_string() };
        apply::print_reply(&reply, Format { json: invocation.has_flag("json") })
    } else {
        dispatch(socket, node, command)
    };
    result.unwrap_or_else(|error| {
        output::print_error(&error);
        ExitCode::FAILURE
    })
}

fn dispatch(socket: PathBuf, node: Option<String>, command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Run { config, adopt } => {
            run::run(&config, &Options { socket, adopt: adopt || run::should_adopt(), node, xml: XML })
        }
        Command::Check { file, config, json: true, .. } => {
            check::check_json(&config.unwrap_or(file.path), node.as_deref())
        }
        Command::Check { file, config, print, .. } => {
            Ok(check::check(&config.unwrap_or(file.path), print, node.as_deref()))
        }
        Command::Plan(options) => plan::plan(&socket, &options, node.as_deref()),
        Command::Apply { file, options } => apply::apply(&socket, &file, options),
        Command::Confirm(format) => apply::confirm(&socket, format),
        Command::Rollback { name, options } => apply::rollback(&socket, name, options),
        Command::History(format) => apply::history(&socket, format),
        Command::Reload(options) => reload::reload(&socket, &options),
        Command::Release { vips: true } => operator::release_vips(),
        Command::Release { vips: false } => operator::release(&socket),
        Command::Status(options) => status::status(&socket, &options),
        Command::Doctor(options) => doctor::doctor(&socket, options),
        Command::Realserver { command } => realserver::run(&socket, command),
        Command::Cluster { command, format } => cluster::cluster(&socket, node.as_deref(), command, format),
        Command::Node { command, format } => operator::node(&socket, command, format),
        Command::Vip { command, format } => operator::vip(&socket, command, format),
        Command::AllowApply(options) => allow_apply::allow_apply(&socket, options),
        Command::Alert { command, format } => operator::alert(&socket, command, format),
        Command::Route { command } => route::route(command, node.as_deref()),
        Command::Cib { command, format } => cib::cib(&socket, command, format),
        Command::Explain(options) => explain::explain(&socket, options),
        Command::Connections(options) => connections::connections(&socket, options),
        Command::Events(options) => events::events(&socket, &options),
        Command::LogLevel { level, format } => operator::log_level(&socket, level, format),
        Command::Report(options) => report::report(&socket, node.as_deref(), &options),
        Command::Import(options) => import::import(options),
        Command::Migrate(options) => migrate::migrate(&socket, Path::new(DEFAULT_CONFIG), &options),
        Command::Ipvs { arguments } => Ok(ipvs::run("lvsd ipvs", &arguments)),
        Command::Version => {
            io::stdout().write_all(Arguments::command().render_version().as_bytes())?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Completions { shell } => {
            clap_complete::generate(shell, &mut Arguments::command(), "lvsd", &mut io::stdout());
            Ok(ExitCode::SUCCESS)
        }
        Command::TryMonitors { file } => migrate::try_monitors(&file),
        Command::Executor => executor::executor(),
        Command::Man { directory: Some(directory) } => write_manual_pages(Arguments::command(), &directory),
        Command::Man { directory: None } => print_manual_page(Arguments::command()),
    }
}

/// Loads a configuration file with its discovered realservers. The error includes the report of the file's problems.
fn load(purpose: &Purpose, path: &Path) -> anyhow::Result<Config> {
    load_discovered(purpose, path).map(|(config, _)| config).map_err(|report| file_error(path, &report))
}

fn file_error(path: &Path, report: &impl Display) -> anyhow::Error {
    anyhow::anyhow!("{} has problems\n{report}", path.display())
}

/// Loads a configuration file with the discovery results that the daemon last saved. Looks up only the sources without a saved result, and
/// also returns those lookups.
fn load_discovered(purpose: &Purpose, path: &Path) -> Result<(Config, Vec<discovery::Lookup>), Report> {
    let config = Config::load_for(purpose, path)?;
    if config.discovered.is_empty() {
        return Ok((interface_names::resolve(config, &[]), Vec::new()));
    }
    let mut discovered = state::read_discovered(&Store::default_directory());
    let lookups = discovery::look_up_missing(&mut discovered, &config.discovered);
    let config = config.with_discovered(&discovered)?;
    Ok((interface_names::resolve(config, &[]), lookups))
}

/// The node of `--node`, or the node with this machine's name.
fn this_node(node: Option<&str>) -> Purpose {
    node_name(node).map_or(Purpose::Any, Purpose::Node)
}

/// Writes a manual page for a command and for each of its subcommands.
fn write_manual_pages(command: clap::Command, directory: &Path) -> anyhow::Result<ExitCode> {
    let mut command = command.disable_help_subcommand(true);
    command.build();
    let mut commands = vec![command];
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands().filter(|command| !command.is_hide_set()).cloned());
        let page = Man::new(command).section("8").manual("lvsd");
        page.generate_to(directory).with_context(|| format!("cannot write to {}", directory.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn print_manual_page(command: clap::Command) -> anyhow::Result<ExitCode> {
    Man::new(command).section("8").manual("lvsd").render(&mut io::stdout())?;
    Ok(ExitCode::SUCCESS)
}

/// Whether to colour the output to a stream.
fn colour(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}
