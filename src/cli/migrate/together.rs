//! Migrates all machines of a new cluster together.
//!
//! The director with the imported file is the `leader`. It prints a token for each other node, and waits on the cluster's TCP port. Each
//! machine is a `participant`, and takes these steps when all have finished the previous one:
//!
//! 1. It gets the file, and checks that it can do its part.
//! 2. It tests the `links` to all other machines. Up to here, nothing has changed.
//! 3. It stores the file, the new keys of the heartbeats, and the node keys of all machines.
//! 4. It starts lvsd: first the witnesses, then the directors without a VIP, then the owners at the same time. The other program would take
//!    the VIP of an owner that has fallen silent.
//!
//! If step 3 or 4 fails anywhere, all machines undo both, the owners first. The daemons start as a cluster from copied files, in which all
//! nodes vote at once. The leader then converts it into a joined cluster.

mod leader;
mod links;
mod message;
mod participant;

use std::io::ErrorKind;
use std::net::{self, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use lvsd::cluster::peers::{CallError, Identity, JoinStream, PINS_FILE};
use lvsd::config::{Config, Role};
use lvsd::kernel::address::Addresses;
use lvsd::membership::token::Token;
use lvsd::support::threads;
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(super) use leader::lead;
use message::{Answer, Channel, Hello, Order, WAIT};
use participant::Participant;

use super::checks::has_vip;
use crate::cli::member::Machine;
use crate::cli::member::invitation::{read_token, resolve};
use crate::cli::member::state::StateDirectory;
use crate::cli::output::print_progress;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the file describes a cluster that has never had keys.
pub(super) fn is_needed(config: &Config) -> bool {
    config.cluster.as_ref().is_some_and(|cluster| {
        let has_node_keys = cluster.nodes.iter().any(|node| node.key.is_some());
        cluster.nodes.len() > 1 && !has_node_keys && matches!(cluster.keys.try_exists(), Ok(false))
    })
}

/// Refuses to continue an interrupted migration on the owner of a VIP while another director is up without lvsd.
pub(super) fn check_order(config: &Config, unit: &str) -> anyhow::Result<()> {
    let Some(cluster) =
        config.cluster.as_ref().filter(|cluster| cluster.nodes.iter().all(|node| node.key.is_none()))
    else {
        return Ok(());
    };
    let (state, _) = StateDirectory::open(Role::Director)?;
    // Otherwise, only a daemon writes the pins of such a cluster.
    let is_interrupted = state.path.join(PINS_FILE).exists() && !state.has_cluster();
    let kernel = Addresses::open()?.read()?;
    if !is_interrupted || !config.vips.iter().any(|vip| has_vip(&kernel, vip)) {
        return Ok(());
    }

    let own_addresses = kernel.own_addresses();
    for node in cluster.nodes.iter().filter(|node| node.role == Role::Director) {
        let Some(link) = node.links.first().filter(|link| !own_addresses.contains(link)) else { continue };
        let connection =
            net::TcpStream::connect_timeout(&SocketAddr::new(*link, cluster.port), CONNECT_TIMEOUT);
        ensure!(
            !connection.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused),
            "a migration was interrupted, and {unit} on {0} would take the VIP of this machine; run this command on {0} first. If {0} has a VIP \
             too, delete {1} here, and begin again",
            node.name,
            cluster.keys.display()
        );
    }
    Ok(())
}

/// Takes part in the migration that another director leads. A witness has no `unit`.
pub(super) fn follow(
    socket: &Path,
    file: &Path,
    unit: Option<&str>,
    address: &str,
    token: &str,
) -> anyhow::Result<()> {
    let leader = resolve(address)?;
    let token = read_token(token)?;
    let role = if unit.is_some() { Role::Director } else { Role::Witness };
    let (machine, identity) = Machine::open(None, role, file)?;
    let runtime = threads::runtime()?;

    let hello = Hello { token: token.expose(), name: machine.name.clone(), is_witness: unit.is_none() };
    let (mut channel, text) = runtime.block_on(async {
        let mut channel = connect(leader, &identity, &token).await?;
        channel.send(&hello).await?;
        channel
            .receive::<Answer<()>>(WAIT)
            .await?
            .map_err(|why| anyhow!("{} refuses this machine: {why}", leader.ip()))?;
        let text = channel.receive_file().await?;
        anyhow::Ok((channel, text))
    })?;

    let prepared = Participant::prepare(machine, socket, unit, text);
    runtime.block_on(channel.answer(prepared.as_ref().map(drop)))?;
    let mut participant = prepared?;
    print_progress("This machine is ready, and waits for the others.");
    loop {
        let order = runtime
            .block_on(channel.receive(WAIT))
            .context("the leading director has ended the migration; see its output")?;
        let result = match order {
            Order::Step(step) => participant.take(&step),
            Order::Finish(Ok(summary)) => {
                print_progress(summary);
                return Ok(());
            }
            Order::Finish(Err(why)) => return Err(anyhow!(why)),
        };
        runtime.block_on(channel.answer(result.as_ref()))?;
    }
}

async fn connect(leader: SocketAddr, identity: &Identity, token: &Token) -> anyhow::Result<Channel> {
    let unreachable = |cause: String| {
        anyhow!(
            "cannot reach TCP port {} of {}: {cause}; `lvsd migrate` must still wait there, and its firewall must allow that port",
            leader.port(),
            leader.ip()
        )
    };
    let handshake = async {
        let stream = TcpStream::connect(leader).await.map_err(|error| unreachable(error.to_string()))?;
        JoinStream::connect(stream, identity, token.director).await.map_err(|error| match error {
            CallError::OtherKey => anyhow!("{} has not made this token; copy the command again", leader.ip()),
            other => unreachable(other.to_string()),
        })
    };
    let stream =
        timeout(CONNECT_TIMEOUT, handshake).await.map_err(|_| unreachable("no answer".to_owned()))??;
    Ok(Channel::new(stream))
}
