//! A machine that becomes a member of a cluster, by `lvsd cluster join` or `lvsd migrate`: its files, its state and its unit.

pub(super) mod files;
pub(super) mod invitation;
pub(super) mod start;
pub(super) mod state;

use std::io;
use std::path::{self, Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use failover::keys::KeyRing;
use lvsd::cluster::peers::Identity;
use lvsd::config::text::decode;
use lvsd::config::{Cluster, Config, MAX_BYTES, Purpose, Role, read_limited};
use lvsd::daemon::node_name;
use lvsd::kernel::interface_names;

use state::StateDirectory;

/// The machine on which the command runs.
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) role: Role,
    pub(super) file: PathBuf,
    pub(super) state: StateDirectory,
    /// The state directory of the other role, if there is one.
    other_state: Option<StateDirectory>,
}

impl Machine {
    /// Creates the state directory of `role`, and the node key in it. `node` replaces the host name.
    pub(super) fn open(node: Option<&str>, role: Role, file: &Path) -> anyhow::Result<(Self, Identity)> {
        let (state, other_state) =
            StateDirectory::open(role).context("cannot use the state directory; run the command as root")?;
        let identity =
            state.access(Identity::open).context("this machine needs a node key; run the command as root")?;
        let name = node_name(node)?.to_ascii_lowercase();
        Ok((Self { name, role, file: path::absolute(file)?, state, other_state }, identity))
    }

    pub(super) fn states(&self) -> impl Iterator<Item = &StateDirectory> {
        std::iter::once(&self.state).chain(&self.other_state)
    }

    /// Reads the cluster's file as the daemon will.
    pub(super) fn parse(&self, text: &[u8]) -> anyhow::Result<(Config, Cluster)> {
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
        check_key_file(self, &cluster.keys)?;
        Ok((config, cluster))
    }
}

/// The cluster's file names the path of the keys. That must not let a director write any file of a witness as root.
fn check_key_file(machine: &Machine, path: &Path) -> anyhow::Result<()> {
    let shown = path.display();
    match read_limited(path, MAX_BYTES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => ensure!(
            machine.role == Role::Director || path.parent() == machine.file.parent(),
            "the cluster has its keys in {shown}, but a witness creates files only beside its configuration; copy that file from a director"
        ),
        text => {
            let text = text.with_context(|| format!("cannot read {shown}"))?;
            ensure!(
                KeyRing::parse(&decode(&text)).is_ok(),
                "the cluster needs {shown} for its keys, but that is another file here; move it away"
            );
        }
    }
    Ok(())
}
