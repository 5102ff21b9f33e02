//! The commands that change something: `lvsd node`, `vip`, `alert`, `release` and `log-level`.

use std::convert::Infallible;
use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use lvsd::api::{
    CleanupQuery, LogLevelQuery, ManageQuery, MoveQuery, NodeQuery, Reply, UnmanageQuery, VipQuery,
};
use lvsd::cluster::sync;
use lvsd::daemon::stale_vips;
use lvsd::kernel::nat::RulesThread;
use lvsd::kernel::nat::nft::Nft;
use lvsd::kernel::{self, Linux, lease_filter};
use lvsd::reconcile::Reconciler;
use lvsd::reconcile::state::Store;
use lvsd::status::Status;
use lvsd::support::events::Events;
use lvsd::support::faults::Faults;
use lvsd::support::format::printable;
use serde::Serialize;

use super::client::{self, converse};
use super::output::{Format, exit_status, print_json, print_message, print_progress, print_remark};
use super::{countdown, drill, explain, list};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Subcommand)]
pub(super) enum NodeCommand {
    /// List the nodes of the cluster with their states.
    List,
    /// Move all VIPs away from a node, and place none there. It also withdraws routed VIPs.
    Standby(NodeName),
    /// Let a node own and advertise VIPs again.
    Online(NodeName),
}

#[derive(Args)]
pub(super) struct NodeName {
    /// The name of the node; by default this node.
    // `node` is the id of the global option.
    #[arg(value_name = "NODE", id = "which")]
    node: Option<String>,
}

#[derive(Subcommand)]
pub(super) enum VipCommand {
    /// List the VIPs with their owners.
    List,
    /// Move a VIP to another node. It stays there until `lvsd vip unmove`.
    Move {
        /// The name of the VIP.
        vip: String,
        /// The new owner; by default the best other node.
        #[arg(value_name = "NODE", id = "which")]
        node: Option<String>,
    },
    /// Undo `lvsd vip move`: let the cluster place a VIP again.
    #[command(visible_alias = "unmove")]
    Release {
        /// The name of the VIP.
        vip: String,
    },
    /// Move a VIP away and back while a client connects, and report the gap and the lost connections.
    ///
    /// The exit status is 2 if a connection was lost.
    Drill(drill::Options),
    /// Keep a VIP on its node, even while lvsd is stopped there.
    ///
    /// If that node fails, no other node takes over the VIP.
    Unmanage {
        /// The name of the VIP.
        vip: String,
    },
    /// Undo `lvsd vip unmanage`.
    Manage {
        /// The name of the VIP.
        vip: String,
        /// Confirm that the host of the VIP is down.
        #[arg(long)]
        force: bool,
    },
    /// Explain the placement of a VIP, with the score of each node; for a routed VIP, who advertises it.
    ///
    /// For its state, problems and events, see `lvsd explain vip`.
    Explain(explain::VipOptions),
    /// Reset the fail counts of a VIP, so that it no longer avoids the nodes where it failed.
    Cleanup {
        /// The name of the VIP.
        vip: String,
        /// The name of the node; by default all nodes.
        #[arg(value_name = "NODE", id = "which")]
        node: Option<String>,
    },
}

#[derive(Clone, Copy, Subcommand)]
pub(super) enum AlertCommand {
    /// Send a test message to each recipient, and print each result.
    ///
    /// The daemon makes one attempt for each recipient of its active file, whatever the conditions of the alerts are. Programs really
    /// run, and people can be paged. Exit status: 0 all delivered, 1 otherwise.
    Test,
}

pub(super) fn alert(socket: &Path, command: AlertCommand, format: Format) -> anyhow::Result<ExitCode> {
    match command {
        AlertCommand::Test => post(socket, format, "/v1/alert/test", &()),
    }
}

pub(super) fn node(socket: &Path, command: NodeCommand, format: Format) -> anyhow::Result<ExitCode> {
    let query = match command {
        NodeCommand::List => return list::nodes(socket, format),
        NodeCommand::Standby(NodeName { node }) => NodeQuery { node, standby: true, dry_run: false },
        NodeCommand::Online(NodeName { node }) => NodeQuery { node, standby: false, dry_run: false },
    };
    if query.standby {
        announce(socket, "/v1/node", &query)?;
    }
    post_move(socket, format, "/v1/node", &query)
}

pub(super) fn vip(socket: &Path, command: VipCommand, format: Format) -> anyhow::Result<ExitCode> {
    match command {
        VipCommand::List => list::vips(socket, format),
        VipCommand::Move { vip, node } => {
            let query = MoveQuery { vip, node, dry_run: false };
            announce(socket, "/v1/vip/move", &query)?;
            post_move(socket, format, "/v1/vip/move", &query)
        }
        VipCommand::Cleanup { vip, node } => {
            post(socket, format, "/v1/vip/cleanup", &CleanupQuery { vip, node })
        }
        VipCommand::Release { vip } => {
            let query = VipQuery { vip };
            announce(socket, "/v1/vip/release", &query)?;
            post(socket, format, "/v1/vip/release", &query)
        }
        VipCommand::Unmanage { vip } => unmanage(socket, &UnmanageQuery { vip, force: false }, format),
        VipCommand::Manage { vip, force } => {
            post(socket, format, "/v1/vip/manage", &ManageQuery { vip, force })
        }
        VipCommand::Drill(options) => drill::drill(socket, &options),
        VipCommand::Explain(options) => explain::vips(socket, options),
    }
}

pub(super) fn unmanage(socket: &Path, query: &UnmanageQuery, format: Format) -> anyhow::Result<ExitCode> {
    post(socket, format, "/v1/vip/unmanage", query)
}

/// Prints the log level of the daemon, or changes it.
pub(super) fn log_level(socket: &Path, level: Option<String>, format: Format) -> anyhow::Result<ExitCode> {
    const PATH: &str = "/v1/log-level";
    match level {
        Some(level) => post(socket, format, PATH, &LogLevelQuery { level }),
        None => print_as(format, &converse(socket, async |daemon| daemon.get(PATH, &()).await)?),
    }
}

fn announce(socket: &Path, path: &str, query: &impl Serialize) -> anyhow::Result<()> {
    converse(socket, async |daemon| {
        countdown::announce(daemon, path, query).await;
        Ok(())
    })
}

/// Sends a command to the daemon, and prints the result.
fn post(socket: &Path, format: Format, path: &str, query: &impl Serialize) -> anyhow::Result<ExitCode> {
    let reply = converse(socket, async |daemon| daemon.post(path, query, Vec::new()).await)?;
    print_as(format, &reply)
}

/// Like [`post`], for a command that can wait for the next owner of a VIP. A terminal shows the progress.
fn post_move(socket: &Path, format: Format, path: &str, query: &impl Serialize) -> anyhow::Result<ExitCode> {
    let reply: Reply = converse(socket, async |daemon| {
        tokio::select! {
            reply = daemon.post::<Reply>(path, query, Vec::new()) => reply,
            never = show_progress(daemon), if io::stderr().is_terminal() => match never {},
        }
    })?;
    print_as(format, &reply)
}

/// Prints what the nodes lack to take VIPs over, whenever that changes.
async fn show_progress(daemon: &client::Daemon) -> Infallible {
    let mut shown: Vec<String> = Vec::new();
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let Ok(status) = daemon.get::<Status>("/v1/status", &()).await else { continue };
        let nodes = status.cluster.iter().flat_map(|cluster| &cluster.nodes);
        let lines: Vec<String> = nodes
            .filter(|node| node.state.is_heard())
            .filter_map(|node| Some(format!("{} is not ready: {}", node.name, node.not_ready.as_ref()?)))
            .collect();
        for line in lines.iter().filter(|line| !shown.contains(*line)) {
            print_remark(printable(line));
        }
        shown = lines;
    }
}

fn print_as(format: Format, reply: &Reply) -> anyhow::Result<ExitCode> {
    if !format.json {
        return Ok(print(reply));
    }
    print_json(reply)?;
    Ok(exit_status(reply.done))
}

pub(super) fn print(reply: &Reply) -> ExitCode {
    if reply.done {
        // The command has succeeded, also if nobody reads its result.
        let _ = print_message(&reply.message);
        ExitCode::SUCCESS
    } else {
        print_remark(&reply.message);
        ExitCode::FAILURE
    }
}

/// Removes all objects of lvsd from the kernel, with or without a daemon.
pub(super) fn release(socket: &Path) -> anyhow::Result<ExitCode> {
    let reply = client::block_on(async {
        let daemon = client::Daemon::at(socket)?;
        countdown::announce_release(&daemon).await;
        match daemon.post("/v1/release", &(), Vec::new()).await {
            Err(error) if client::is_absent(&error) => {
                let message = release_without_daemon().await?;
                Ok(Reply { done: true, message })
            }
            reply => reply,
        }
    })?;
    if reply.done {
        lease_filter::remove_all()?;
        sync::remove(&Store::default_directory())?;
    }
    Ok(print(&reply))
}

pub(super) async fn release_without_daemon() -> anyhow::Result<String> {
    let store = Arc::new(Store::open(&Store::default_directory())?);
    let kernel = kernel::Handle::new(Linux::open()?);
    let nat = RulesThread::start(Nft::default())?;
    let mut reconciler =
        Reconciler::new(kernel, nat.rules.clone(), store, Events::default(), Faults::default())?;
    Ok(reconciler.release().await?)
}

/// Removes the addresses of VIPs that a killed daemon left and that have no valid lease.
pub(super) fn release_vips() -> anyhow::Result<ExitCode> {
    let store = Store::open(&Store::default_directory())?;
    let released = stale_vips::release_expired_vips(&store)?.removed;
    for address in &released {
        print_progress(format_args!("removed {address}"));
    }
    if released.is_empty() {
        print_progress("nothing to remove");
    }
    Ok(ExitCode::SUCCESS)
}
