//! Chooses the configuration with which the daemon starts.

use std::collections::BTreeSet;
use std::env;
use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context as _, anyhow};
use failover::rollout::Checksum;
use tokio::runtime::Runtime;

use super::end::REJOIN_VARIABLE;
use crate::config::{Config, MAX_BYTES, Purpose, read_limited};
use crate::director::{Candidate, RequestError};
use crate::kernel::address::Addresses;
use crate::membership::founding::Intent;
use crate::reconcile::state::{self, Found, Store};
use crate::rollout::admit::{Admitted, LastCluster, NoStandIn, Site};
use crate::rollout::text::checksum_of;
use crate::rollout::{Rollout, mention_last_copy};

/// What has become of `lvsd.toml`.
pub(super) enum Choice {
    File,
    /// The file is active although it lacks the cluster that the state names.
    Standalone {
        last: Box<LastCluster>,
        contested: BTreeSet<IpAddr>,
    },
    /// The stored version stands in for this file with outdated members.
    OutdatedMembers(Checksum),
    /// The stored version stands in for this file without `[cluster]`.
    MissingCluster(Checksum),
    /// The stored version stands in for this invalid file. `why` quotes nothing from the file.
    Invalid {
        checksum: Checksum,
        why: String,
    },
}

impl Choice {
    /// Tells the operator about a file that does not fit the state.
    pub(super) fn report(&self, rollout: &Rollout) {
        match self {
            Self::Standalone { last, contested } if !contested.is_empty() => {
                rollout.report_silent_cluster(last);
            }
            Self::File | Self::Standalone { .. } => {}
            Self::OutdatedMembers(file) => rollout.report_outdated_nodes(*file),
            Self::MissingCluster(file) => rollout.report_missing_cluster(*file),
            Self::Invalid { checksum, why } => rollout.report_invalid_file(*checksum, why),
        }
    }

    /// The addresses that this director had without a cluster must not get a lease beside their owner.
    pub(super) fn allows_adoption(&self) -> bool {
        !matches!(self, Self::MissingCluster(_)) && !is_rejoining()
    }

    /// Removes the cluster's addresses after the director has ended. The next process may not even get as far as reading its file.
    pub(super) fn prepare_rejoin(&self, state_directory: &Path) {
        let Self::Standalone { last, .. } = self else { return };
        warn_of_addresses(give_up(last, state_directory));
    }

    /// Returns when this director has to return to its last cluster.
    pub(super) async fn until_rejoin(&self, rollout: &Rollout) {
        match self {
            Self::Standalone { last, contested } => {
                rollout.until_cluster_answers(last, contested.clone()).await;
            }
            _ => std::future::pending().await,
        }
    }
}

pub(super) fn choose(
    path: &Path,
    store: &Store,
    node: &str,
    runtime: &Runtime,
) -> anyhow::Result<(Candidate, Choice)> {
    let file = match Config::load_for(&Purpose::Node(node.to_owned()), path) {
        Ok(file) => file,
        Err(report) => {
            let error = anyhow!("{} has problems\n{report}", path.display());
            let error = mention_last_copy(error, store.directory());
            return replace_invalid(path, error, report.headline(), store, node);
        }
    };
    let checksum = checksum_of(file.text.expose());
    let Some(last) = LastCluster::find(&file, store.directory(), node) else {
        return match admit(file, store, node) {
            Ok(Admitted { candidate, is_stand_in: true }) => {
                Ok((candidate, Choice::OutdatedMembers(checksum)))
            }
            Ok(Admitted { candidate, is_stand_in: false }) => Ok((candidate, Choice::File)),
            Err(error) => {
                let why = error.downcast_ref().map_or_else(|| error.to_string(), RequestError::headline);
                replace_invalid(path, error, why, store, node)
            }
        };
    };

    let contested = last.probe.contested_addresses(&file);
    if !contested.is_empty() && (is_rejoining() || runtime.block_on(last.answers_at_start(&contested))) {
        let candidate = rejoin(&last, &file, store, node)
            .inspect_err(|_| warn_of_addresses(give_up(&last, store.directory())))?;
        return Ok((candidate, Choice::MissingCluster(checksum)));
    }
    Ok((admit(file, store, node)?.candidate, Choice::Standalone { last: Box::new(last), contested }))
}

/// Returns the stored version, or else `error`. `why` is the short form of that error.
fn replace_invalid(
    path: &Path,
    error: anyhow::Error,
    why: String,
    store: &Store,
    node: &str,
) -> anyhow::Result<(Candidate, Choice)> {
    // Until a start has completed `lvsd cluster init` or `recover`, the stored version has the former members.
    let is_founding = !matches!(Intent::read(store.directory()), Ok(None));
    if is_founding {
        return Err(error);
    }
    match site(store, node).admit_stored_version(path) {
        Ok(candidate) => {
            tracing::error!("{error:#}");
            let checksum = checksum_of(&read_limited(path, MAX_BYTES).unwrap_or_default());
            Ok((candidate, Choice::Invalid { checksum, why }))
        }
        Err(NoStandIn::NoMember) => Err(error),
        Err(obstacle) => Err(anyhow!("{error:#}\n{obstacle}")),
    }
}

fn site(store: &Store, node: &str) -> Site {
    Site { node: node.to_owned(), state_directory: store.directory().to_owned() }
}

fn admit(file: Config, store: &Store, node: &str) -> anyhow::Result<Admitted> {
    let is_founding = file.cluster.is_some() && Intent::read(store.directory())?.is_some();
    Ok(site(store, node).admit_at_start(file, is_founding)?)
}

fn rejoin(last: &LastCluster, file: &Config, store: &Store, node: &str) -> anyhow::Result<Candidate> {
    let admitted = last.stand_in(file).and_then(|stored| admit(stored, store, node));
    admitted.map(|admitted| admitted.candidate).with_context(|| {
        format!(
            "{} has no [cluster], but the cluster {} runs with the same VIPs; copy that file, authkeys \
             and the files that it names from another director. The stored version cannot be used",
            file.path.display(),
            last.probe.cluster()
        )
    })
}

fn is_rejoining() -> bool {
    env::var_os(REJOIN_VARIABLE).is_some()
}

/// Removes the cluster's addresses that a daemon without a cluster has added. The next daemon corrects the state file.
fn give_up(last: &LastCluster, state_directory: &Path) -> anyhow::Result<()> {
    let Found::State(state) = state::peek(state_directory)? else { return Ok(()) };
    let of_cluster = last.probe.addresses();
    let mut kernel = Addresses::open()?;
    let present: BTreeSet<_> = kernel.list()?;
    for address in &state.addresses {
        // A director that is also a realserver has the addresses on `lo`, where they draw no clients.
        let is_vip = of_cluster.contains(&address.net.addr()) && address.interface.as_str() != "lo";
        if is_vip && address.is_in(&present) {
            kernel.remove(&address.interface, address.net)?;
        }
    }
    Ok(())
}

fn warn_of_addresses(removal: anyhow::Result<()>) {
    if let Err(error) = removal {
        tracing::error!("this director may still have the addresses of VIPs: {error:#}");
    }
}
