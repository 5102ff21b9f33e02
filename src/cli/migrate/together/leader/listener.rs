//! Invites the other machines of the cluster, and waits until each of them is ready.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use lvsd::cluster::peers::{Identity, JoinStream, KeyHash};
use lvsd::config::text::shell_word;
use lvsd::config::{Cluster, DEFAULT_PORT, Node, Role, reduce_for_witness};
use lvsd::membership::token::{LIFETIME_MINUTES, Token};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use crate::cli::migrate::together::message::{Answer, Channel, Hello, WAIT};
use crate::cli::output::{print_progress, print_remark};

/// The time in which a machine must prove that it has a token.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Further connections wait in the kernel. A cluster has fewer nodes.
const MAX_CONNECTIONS: usize = 64;

/// A machine that has the file, and has found that it can do its part.
pub(super) struct Follower {
    pub(super) name: String,
    pub(super) key: [u8; 32],
    pub(super) channel: Channel,
}

struct Invitation {
    node: Node,
    token: Token,
    /// The node key of the first machine that has presented the token. Other users of that machine can see its command line.
    holder: OnceLock<[u8; 32]>,
}

struct Acceptor {
    identity: Identity,
    invitations: Vec<Invitation>,
    text: Vec<u8>,
}

/// Prints the command for each other node. A machine that fails its checks can repeat its command.
pub(super) async fn receive(
    cluster: &Cluster,
    me: &Node,
    identity: Identity,
    unit: &str,
    text: Vec<u8>,
) -> anyhow::Result<Vec<Follower>> {
    let address = SocketAddr::new(*me.links.first().context("this node has no link")?, cluster.port);
    let listener = TcpListener::bind(address)
        .await
        .with_context(|| format!("the cluster needs the TCP port {address}"))?;
    let mut invitations = Vec::new();
    for node in cluster.nodes.iter().filter(|node| node.name != me.name) {
        let invitation = Invitation {
            node: node.clone(),
            token: Token::generate(KeyHash::of(identity.key()))?,
            holder: OnceLock::new(),
        };
        print_progress(format_args!("On {}, run:\n\n  {}\n", node.name, invitation.command(unit, address)));
        invitations.push(invitation);
    }
    print_progress(format_args!(
        "This command waits for {LIFETIME_MINUTES} minutes, and changes nothing until all machines are ready.\n\
         A director's token amounts to root on all directors."
    ));

    let expected = invitations.len();
    let acceptor = Arc::new(Acceptor { identity, invitations, text });
    let deadline = Instant::now() + Duration::from_mins(LIFETIME_MINUTES);
    let mut arrivals = JoinSet::new();
    let mut followers = BTreeMap::new();
    while followers.len() < expected {
        tokio::select! {
            Ok((stream, _)) = listener.accept(), if arrivals.len() < MAX_CONNECTIONS => {
                arrivals.spawn(Arc::clone(&acceptor).admit(stream));
            }
            Some(arrival) = arrivals.join_next() => match arrival? {
                Ok(Some(follower)) => {
                    print_progress(format_args!("{} is ready.", follower.name));
                    followers.insert(follower.name.clone(), follower);
                }
                Ok(None) => {}
                Err(error) => print_remark(format_args!("{error:#}\nCorrect this, and repeat the command there.")),
            },
            () = sleep_until(deadline) => bail!("the tokens have expired, and nothing was changed; repeat this command"),
        }
    }
    Ok(followers.into_values().collect())
}

impl Invitation {
    fn command(&self, unit: &str, address: SocketAddr) -> String {
        let what = if self.node.role == Role::Witness {
            "--witness".to_owned()
        } else {
            shell_word(unit).to_string()
        };
        let address =
            if address.port() == DEFAULT_PORT { address.ip().to_string() } else { address.to_string() };
        format!("lvsd migrate {what} --join {} {}", shell_word(&address), self.token.expose())
    }
}

impl Acceptor {
    /// Gives a machine the file, and waits for the result of its checks. `None` for a machine without its token, which learns the reason itself.
    async fn admit(self: Arc<Self>, stream: TcpStream) -> anyhow::Result<Option<Follower>> {
        let Ok(Some((mut follower, role))) = timeout(HELLO_TIMEOUT, self.identify(stream)).await else {
            return Ok(None);
        };
        let reduced = if role == Role::Witness { reduce_for_witness(&self.text) } else { None };
        let exchange = async {
            follower.channel.send(&Answer::Ok(())).await?;
            follower.channel.send_file(reduced.as_ref().unwrap_or(&self.text)).await?;
            follower.channel.receive::<Answer<()>>(WAIT).await?.map_err(reported)
        };
        let result = exchange.await;
        result.with_context(|| format!("{} is not ready", follower.name))?;
        Ok(Some(follower))
    }

    async fn identify(&self, stream: TcpStream) -> Option<(Follower, Role)> {
        let (stream, key) = JoinStream::accept_as(stream, &self.identity).await?;
        let mut channel = Channel::new(stream);
        let hello: Hello = channel.receive(HELLO_TIMEOUT).await.ok()?;
        match self.node_of(&hello, key) {
            Ok(node) => Some((Follower { name: hello.name, key, channel }, node.role)),
            Err(error) => {
                let _ = channel.answer::<()>(Err(&error)).await;
                None
            }
        }
    }

    fn node_of(&self, hello: &Hello, key: [u8; 32]) -> anyhow::Result<&Node> {
        let invitation = self.invitations.iter().find(|invitation| invitation.token.matches(&hello.token));
        let Invitation { node, holder, .. } =
            invitation.context("the token is from an earlier attempt; copy the command again")?;
        if node.name.as_str() != hello.name {
            bail!(
                "the token is for {}, but `uname -n` prints another name here; use this machine's command, or correct --node of the import",
                node.name
            );
        }
        if hello.is_witness != (node.role == Role::Witness) {
            bail!("the file makes {} a {}; copy the command again", node.name, node.role.name());
        }
        if *holder.get_or_init(|| key) != key {
            bail!("another machine has used the token; begin again on the first director");
        }
        Ok(node)
    }
}

/// The error of another machine, without the control characters that must not reach this terminal.
pub(super) fn reported(mut text: String) -> anyhow::Error {
    text.retain(|character| character == '\n' || !character.is_control());
    anyhow!(text)
}
