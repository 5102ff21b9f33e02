//! `--node` is a global option, but names only this node. A command never goes to another node because of that option.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use clap::ArgMatches;
use lvsd::config::text::{operand, shell_word};
use lvsd::daemon::node_name;
use lvsd::reconcile::state::Store;
use lvsd::{cluster, rollout};
use serde::Deserialize;

use super::client::{self, Daemon};
use super::output::print_remark;

/// The daemon answers with its last status long before this time.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What a command does with `--node`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    /// The command acts as the named node.
    Always,
    /// The command acts as the named node, unless it asks the daemon.
    WithoutDaemon,
    /// The command only reads. It accepts any name, for compatibility with earlier releases.
    Warn,
    Refuse,
}

/// The innermost subcommand of a command line.
pub(super) struct Invocation<'a> {
    /// For example `vip move`.
    name: String,
    matches: &'a ArgMatches,
    /// The command line without the program.
    arguments: &'a [OsString],
}

impl<'a> Invocation<'a> {
    pub(super) fn new(mut matches: &'a ArgMatches, arguments: &'a [OsString]) -> Self {
        let mut names = Vec::new();
        while let Some((name, inner)) = matches.subcommand() {
            names.push(name);
            matches = inner;
        }
        Self { name: names.join(" "), matches, arguments: arguments.get(1..).unwrap_or_default() }
    }

    /// Fails if the command would change something on another node than `node`.
    pub(super) fn check(&self, socket: &Path, node: &str) -> anyhow::Result<()> {
        let usage = self.usage();
        if usage == Use::Always || self.target().is_some_and(|target| is_named(target, node)) {
            return Ok(());
        }

        let own_names = match daemon_name(socket) {
            Ok(name) => vec![name],
            Err(_) if usage == Use::WithoutDaemon => return Ok(()),
            Err(_) => names_without_daemon(),
        };
        if own_names.iter().any(|name| is_named(name, node)) {
            if self.name.starts_with("vip ") && self.lacks_target() {
                print_remark(format_args!(
                    "warning: --node is not the argument NODE; for that, run `{}`",
                    self.suggested_command(node)
                ));
            }
            return Ok(());
        }

        let own_name = own_names.first().map_or("unnamed", String::as_str);
        let mut advice = format!(
            "this node is {own_name}, and --node selects no other node; run `{}`",
            self.suggested_command(node)
        );
        let could_use_local = matches!(self.matches.try_get_one("local"), Ok(Some(false)));
        if could_use_local {
            advice.push_str(", with --local if only that director is meant");
        }
        if usage == Use::Refuse {
            bail!("{advice}\nnothing was changed");
        }
        print_remark(format_args!("warning: {advice}"));
        Ok(())
    }

    /// A new command is refused until it is listed here.
    fn usage(&self) -> Use {
        let words: Vec<_> = self.name.split(' ').collect();
        match words[..] {
            ["run" | "check" | "route" | "import", ..] | ["cluster", "join"] => Use::Always,
            ["plan" | "report"] => Use::WithoutDaemon,
            [
                "status" | "doctor" | "explain" | "connections" | "events" | "history" | "completions"
                | "man" | "version",
                ..,
            ]
            | ["vip", "explain"]
            | ["vip" | "node" | "realserver", "list"]
            | ["cluster", "status"]
            | ["cib", "query" | "verify" | "diff"] => Use::Warn,
            ["log-level"] if self.text("level").is_none() => Use::Warn,
            ["realserver", "setup"] if !self.has_flag("apply") && !self.has_flag("undo") => Use::Warn,
            // This removes only addresses without a lease, which must never stay.
            ["release"] if self.has_flag("vips") => Use::Warn,
            _ if self.has_flag("dry_run") || self.has_flag("print") => Use::Warn,
            _ => Use::Refuse,
        }
    }

    /// The argument `NODE` of the command.
    fn target(&self) -> Option<&str> {
        self.text(if self.name == "cluster remove" { "name" } else { "which" })
    }

    fn lacks_target(&self) -> bool {
        let takes_node =
            matches!(&*self.name, "node standby" | "node online" | "vip move" | "vip cleanup" | "vip drill");
        takes_node && self.target().is_none()
    }

    /// The command line without `--node` that has the intended effect on `node`.
    fn suggested_command(&self, node: &str) -> String {
        let mut words = vec!["lvsd".to_owned()];
        let mut arguments = self.arguments.iter().map(|argument| argument.to_string_lossy());
        while let Some(argument) = arguments.next() {
            if argument == "--node" {
                // Also skip the value of the option.
                arguments.next();
            } else if !argument.starts_with("--node=") {
                words.push(shell_word(&argument).to_string());
            }
        }

        let command = words.join(" ");
        if !self.lacks_target() {
            return format!("ssh {} {}", operand(&node), shell_word(&command));
        }
        // A second `--` would be an operand itself.
        if words.iter().any(|word| word == "--") {
            format!("{command} {}", shell_word(node))
        } else {
            format!("{command} {}", operand(&node))
        }
    }

    pub(super) fn has_flag(&self, id: &str) -> bool {
        matches!(self.matches.try_get_one(id), Ok(Some(true)))
    }

    fn text(&self, id: &str) -> Option<&str> {
        self.matches.try_get_one::<String>(id).ok()?.map(String::as_str)
    }
}

/// Either name may lack the domain of the other.
fn is_named(own: &str, given: &str) -> bool {
    let is_host_of = |short: &str, full: &str| {
        full.split_once('.').is_some_and(|(host, _)| host.eq_ignore_ascii_case(short))
    };
    own.eq_ignore_ascii_case(given) || is_host_of(own, given) || is_host_of(given, own)
}

fn daemon_name(socket: &Path) -> anyhow::Result<String> {
    #[derive(Deserialize)]
    struct Status {
        node: String,
    }
    let request = async { Daemon::at(socket)?.get("/v1/status", &()).await };
    let status: Status = client::block_on(client::within(TIMEOUT, request))?;
    Ok(status.node)
}

fn names_without_daemon() -> Vec<String> {
    let directory = Store::default_directory();
    let names =
        [cluster::stored_node(&directory), rollout::standalone_name(&directory), node_name(None).ok()];
    names.into_iter().flatten().collect()
}
