//! `lvsd cluster`: changes the members of a running cluster.

mod founding;
mod join;
mod token;

use std::path::Path;
use std::process::ExitCode;

use clap::Subcommand;
use lvsd::api::{AddressesQuery, RemoveLinkQuery, RemoveQuery, ReplaceNodeQuery};
use serde::Serialize;

use super::apply::print_reply;
use super::client::{converse, is_interrupted};
use super::list;
use super::output::Format;

#[derive(Subcommand)]
pub(super) enum Command {
    /// Print the quorum, the nodes and their links.
    Status,
    /// Turn this director into a cluster of one, while it serves.
    ///
    /// Adds the cluster to the configuration file, creates keys, turns `lvsd apply` on, and restarts the daemon. VIPs and connections stay.
    /// Prints the commands for the next machines.
    Init(founding::InitOptions),
    /// Print the command with which one more machine can join.
    ///
    /// Its token works once, for one role, and for 15 minutes. A director's token amounts to root on all directors.
    Token {
        /// Make the token for a witness instead of a director.
        #[arg(long)]
        witness: bool,
    },
    /// Add this machine to a cluster.
    ///
    /// Fetches the configuration and the keys, checks that this machine can do its part, and starts the systemd unit. If the command is
    /// interrupted, repeat it.
    Join(join::Options),
    /// Retire a node, alive or dead.
    ///
    /// Run this on another director. The VIPs of the node move first. Then the node loses its vote, and its key is revoked.
    Remove {
        /// The node to remove.
        #[arg(value_name = "NODE")]
        name: String,
        /// Also remove the node if only two voters remain.
        #[arg(long)]
        force: bool,
    },
    /// Replace a dead or reinstalled node under its name.
    ///
    /// Run this on another director. The node loses its VIPs and its vote. The printed command lets its successor join, with the same
    /// name, role and preferences, but with a new id and key.
    Replace {
        /// The node to replace.
        #[arg(value_name = "NODE")]
        name: String,
        /// Also replace a working node if only two voters remain until its successor joins.
        #[arg(long)]
        force: bool,
    },
    /// Give all nodes a further link for heartbeats, while they serve.
    ///
    /// Each machine must have its address already. The command succeeds once all nodes hear each other on the new link.
    AddLink {
        /// The address of each node in the new network.
        #[arg(value_name = "NODE=ADDRESS", required = true)]
        addresses: Vec<String>,
    },
    /// Remove the last link of all nodes, while they serve.
    RemoveLink {
        /// The number of that link. The first link has the number 1.
        #[arg(value_name = "NUMBER")]
        link: usize,
    },
    /// Give running nodes other addresses for heartbeats.
    ///
    /// The machines must have the new addresses already, and another link must work. With a single link, use `lvsd cluster replace`.
    ChangeAddress {
        /// An address in the links of a node, and the address that replaces it.
        #[arg(value_name = "OLD=NEW", required = true)]
        addresses: Vec<String>,
    },
    /// Turn a cluster from copied files into a joined one, while it serves.
    ///
    /// Each node gets an id and its key in the file, and keeps its vote. Run `lvsd allow-apply` on all nodes first.
    Convert,
    /// Replace the key of the heartbeats on all nodes, without an interruption.
    RotateKey,
    /// Continue with only this director, after most nodes are lost for good.
    ///
    /// The lost nodes must be off, and must be wiped before they start again. Overrides stay.
    Recover {
        /// Confirm this without a question.
        #[arg(long)]
        yes: bool,
    },
}

pub(super) fn cluster(
    socket: &Path,
    node: Option<&str>,
    command: Command,
    format: Format,
) -> anyhow::Result<ExitCode> {
    match command {
        Command::Status => list::cluster(socket, format),
        Command::Init(options) => founding::init(socket, options, format),
        Command::Recover { yes } => founding::recover(socket, yes, format),
        Command::Token { witness } => token::token(socket, witness, format),
        Command::Join(options) => join::join(socket, node, &options, format),
        Command::Remove { name, force } => {
            post(socket, "/v1/cluster/remove", &RemoveQuery { node: name, force }, format)
        }
        Command::Replace { name, force } => {
            token::replace(socket, &ReplaceNodeQuery { node: name, force }, format)
        }
        Command::AddLink { addresses } => {
            post(socket, "/v1/cluster/add-link", &AddressesQuery { addresses: addresses.join(",") }, format)
        }
        Command::RemoveLink { link } => {
            post(socket, "/v1/cluster/remove-link", &RemoveLinkQuery { link }, format)
        }
        Command::ChangeAddress { addresses } => post(
            socket,
            "/v1/cluster/change-address",
            &AddressesQuery { addresses: addresses.join(",") },
            format,
        ),
        Command::Convert => post(socket, "/v1/cluster/convert", &(), format),
        Command::RotateKey => post(socket, "/v1/cluster/rotate-key", &(), format),
    }
}

fn post(socket: &Path, route: &str, query: &impl Serialize, format: Format) -> anyhow::Result<ExitCode> {
    let reply = converse(socket, async |daemon| daemon.post_as_user(route, query, Vec::new()).await);
    let reply = reply.map_err(|error| {
        if is_interrupted(&error) {
            error.context("the result is unknown; repeat this command when the daemon runs again")
        } else {
            error
        }
    })?;
    print_reply(&reply, format)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;
    use std::thread;

    use super::*;

    #[test]
    fn a_command_whose_daemon_dies_asks_for_a_repetition() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("lvsd.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        thread::spawn(move || drop(listener.accept()));
        let error = cluster(&socket, None, Command::RotateKey, Format { json: false }).unwrap_err();
        assert!(error.to_string().contains("repeat this command"), "{error:#}");
    }
}
