//! Decides whether this node may use a file. Each file passes [`Site::admit`] before the director plans or loads it.
//!
//! | step | start | reload, `lvsd plan` | version: apply, rollback, revert, file from a peer |
//! |---|---|---|---|
//! | the file | a witness prefers its received file | the same, except for a plan | the given text |
//! | the file is invalid | the stored version stands in if it has `start_with_stored_version` | refused | refused |
//! | `check_cluster`: other members | the stored version stands in for outdated members | refused | other nodes may join or leave, and links may change |
//! | `check_cluster`: other `name`, `port` or `deadtime`; `[cluster]` added | accepted | refused | refused |
//! | `[cluster]` removed | the file of the [`LastCluster`] stands in if that cluster answers | refused | refused |
//! | `add_realservers`: a new DNS name or list fails | left out | refused | refused |
//!
//! Two kinds of rules need more than this node's files. The director's plan compares a configuration with the kernel, and `apply::checks`
//! compares the plans of all nodes before a file becomes a version.

mod former_links;
mod invalid;
mod last_cluster;
mod outdated;

use std::path::PathBuf;
use std::time::Duration;

use super::text::Text;
use crate::cluster::former::Removal;
use crate::cluster::{ClusterSettings, received_file};
use crate::config::{Config, Purpose, Role};
use crate::director::{Admit, Candidate, RequestError, Running};
use crate::realservers::discovery::{add_usable, look_up_all};
use crate::reconcile::state::read_discovered;

pub(crate) use invalid::NoStandIn;
pub(crate) use last_cluster::LastCluster;

/// How long a running daemon waits for the realservers of new DNS names and lists. The resolver asks each of up to three name servers
/// for 5 s, see resolv.conf(5).
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);

/// The node for which files are admitted.
#[derive(Clone)]
pub(crate) struct Site {
    pub(crate) node: String,
    pub(crate) state_directory: PathBuf,
}

#[derive(Clone, Copy)]
enum Occasion<'a> {
    Start {
        /// Whether this start completes `lvsd cluster init` or `lvsd cluster recover`.
        is_founding: bool,
    },
    Change {
        input: &'a Input,
        running: &'a Running,
    },
}

/// The file that is to replace a running configuration.
pub(crate) enum Input {
    /// The present content of `lvsd.toml`.
    Reload,
    /// A text for which `lvsd plan` asks what a reload would do.
    Plan { path: PathBuf, text: Text },
    /// A version, or a text that is tried before it becomes a version.
    Version(Text),
    /// The active text, with the present content of the files that it names.
    Active,
}

pub(crate) struct Admitted {
    pub(crate) candidate: Candidate,
    /// Whether the stored version stands in for the file of a start.
    pub(crate) is_stand_in: bool,
}

impl Site {
    pub(crate) fn admit_at_start(&self, file: Config, is_founding: bool) -> Result<Admitted, RequestError> {
        self.admit(file, Occasion::Start { is_founding })
    }

    /// Defers reading and admitting a file until the director knows which configuration the file would replace.
    pub(crate) fn admission_of(&self, input: Input) -> Admit {
        let site = self.clone();
        Box::new(move |running| {
            let file = site.parse(&input, &running.config)?;
            let admitted = site.admit(file, Occasion::Change { input: &input, running })?;
            Ok(admitted.candidate)
        })
    }

    /// Blocks on disks and name services.
    fn admit(&self, file: Config, occasion: Occasion<'_>) -> Result<Admitted, RequestError> {
        let config = match occasion {
            Occasion::Start { .. } | Occasion::Change { input: Input::Reload, .. } => {
                received_file::prefer(file, &self.state_directory, &self.node)
            }
            Occasion::Change { .. } => file,
        };
        let stand_in = self.check_cluster(&config, occasion)?;
        let is_stand_in = stand_in.is_some();
        let config = self.add_realservers(stand_in.unwrap_or(config), occasion)?;

        let active_vips = match occasion {
            Occasion::Start { .. } => &[][..],
            Occasion::Change { running, .. } => &running.config.vips,
        };
        let candidate = Candidate::resolve(config, active_vips, &self.node, &self.state_directory)?;
        Ok(Admitted { candidate, is_stand_in })
    }

    fn parse(&self, input: &Input, active: &Config) -> Result<Config, RequestError> {
        let purpose = Purpose::Node(self.node.clone());
        let parsed = match input {
            Input::Reload => Config::load_for(&purpose, &active.path),
            Input::Plan { path, text } => Config::parse_for(&purpose, path, text),
            Input::Version(text) => Config::parse_for(&purpose, &active.path, text),
            Input::Active => Config::parse_for(&purpose, &active.path, active.text.expose()),
        };
        parsed.map_err(RequestError::File)
    }

    /// Returns the configuration that has to stand in for `config`, if any.
    fn check_cluster(&self, config: &Config, occasion: Occasion<'_>) -> Result<Option<Config>, RequestError> {
        match occasion {
            Occasion::Start { is_founding } => {
                // `lvsd cluster recover` changes the members by a restart, and a former member can begin anew with any file.
                if config.cluster.is_none() || is_founding || Removal::read(&self.state_directory).is_some() {
                    return Ok(None);
                }
                outdated::stand_in(config, &self.state_directory, &self.node).map_err(RequestError::Outdated)
            }
            Occasion::Change { input, running } => {
                let is_version = matches!(input, Input::Version(_));
                ClusterSettings::refuse_change(&running.config, config, &self.node, is_version)?;
                Ok(None)
            }
        }
    }

    /// Adds the realservers from DNS and from lists.
    fn add_realservers(&self, config: Config, occasion: Occasion<'_>) -> Result<Config, RequestError> {
        let own_entry = config.cluster.as_ref().and_then(|cluster| cluster.node(&self.node));
        let is_witness = own_entry.is_some_and(|entry| entry.role == Role::Witness);
        if config.discovered.is_empty() || is_witness {
            return Ok(config);
        }
        let Occasion::Change { running, .. } = occasion else {
            // No lookup may prevent a start.
            return Ok(add_usable(config, read_discovered(&self.state_directory)));
        };

        let mut discovered = running.discovered.clone();
        let new_sources = config.discovered.keys().filter(|source| !running.discovered.contains_key(source));
        for (source, result) in look_up_all(new_sources, LOOKUP_TIMEOUT) {
            let found = result
                .map_err(|why| RequestError::Undiscovered { from: source.clone(), why: why.to_string() })?;
            discovered.insert(source, found.servers);
        }
        config.with_discovered(&discovered).map_err(RequestError::File)
    }
}
