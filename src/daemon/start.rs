//! Chooses the configuration with which the daemon starts.

use std::collections::BTreeSet;
use std::env;
use std::net::IpAddr;

use anyhow::Context as _;
use failover::rollout::Checksum;
use tokio::runtime::Runtime;

use super::end::REJOIN_VARIABLE;
use crate::cluster;
use crate::config::Config;
use crate::director::Candidate;
use crate::kernel::interface_names;
use crate::membership::founding::Intent;
use crate::reconcile::state::Store;
use crate::rollout::Rollout;
use crate::rollout::admit::{Admitted, LastCluster, Site};
use crate::rollout::text::checksum_of;

/// What has become of `lvsd.toml`.
pub(super) enum Choice {
    File,
    /// The file is active although it lacks the cluster that the state names.
    Standalone {
        last: Box<LastCluster>,
        contested: BTreeSet<IpAddr>,
    },
    /// The stored version stands in for a file with outdated members.
    OutdatedMembers,
    /// The stored version stands in for this file without `[cluster]`.
    MissingCluster(Checksum),
}

impl Choice {
    /// Gives a file that is not active its event and its problem.
    pub(super) fn report(&self, rollout: &Rollout) {
        match self {
            Self::File | Self::Standalone { .. } => {}
            // This reload is refused.
            Self::OutdatedMembers => rollout.begin_reload(),
            Self::MissingCluster(file) => rollout.report_missing_cluster(*file),
        }
    }

    /// Returns when this director has to return to its last cluster.
    pub(super) async fn until_rejoin(&self, rollout: &Rollout) {
        match self {
            Self::Standalone { last, contested } => {
                rollout.until_cluster_answers(last, contested.clone()).await
            }
            _ => std::future::pending().await,
        }
    }
}

pub(super) fn choose(
    file: Config,
    store: &Store,
    node: &str,
    runtime: &Runtime,
) -> anyhow::Result<(Candidate, Choice)> {
    let Some(last) = LastCluster::find(&file, store.directory(), node) else {
        let Admitted { candidate, is_stand_in } = admit(file, store, node)?;
        return Ok((candidate, if is_stand_in { Choice::OutdatedMembers } else { Choice::File }));
    };

    let contested = last.roll_call.contested_addresses(&file);
    if !contested.is_empty() {
        if env::var_os(REJOIN_VARIABLE).is_some() || runtime.block_on(last.answers_at_start(&contested)) {
            let candidate =
                rejoin(&last, &file, store, node).inspect_err(|_| give_up(&contested, &file, store))?;
            return Ok((candidate, Choice::MissingCluster(checksum_of(file.text.expose()))));
        }
        let outlook = if last.roll_call.has_keys {
            "until that cluster answers"
        } else {
            "and cannot notice the return of that cluster, whose keys are missing"
        };
        tracing::warn!(
            "the file has no [cluster], and too few nodes of the cluster {} answer; this director takes the vips {outlook}",
            last.roll_call.cluster()
        );
    }
    Ok((admit(file, store, node)?.candidate, Choice::Standalone { last: Box::new(last), contested }))
}

fn admit(file: Config, store: &Store, node: &str) -> anyhow::Result<Admitted> {
    let site = Site { node: node.to_owned(), state_directory: store.directory().to_owned() };
    let is_founding = file.cluster.is_some() && Intent::read(store.directory())?.is_some();
    Ok(site.admit_at_start(file, is_founding)?)
}

fn rejoin(last: &LastCluster, file: &Config, store: &Store, node: &str) -> anyhow::Result<Candidate> {
    let admitted = last.stand_in(file).and_then(|stored| admit(stored, store, node));
    admitted.map(|admitted| admitted.candidate).with_context(|| {
        format!(
            "{} has no [cluster], but the cluster {} runs with the same vips; copy that file, authkeys and the files that it names \
             from another director. The stored version cannot be used",
            file.path.display(),
            last.roll_call.cluster()
        )
    })
}

/// Marks the addresses that an earlier daemon without a cluster may have left, so that the end of a failed start removes them.
fn give_up(addresses: &BTreeSet<IpAddr>, file: &Config, store: &Store) {
    let mut contested =
        interface_names::resolve(Config { vips: file.vips.clone(), ..Config::default() }, &[]);
    for vip in &mut contested.vips {
        vip.addresses.retain(|net| addresses.contains(&net.addr()));
    }
    if let Err(error) = cluster::pass_addresses(store, &contested) {
        tracing::error!("this director may still have the addresses of vips; run `lvsd release`: {error:#}");
    }
}
