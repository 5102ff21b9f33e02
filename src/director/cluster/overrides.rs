//! Keeps the overrides of realservers in the CIB, the cluster's replicated document.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use failover::cib::{Cib, Digest, Version};
use failover::core::{NodeView, View};
use failover::placement::file_digest;
use failover::{Feature, FormatLevel, NodeId, Role};
use jiff::{SignedDuration, Timestamp};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::ClusterMember;
use crate::cluster::{EditError, Proposer};
use crate::config::Config;
use crate::director::error::Reply;
use crate::director::{Overridden, RequestError};
use crate::model::{Action, PeerReport};
use crate::realservers::minimum::{Minimum, TooFew};
use crate::realservers::overrides::{Override, Overrides, document};
use crate::reconcile::state::State;
use crate::support::threads::lock;

/// How long a realserver override command waits for the other directors to have the new CIB.
const CONFIRMATION: Duration = Duration::from_secs(2);
/// How often obsolete realserver overrides are removed from the CIB.
const TIDY_INTERVAL: Duration = Duration::from_secs(10);
/// How long a realserver's `enable` stays in the CIB for an unreachable director, to end the local overrides there when it returns.
const MAX_ENABLE_AGE: SignedDuration = SignedDuration::from_hours(30 * 24);
/// The bytes of the CIB's size limit that only `enable` may use, so that a realserver can be enabled even if the CIB is full.
const RESERVE: usize = 1024;

/// Why a realserver override does not apply to the whole cluster.
#[derive(Debug, thiserror::Error)]
pub(in crate::director) enum Unshared {
    #[error("this applies only on this director")]
    Unwanted,
    #[error("this applies only on this director, which has no cluster")]
    Alone,
    #[error("this applies ONLY on this director, which hears no majority; repeat the command when it does")]
    NoQuorum,
    #[error(
        "this applies ONLY on this director, because a node has an earlier release; repeat the command \
         on the others"
    )]
    EarlierRelease,
    #[error(
        "this applies ONLY on this director, because it has never heard {0}; repeat the command on the \
         others"
    )]
    Unheard(String),
    #[error(
        "this may apply ONLY on this director, because the cluster has not confirmed it ({0}); repeat \
         the command"
    )]
    Unchanged(#[from] EditError),
    #[error("the cluster document is full")]
    Full,
    #[error(transparent)]
    TooFew(TooFew),
}

impl Unshared {
    /// The error if the override must not fall back to this director alone. A minimum forbids that, because a concurrent command on
    /// another director would not see the override.
    pub(in crate::director) fn refusal(&self, has_minimum: bool) -> Option<RequestError> {
        let obstacle = match self {
            Self::Full => return Some(RequestError::TooManyOverrides),
            Self::TooFew(too_few) => return Some(too_few.clone().into()),
            Self::Unwanted | Self::Alone => return None,
            Self::NoQuorum => "this director hears no majority".to_owned(),
            Self::EarlierRelease => "a node has an earlier release".to_owned(),
            Self::Unheard(node) => format!("this director has never heard {node}"),
            Self::Unchanged(error) => {
                format!("it has not confirmed the command, which may still take effect ({error})")
            }
        };
        has_minimum.then_some(RequestError::NoAgreement(obstacle))
    }
}

/// Valid realserver overrides that take effect together or not at all.
pub(in crate::director) struct Batch {
    pub(in crate::director) new: Vec<Override>,
    /// A sentence for the operator about the effect of each override in `new`.
    pub(in crate::director) effects: Vec<String>,
    pub(in crate::director) minimum: Option<Minimum>,
}

impl Batch {
    pub(in crate::director) fn is_local(&self) -> bool {
        self.new.iter().any(|new| new.is_local)
    }
}

/// A realserver override command that has passed validation.
pub(in crate::director) struct Accepted {
    pub(in crate::director) batch: Batch,
    /// The name of the token, if the command came through the status page.
    pub(in crate::director) token: Option<String>,
    pub(in crate::director) reply: Reply<Overridden>,
}

/// A realserver override command with its result: where it is in force, or why the cluster did not store it.
pub(in crate::director) struct SharedCommand {
    pub(in crate::director) accepted: Accepted,
    pub(in crate::director) result: Result<Confirmation, Unshared>,
}

/// The directors on which a committed realserver override is not known to be in force.
#[derive(Default)]
pub(in crate::director) struct Confirmation {
    /// The directors that run with an earlier CIB.
    pub(in crate::director) late: Vec<String>,
    /// The directors that are not heard. They get the CIB when they return.
    pub(in crate::director) absent: Vec<String>,
    /// The directors with another configuration file, in which the realserver may have another name.
    pub(in crate::director) other_file: Vec<String>,
}

impl Confirmation {
    fn new(view: &View, peers: &BTreeMap<NodeId, PeerReport>, me: Option<NodeId>, version: Version) -> Self {
        let file_of = |node: &NodeView| node.config_digest().map(file_digest);
        let own_file = me.and_then(|me| view.node(me)).and_then(file_of);
        let mut confirmation = Self::default();
        for (id, node) in directors(view) {
            let applied_version = if Some(id) == me {
                Some(view.latest_document().version())
            } else {
                peers.get(&id).and_then(|report| report.overrides_version.as_ref()?.parse().ok())
            };
            let has_version = applied_version >= Some(version) || has_stored(node, version);
            if has_version {
                if file_of(node) != own_file {
                    confirmation.other_file.push(node.name.clone());
                }
            } else if node.state.is_heard() {
                confirmation.late.push(node.name.clone());
            } else {
                confirmation.absent.push(node.name.clone());
            }
        }
        confirmation
    }
}

pub(in crate::director) struct SharedOverrides {
    committed: Overrides,
    /// The overrides that apply on this director while it waits for their commit, which can take long with slow disks.
    pending: Vec<Override>,
    /// The digest of the CIB that the committed realserver overrides come from.
    pub(super) digest: Option<Digest>,
    pub(super) version: Version,
    /// The earliest time for the next attempt to add carried overrides to the CIB.
    next_share: Instant,
    /// When this director next looks for obsolete realserver overrides.
    next_tidy: Instant,
    /// The digest of the CIB when this director last looked for obsolete overrides.
    tidied_digest: Option<Digest>,
    pub(super) commands: JoinSet<SharedCommand>,
}

impl Default for SharedOverrides {
    fn default() -> Self {
        Self {
            committed: Overrides::default(),
            pending: Vec::new(),
            digest: None,
            version: Version::default(),
            next_share: Instant::now(),
            next_tidy: Instant::now(),
            tidied_digest: None,
            commands: JoinSet::new(),
        }
    }
}

impl SharedOverrides {
    /// The committed and the pending overrides.
    pub(in crate::director) fn in_force(&self) -> Overrides {
        self.committed.iter().chain(&self.pending).cloned().collect()
    }

    /// Ends the wait for the commit of these overrides.
    pub(in crate::director) fn finish(&mut self, finished: &[Override]) {
        let finished: BTreeSet<&Override> = finished.iter().collect();
        self.pending.retain(|entry| !finished.contains(entry));
    }

    /// The overrides that can make room for new ones.
    fn dispensable(&self, config: &Config) -> BTreeSet<Override> {
        let needed = self.committed.needed(config);
        self.committed
            .iter()
            .filter(|entry| entry.action == Action::Enable && !needed.contains(entry))
            .cloned()
            .collect()
    }

    pub(in crate::director) fn has_room_for(&self, new: &[Override], config: &Config) -> bool {
        extended(&self.committed, new, &self.dispensable(config)).is_some()
    }
}

impl ClusterMember {
    /// Reads the committed CIB. Returns whether its realserver overrides have changed.
    pub(in crate::director) fn read_overrides(&mut self) -> bool {
        let committed = self.handle.report.borrow().view.latest_document().clone();
        if self.overrides.digest == Some(committed.digest()) {
            return false;
        }
        self.overrides.digest = Some(committed.digest());
        self.overrides.version = committed.version();
        let before = std::mem::replace(&mut self.overrides.committed, document::read(committed.cib()));
        before != self.overrides.committed
    }

    /// The format level that all nodes can read, if heartbeats from all have arrived since this daemon started.
    pub(in crate::director) fn format_level(&self) -> Option<FormatLevel> {
        let view = &self.handle.report.borrow().view;
        unheard(view, self.me).is_none().then_some(view.format_level)
    }

    /// Why a realserver override cannot be stored in the CIB now, if anything prevents it. `known_level` is the last result of
    /// [`Self::format_level`], also of an earlier daemon.
    pub(in crate::director) fn sharing_obstacle(&self, known_level: FormatLevel) -> Option<Unshared> {
        let view = &self.handle.report.borrow().view;
        if !view.quorate {
            Some(Unshared::NoQuorum)
        } else if !view.format_level.has(Feature::SharedOverrides) {
            Some(Unshared::EarlierRelease)
        } else if !known_level.has(Feature::SharedOverrides) && self.overrides.committed.is_empty() {
            // A node from which no heartbeat has arrived could run an lvsd release that refuses a CIB with realserver overrides.
            unheard(view, self.me).map(|node| Unshared::Unheard(node.name.clone()))
        } else {
            None
        }
    }

    /// Stores a realserver override in the CIB, in the background. [`next_event`](super::next_event) returns the result.
    pub(in crate::director) fn share(&mut self, accepted: Accepted, config: &Config) {
        let dispensable = self.overrides.dispensable(config);
        // Such a command takes effect here even if its commit fails. Any other command may still be refused.
        if accepted.batch.minimum.is_none() && self.overrides.has_room_for(&accepted.batch.new, config) {
            self.overrides.pending.extend_from_slice(&accepted.batch.new);
        }

        let mut proposer = self.handle.proposer();
        let mut report = self.handle.report.clone();
        let me = self.me;
        let mut peers = self.peer_reports.clone();
        self.overrides.commands.spawn(async move {
            let Batch { new, minimum, .. } = &accepted.batch;
            let version = match store(&mut proposer, new, minimum.as_ref(), &dispensable).await {
                Ok(version) => version,
                Err(why) => return SharedCommand { accepted, result: Err(why) },
            };

            let deadline = Instant::now() + CONFIRMATION;
            loop {
                let latest = Arc::clone(&report.borrow());
                let confirmation = Confirmation::new(&latest.view, &peers.borrow(), me, version);
                if confirmation.late.is_empty() || Instant::now() >= deadline {
                    return SharedCommand { accepted, result: Ok(confirmation) };
                }
                tokio::select! {
                    Ok(()) = report.changed() => {}
                    Ok(()) = peers.changed() => {}
                    () = sleep_until(deadline) => {}
                }
            }
        });
    }

    /// Adds the overrides to the CIB that this director has carried over for the cluster. They stay in `state` until the CIB has them.
    pub(in crate::director) fn share_carried(&mut self, state: &State) {
        let carried: Overrides = state.overrides.iter().filter(|entry| !entry.is_local).cloned().collect();
        if carried.is_empty()
            || Instant::now() < self.overrides.next_share
            || self.sharing_obstacle(state.cluster_format_level).is_some()
        {
            return;
        }
        self.overrides.next_share = Instant::now() + CONFIRMATION;

        let add = move |overrides: &mut Overrides| {
            let current = carried.iter().filter(|entry| !overrides.cancels(entry)).cloned().collect();
            let merged = overrides.with(&current, Timestamp::now());
            if document::size(&merged) <= document::MAX_BYTES - RESERVE {
                *overrides = merged;
            }
        };
        let mut proposer = self.handle.proposer();
        tokio::spawn(async move { proposer.edit(|cib| edit(cib, &add)).await });
    }

    /// Removes obsolete realserver overrides from the CIB. Only the first live director does this.
    pub(in crate::director) fn tidy_overrides(&mut self, config: &Config) {
        let SharedOverrides { committed, digest, next_tidy, tidied_digest, .. } = &mut self.overrides;
        if committed.is_empty() || Instant::now() < *next_tidy {
            return;
        }
        let is_cib_unchanged = tidied_digest == digest;
        *tidied_digest = *digest;
        *next_tidy = Instant::now() + TIDY_INTERVAL;

        let report = Arc::clone(&self.handle.report.borrow());
        let view = &report.view;
        let first_live_director = directors(view).find(|(_, node)| node.state.is_heard());
        let Some((first_id, first_node)) = first_live_director else { return };
        let is_responsible = Some(first_id) == self.me;
        if !is_responsible || !view.quorate {
            return;
        }

        let is_up_to_date = |node: &NodeView| {
            has_stored(node, view.latest_document().version())
                && node.state.is_heard()
                && node.config_digest() == first_node.config_digest()
        };
        // All directors have had time to apply this version of the CIB, and have the same realservers.
        let is_settled = is_cib_unchanged && directors(view).all(|(_, node)| is_up_to_date(node));
        let obsolete = obsolete_overrides(committed, config, is_settled);

        if !obsolete.is_empty() {
            let mut proposer = self.handle.proposer();
            // If removing the obsolete overrides from the CIB fails, the next periodic clean-up tries again.
            tokio::spawn(async move {
                let remove = |overrides: &mut Overrides| overrides.retain(|entry| !obsolete.contains(entry));
                proposer.edit(|cib| edit(cib, remove)).await
            });
        }
    }
}

/// The overrides that have ended or are no longer needed. Until the cluster `is_settled`, another director may still need the latter.
fn obsolete_overrides(committed: &Overrides, config: &Config, is_settled: bool) -> BTreeSet<Override> {
    let now = Timestamp::now();
    let active = committed.with(&Overrides::default(), now);
    let needed = active.needed(config);

    let mut obsolete = BTreeSet::new();
    for entry in committed.iter() {
        let is_old_enable = entry.action == Action::Enable
            && entry.at.is_none_or(|at| now.duration_since(at) > MAX_ENABLE_AGE);
        let is_dispensable = !needed.contains(entry) && (is_settled || is_old_enable);
        if entry.has_ended(now) || is_dispensable {
            obsolete.insert(entry.clone());
        }
    }
    obsolete
}

/// Commits realserver overrides to the CIB, in one edit. Removes the `dispensable` overrides if there is no room otherwise.
///
/// The cluster commits an edit only on top of the version that it was made from, so `minimum` sees each concurrent command.
async fn store(
    proposer: &mut Proposer,
    new: &[Override],
    minimum: Option<&Minimum>,
    dispensable: &BTreeSet<Override>,
) -> Result<Version, Unshared> {
    // An edit has no return value, and runs again after a conflict. Its last run leaves its refusal here.
    let refusal = Mutex::new(None);
    let add = |overrides: &mut Overrides| {
        let obstacle = if let Some(minimum) = minimum
            && let Err(too_few) = minimum.check(overrides)
        {
            Some(Unshared::TooFew(too_few))
        } else if let Some(changed) = extended(overrides, new, dispensable) {
            *overrides = changed;
            None
        } else {
            Some(Unshared::Full)
        };
        *lock(&refusal) = obstacle;
    };

    let version = proposer.edit(|cib| edit(cib, add)).await?;
    match lock(&refusal).take() {
        Some(obstacle) => Err(obstacle),
        None => Ok(version),
    }
}

/// The overrides with the `new` ones, or `None` if the CIB has no room for them.
fn extended(overrides: &Overrides, new: &[Override], dispensable: &BTreeSet<Override>) -> Option<Overrides> {
    let only_enables = new.iter().all(|entry| entry.action == Action::Enable);
    let limit = if only_enables { document::MAX_BYTES } else { document::MAX_BYTES - RESERVE };
    let mut changed = overrides.clone();
    for entry in new {
        changed.set(Override { at: entry.at.map(|at| overrides.next_time(at)), ..entry.clone() });
    }
    if document::size(&changed) > limit {
        changed.retain(|entry| !dispensable.contains(entry));
    }
    (document::size(&changed) <= limit).then_some(changed)
}

fn edit(cib: &mut Cib, change: impl FnOnce(&mut Overrides)) {
    let mut overrides = document::read(cib);
    change(&mut overrides);
    document::write(cib, &overrides);
}

fn directors(view: &View) -> impl Iterator<Item = (NodeId, &NodeView)> {
    view.nodes().filter(|(_, node)| node.role != Role::Witness)
}

/// Whether a node has this version of the CIB or a later one on disk, and knows that it is committed.
fn has_stored(node: &NodeView, version: Version) -> bool {
    node.document.is_some_and(|document| document.committed && document.id.version >= version)
}

/// The first peer from which no heartbeat has arrived since this daemon started.
fn unheard(view: &View, me: Option<NodeId>) -> Option<&NodeView> {
    view.nodes().find(|(id, node)| Some(*id) != me && node.silence.is_none()).map(|(_, node)| node)
}

#[cfg(test)]
mod tests;
