//! `lvsd vip drill`.

use std::fmt;
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use failover::cib::Cib;
use ipnet::IpNet;
use jiff::Timestamp;
use lvsd::api::{Committed, Form, FormQuery, MoveQuery, Reply, VipQuery};
use lvsd::config::text::{operand, operands};
use lvsd::config::{Interface, Purpose};
use lvsd::doctor::drill::{Drill, Losses, Target, forecast};
use lvsd::doctor::predicts_loss;
use lvsd::status::cluster::{Node, SyncState};
use lvsd::status::{Diagnosis, Protocol, Service, Status, Vip, text};
use lvsd::support::format::{printable, printable_json};
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

use super::client::{Daemon, converse, within};
use super::doctor::examine;
use super::output::{print_listing, print_remark, style_of};

/// The timeout for a command to the daemon, which answers a VIP move within about 28 s.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two requests for a current status.
const STATUS_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args)]
pub(super) struct Options {
    /// The name of the VIP.
    vip: String,
    /// The owner in between; by default the best other node.
    #[arg(value_name = "NODE", id = "which")]
    node: Option<String>,
    /// What the client connects to; by default the first TCP service of the VIP.
    #[arg(long, value_name = "ADDRESS:PORT")]
    to: Option<SocketAddr>,
    /// Move the VIP even if clients will probably lose connections.
    #[arg(long)]
    force: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct DrillReport {
    vip: String,
    server: SocketAddr,
    moves: [Move; 2],
}

#[derive(Serialize)]
struct Move {
    from: String,
    to: String,
    #[serde(flatten)]
    losses: Losses,
    /// The connections of all clients, as the directors have counted them. `None` if they have not reported in time.
    all: Option<u64>,
    all_lost: Option<u64>,
}

pub(super) fn drill(socket: &Path, options: &Options) -> anyhow::Result<ExitCode> {
    let report = converse(socket, async |daemon| run(daemon, options).await)?;
    if options.json {
        writeln!(io::stdout(), "{}", printable_json(&serde_json::to_string(&report)?))?;
    } else {
        print_listing(&report.to_string())?;
    }
    Ok(if report.is_lossless() { ExitCode::SUCCESS } else { ExitCode::from(2) })
}

async fn run(daemon: &Daemon, options: &Options) -> anyhow::Result<DrillReport> {
    let name = &options.vip;
    let mut status: Status = daemon.get("/v1/status", &()).await?;
    // Reject invalid arguments before the slow examination.
    prepare(&status, options)?;
    if !options.force {
        let (diagnosis, later_status) = examine(daemon, None).await?;
        status = later_status;
        if let Some(why) = predict_loss(daemon, diagnosis, &status, options).await? {
            bail!("vip {name} was not moved, because {why}; {}, or add --force", remedy(&status));
        }
    }

    let DrillPlan { vip, home, target } = prepare(&status, options)?;
    // Ignore signals from here on: the drill has to undo its changes, which takes a few seconds.
    let _ignored = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()].map(signal);
    let mut drill = Drill::start(&target).await.with_context(|| format!("vip {name} was not moved"))?;

    let moves = async {
        let away = move_vip(daemon, &mut drill, name, home, options.node.as_deref()).await?;
        let back = move_vip(daemon, &mut drill, name, &away.to, Some(home)).await?;
        anyhow::Ok([away, back])
    };
    let moves = moves.await;
    drill.finish().await;

    if moves.is_err() {
        // The VIP may have moved despite the error, so move it back to its original owner.
        let query = MoveQuery { vip: name.clone(), node: Some(home.to_owned()), dry_run: false };
        let _ = command(daemon, "/v1/vip/move", &query).await;
    }
    if let Err(error) = restore(daemon, vip).await {
        let undo = match &vip.moved_to {
            Some(node) => format!("move {}", operands(&[&name, &node])),
            None => format!("unmove {}", operand(&name)),
        };
        print_remark(format_args!("the drill could not undo its moves; run `lvsd vip {undo}` on any node"));
        return Err(moves.err().unwrap_or(error));
    }
    Ok(DrillReport { vip: name.clone(), server: target.server, moves: moves? })
}

/// Clears the drill's move from the cluster document, or restores an operator's earlier `lvsd vip move`.
async fn restore(daemon: &Daemon, before: &Vip) -> anyhow::Result<()> {
    let vip = before.name.clone();
    match before.moved_to.clone() {
        node @ Some(_) => command(daemon, "/v1/vip/move", &MoveQuery { vip, node, dry_run: false }).await,
        None => command(daemon, "/v1/vip/release", &VipQuery { vip }).await,
    }
}

struct DrillPlan<'a> {
    vip: &'a Vip,
    /// The owner of the VIP before and after the drill.
    home: &'a str,
    /// What the test client connects to.
    target: Target,
}

/// Checks that the VIP can be moved, and chooses the server for the test client.
fn prepare<'a>(status: &'a Status, options: &Options) -> anyhow::Result<DrillPlan<'a>> {
    let name = &options.vip;
    let cluster =
        status.cluster.as_ref().context("this director has no [cluster], so its VIPs cannot move")?;
    let is_witness = cluster.nodes.iter().any(|node| node.name == status.node && node.is_witness());
    ensure!(!is_witness, "a witness knows no services; run the drill on a director");

    let vip = find(status, name)?;
    let explain = format!("see `lvsd vip explain {}`", operand(&name));
    let owner = vip.owner.as_deref().with_context(|| format!("vip {name} has no owner; {explain}"))?;
    let is_resting = vip.awaits.is_none() && vip.moved_to.as_ref().is_none_or(|node| node == owner);
    ensure!(is_resting, "vip {name} is about to leave {owner}; {explain}");
    let is_owner = options.node.as_ref().is_some_and(|node| node.eq_ignore_ascii_case(owner));
    ensure!(!is_owner, "vip {name} is on {owner} already; name another director, or none");

    let vip_addresses: Vec<IpAddr> = addresses(vip).collect();
    let services = status.services.iter().filter(|service| service.has_protocol(&Protocol::Tcp));
    let mut servers = services.flat_map(Service::endpoints);
    let server = options
        .to
        .or_else(|| servers.find(|server| server.port() != 0 && vip_addresses.contains(&server.ip())));
    let server = server.with_context(|| {
        format!(
            "vip {name} has no TCP service with a port; add --to ADDRESS:PORT of something that listens there"
        )
    })?;
    ensure!(
        vip_addresses.contains(&server.ip()),
        "--to: {} is not an address of vip {name}, which has {}",
        server.ip(),
        vip.address_texts().join(", ")
    );

    let interface = Interface::new(&vip.interface).context("the daemon names an invalid interface")?;
    let vips = status.vips.iter().flat_map(addresses).collect();
    let target = Target { server, interface, is_owner: vip.mine, vips };
    Ok(DrillPlan { vip, home: owner, target })
}

fn find<'a>(status: &'a Status, name: &str) -> anyhow::Result<&'a Vip> {
    status.vips.iter().find(|vip| vip.name == name).with_context(|| {
        let names: Vec<_> = status.vips.iter().map(|vip| vip.name.as_str()).collect();
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        format!("there is no vip {name:?} with one owner; the file has: {names}")
    })
}

fn addresses(vip: &Vip) -> impl Iterator<Item = IpAddr> {
    vip.addresses.iter().map(IpNet::addr)
}

/// What to do about a refused drill. Once three members are heard, they get their votes without the operator.
fn remedy(status: &Status) -> &'static str {
    let awaits_votes = status.cluster.as_ref().is_some_and(|cluster| {
        let heard = cluster.nodes.iter().filter(|node| !node.retiring && node.state.is_heard());
        matches!(cluster.voters, Some(1 | 2)) && heard.count() >= 3
    });
    if awaits_votes { "try again in a few seconds, when the new nodes vote" } else { "correct this" }
}

/// Returns why a move would lose connections, or `None` if no loss is expected. Prints the findings that predict a loss.
async fn predict_loss(
    daemon: &Daemon,
    mut diagnosis: Diagnosis,
    status: &Status,
    options: &Options,
) -> anyhow::Result<Option<String>> {
    diagnosis.findings.retain(|finding| predicts_loss(finding, status, &options.vip));
    diagnosis.skipped.clear();
    if !diagnosis.findings.is_empty() {
        eprintln!("{}", text::diagnosis::render(&diagnosis, style_of(&io::stderr())));
        return Ok(Some("clients would probably lose connections".to_owned()));
    }

    let owner = find(status, &options.vip)?.owner.as_ref();
    let is_involved = |node: &&Node| {
        let may_take_over = match &options.node {
            Some(name) => name.eq_ignore_ascii_case(&node.name),
            None => node.state.is_heard(),
        };
        node.is_director() && (may_take_over || owner == Some(&node.name))
    };
    let is_synced = |node: &Node| {
        let Some(sync) = &node.sync else { return false };
        sync.sent.state == SyncState::Complete && sync.received.state == SyncState::Complete
    };
    let nodes = status.cluster.iter().flat_map(|cluster| &cluster.nodes);
    let nodes: Vec<_> = nodes.filter(is_involved).collect();
    if let Some(node) = nodes.iter().find(|node| node.missing_connections > 0) {
        return Ok(Some(format!(
            "{} lacks {} connections of clients or their realservers",
            node.name, node.missing_connections
        )));
    }
    if let Some(node) = nodes.iter().find(|node| node.name != status.node && !is_synced(node)) {
        return Ok(Some(format!("connections are not synchronised with {}, so they would break", node.name)));
    }

    let document: Committed = daemon.get("/v1/cib", &FormQuery { form: Form::Toml }).await?;
    let config = super::load(&Purpose::Description, Path::new(&status.config.path))?;
    Ok(forecast::obstacle(&config, &Cib::read(document.text.as_bytes())?, &options.vip))
}

/// Moves the VIP, and measures the losses.
/// If `node` is `None`, the daemon chooses another director.
async fn move_vip(
    daemon: &Daemon,
    drill: &mut Drill,
    name: &str,
    from: &str,
    node: Option<&str>,
) -> anyhow::Result<Move> {
    let start = Timestamp::now();
    let query = MoveQuery { vip: name.to_owned(), node: node.map(str::to_owned), dry_run: false };
    let moving = async {
        command(daemon, "/v1/vip/move", &query).await?;
        let status = within(COMMAND_TIMEOUT, current_status(daemon)).await?;
        let vip = find(&status, name)?;
        // The document does not keep the move of a stateful VIP.
        let is_stateful = vip.monitors.iter().any(lvsd::status::VipMonitor::is_stateful);
        let mut to = vip.moved_to.as_ref();
        if to.is_none() && is_stateful {
            to = vip.owner.as_ref();
        }
        let to = to.cloned().context("another command has unpinned the VIP")?;
        anyhow::Ok((to, status))
    };
    let (moved, losses) = drill.measure(moving).await?;
    let (to, status) = moved?;

    let last_move = find(&status, name)?.last_move.as_ref();
    let counts = last_move.filter(|last| last.verified && last.to == to && last.at >= start);
    let all = counts.map(|counts| counts.connections_total);
    let all_lost = counts.map(|counts| counts.connections_total.saturating_sub(counts.connections));
    Ok(Move { from: from.to_owned(), to, losses, all, all_lost })
}

/// Waits for a status that is built after this call. A busy daemon answers with its previous status.
async fn current_status(daemon: &Daemon) -> anyhow::Result<Status> {
    let mut since = Timestamp::now();
    loop {
        let status: Status = daemon.get("/v1/status", &()).await?;
        if status.generated_at >= since {
            return Ok(status);
        }
        tokio::time::sleep(STATUS_INTERVAL).await;
        // The clock can be set back meanwhile.
        since = since.min(Timestamp::now());
    }
}

async fn command(daemon: &Daemon, path: &str, query: &impl Serialize) -> anyhow::Result<()> {
    let reply: Reply = within(COMMAND_TIMEOUT, daemon.post(path, query, Vec::new())).await?;
    if reply.done { Ok(()) } else { bail!(reply.message) }
}

impl DrillReport {
    fn is_lossless(&self) -> bool {
        !self.moves.iter().any(|step| step.losses.is_any() || step.all_lost.is_some_and(|lost| lost > 0))
    }
}

impl fmt::Display for DrillReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.is_lossless() { "no connection was lost" } else { "connections were LOST" };
        writeln!(f, "vip {} at {}: {verdict}", self.vip, self.server)?;
        for Move { from, to, losses, all, all_lost } in &self.moves {
            let Losses { gap_seconds, open, open_lost, new, new_lost } = losses;
            writeln!(
                f,
                "  {} to {}: gap of {:.0} ms; lost {open_lost} of {open} open and {new_lost} of {new} new connections",
                printable(from),
                printable(to),
                gap_seconds * 1000.0
            )?;
            match all_lost.zip(*all) {
                Some((lost, all)) => writeln!(f, "    all clients: lost {lost} of {all} connections")?,
                None => writeln!(f, "    all clients: not counted")?,
            }
        }

        let had_only_new_connections =
            |Move { losses, .. }: &Move| losses.open == 0 && losses.new > losses.new_lost;
        if self.moves.iter().any(had_only_new_connections) {
            writeln!(
                f,
                "  the server closes idle connections too soon to tell whether they survive; try another one with --to"
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use lvsd::status::sample::Scenario::{DirectorDead, Healthy};

    use super::*;

    #[test]
    fn waiting_is_advised_only_while_heard_nodes_lack_their_vote() {
        for (scenario, voters, waits) in [(Healthy, 2, true), (Healthy, 3, false), (DirectorDead, 2, false)] {
            let status = scenario.with(|it| it.cluster.as_mut().unwrap().voters = Some(voters));
            assert_eq!(remedy(&status).starts_with("try again"), waits);
        }
    }
}
