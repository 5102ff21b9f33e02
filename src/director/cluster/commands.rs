//! Operator commands for nodes and VIPs. Each command edits the cluster document, and waits for the edit to take effect.

mod connections;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use failover::cib::Cib;
use failover::core::{LeaseState, ProposalError, View, VipView};
use failover::{Deficit, NodeId, NodeState, NotReady, VipId};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::maintenance::Maintenance;
use super::{Cause, ClusterMember, Kind, MoveTarget, Names, RequestError};
use crate::cluster::cib::{ClusterState, ConnectivityChecks};
use crate::cluster::{ClusterReport, Proposer, sync};
use crate::config::text::operand;
use crate::director::Prediction;
use crate::support::object::Object;

/// How long an operator's node or VIP command waits to take effect.
const TIMEOUT: Duration = Duration::from_secs(5);

const SOLE_VOTER: &str = "it has the only vote, so the cluster loses its quorum if lvsd stops there (`lvsd cluster token` adds nodes)";

type Change = Box<dyn Fn(&mut Cib) + Send + Sync>;

/// The cluster state that an operator's command waits for.
#[derive(Clone, Debug)]
enum ExpectedEffect {
    /// A node is in standby and owns no VIP, or is online.
    Standby { node: NodeId, standby: bool },
    /// A VIP was moved to a node, or that move was undone and the cluster places the VIP.
    Move { vip: String, to: Option<NodeId> },
    /// A VIP's fail counts were reset in the CIB.
    CleanUp { vip: String },
}

/// A VIP that an operator's command can take from its present owner.
struct MovingVip {
    vip: VipId,
    from: NodeId,
}

pub(in crate::director) struct PendingCommand {
    change: Change,
    proposer: Proposer,
    effect: ExpectedEffect,
    names: Names,
    me: Option<NodeId>,
    report: watch::Receiver<Arc<ClusterReport>>,
    sync: watch::Receiver<Arc<sync::SyncReport>>,
    checks: ConnectivityChecks,
    /// How long the operator's command waits to take effect in the cluster.
    timeout: Duration,
}

impl ClusterMember {
    /// Prepares `lvsd vip unmanage` or `lvsd vip manage`, which records `text` as an event if it succeeds.
    pub(in crate::director) fn maintain<
        F: Future<Output = Result<String, RequestError>>,
        C: FnOnce(Maintenance) -> F,
    >(
        &self,
        vip: &str,
        text: &'static str,
        command: C,
    ) -> Result<impl Future<Output = F::Output> + use<F, C>, RequestError> {
        let vip = self.vip_name(vip)?;
        let events = self.events.clone();
        let object = Object::Vip(vip.clone());
        let result = command(Maintenance {
            vip,
            proposer: self.handle.proposer(),
            report: self.handle.report.clone(),
            names: self.handle.names.clone(),
            deadtime: self.deadtime,
        });
        Ok(async move {
            let message = result.await?;
            events.record(Kind::OperatorCommand, object, text, Cause::Operator);
            Ok(message)
        })
    }

    /// Prepares a command that puts a node into standby or brings it online. `None` means this node.
    pub(in crate::director) fn set_standby(
        &self,
        node: Option<&str>,
        standby: bool,
    ) -> Result<PendingCommand, RequestError> {
        let node = self.node_id(node.unwrap_or(&self.node))?;
        let name = self.handle.names.node(node);
        let change = move |cib: &mut Cib| {
            if standby {
                cib.standby.insert(name.clone());
            } else {
                cib.standby.remove(&name);
            }
        };
        Ok(self.prepare(Box::new(change), ExpectedEffect::Standby { node, standby }))
    }

    pub(in crate::director) fn move_vip(
        &self,
        vip: &str,
        target: &MoveTarget,
    ) -> Result<PendingCommand, RequestError> {
        let vip = self.vip_name(vip)?;
        let state = self.cluster_state();
        let names = &self.handle.names;
        let nowhere = |node: String, why| RequestError::Nowhere { vip: vip.clone(), node, why };
        let leader = state.committed().declaration.leader_of(&vip);
        if leader != vip && !matches!(target, MoveTarget::Anywhere) {
            return Err(nowhere(
                "another node".to_owned(),
                format!("it stays with {leader}; `lvsd vip move {}` moves both", operand(&leader)),
            ));
        }

        let to = match target {
            MoveTarget::Anywhere => None,
            MoveTarget::Node(node) => {
                let node = self.node_id(node)?;
                if let Some(why) = state.move_error(&vip, node) {
                    return Err(nowhere(names.node(node), why));
                }
                Some(node)
            }
            MoveTarget::Elsewhere => {
                let best = state.best_alternative(&vip);
                Some(best.map_err(|why| nowhere("another node".to_owned(), why))?)
            }
        };

        let node = to.map(|node| names.node(node));
        let effect = ExpectedEffect::Move { vip: vip.clone(), to };
        let change = move |cib: &mut Cib| {
            if let Some(node) = &node {
                cib.moves.insert(vip.clone(), node.clone());
            } else {
                cib.moves.remove(&vip);
            }
        };
        Ok(self.prepare(Box::new(change), effect))
    }

    /// Prepares a command that resets a VIP's fail count on one node, or on all nodes.
    pub(in crate::director) fn clean_up(
        &self,
        vip: &str,
        node: Option<&str>,
    ) -> Result<PendingCommand, RequestError> {
        let vip = self.vip_name(vip)?;
        let node_id = node.map(|name| self.node_id(name)).transpose()?;
        let only_node = node_id.map(|id| self.handle.names.node(id));
        let effect = ExpectedEffect::CleanUp { vip: vip.clone() };
        // A fail count of 0 also resets the node's flap damping. The DC then removes the entry.
        let change = move |cib: &mut Cib| {
            for (name, _) in &cib.declaration.nodes {
                if only_node.as_ref().is_none_or(|only_node| only_node == name) {
                    cib.failures.insert((vip.clone(), name.clone()), 0);
                }
            }
        };
        Ok(self.prepare(Box::new(change), effect))
    }

    /// Records a prepared command as an event, and returns the future that carries it out.
    pub(in crate::director) fn run_command(
        &self,
        command: PendingCommand,
        token: Option<&str>,
    ) -> impl Future<Output = Result<String, RequestError>> + use<> {
        let PendingCommand { effect, names, .. } = &command;
        self.events.record_command(effect.object(names), &effect.intent(names), token);
        command.run()
    }

    /// Builds an operator's cluster command without running it.
    fn prepare(&self, change: Change, effect: ExpectedEffect) -> PendingCommand {
        let names = self.handle.names.clone();
        PendingCommand {
            change,
            proposer: self.handle.proposer(),
            effect,
            names,
            me: self.me,
            report: self.handle.report.clone(),
            sync: self.handle.sync.report.clone(),
            checks: self.connectivity_checks.clone(),
            timeout: TIMEOUT,
        }
    }

    /// Checks that `name` is a configured failover VIP, not a routed VIP, and returns the name.
    fn vip_name(&self, name: &str) -> Result<String, RequestError> {
        if self.handle.names.routed_vips().any(|routed| routed == name) {
            return Err(RequestError::Routed { vip: name.to_owned() });
        }
        let names: Vec<_> = self.handle.names.vips().map(str::to_owned).collect();
        if names.iter().any(|vip| vip == name) {
            return Ok(name.to_owned());
        }
        Err(RequestError::Unknown { what: "vip", name: name.to_owned(), present: names })
    }

    fn node_id(&self, name: &str) -> Result<NodeId, RequestError> {
        let names = &self.handle.names;
        names.node_named(name).ok_or_else(|| RequestError::Unknown {
            what: "node",
            name: name.to_owned(),
            present: names.nodes().map(str::to_owned).collect(),
        })
    }
}

impl PendingCommand {
    /// Predicts the placement with the edited document, as `lvsd cib replace --dry-run` does.
    pub(in crate::director) fn predict(&self, state: &ClusterState) -> Result<Prediction, RequestError> {
        let Self { effect, names, .. } = self;
        let view = state.view();
        if !view.quorate {
            return Err(RequestError::Unchanged(ProposalError::NoQuorum.into()));
        }

        let mut cib = Cib::clone(state.committed());
        // `run` first undoes a move that it repeats.
        if let ExpectedEffect::Move { vip, .. } = effect {
            cib.moves.remove(vip);
        }
        let before = cib.clone();
        (self.change)(&mut cib);
        let placements = state.predict_change(&before, &cib);

        let (mut effects, mut warnings) = state.consequences(&placements);
        effects.insert(0, format!("{}: {}", effect.object(names), effect.intent(names)));
        for placement in &placements {
            if let Some(from) = placement.now
                && let Some(to) = placement.then
                && from != to
            {
                warnings.extend(loss(view, names, VipId::of(&placement.vip), from, to));
            }
        }
        warnings.extend(self.unfinished_copies());

        if let ExpectedEffect::Standby { node, standby: true } = *effect {
            let peers = view.nodes().filter(|(id, peer)| *id != node && peer.state.is_heard());
            let advertised_elsewhere: Vec<_> = peers.flat_map(|(id, _)| advertised(view, id)).collect();
            for vip in names.routed_vips() {
                let vip_id = VipId::of(vip);
                if !advertised(view, node).any(|id| id == vip_id) {
                    continue;
                }
                effects.push(format!("{} would withdraw {vip}", names.node(node)));
                if !advertised_elsewhere.contains(&vip_id) {
                    warnings.push(format!("no other director advertises {vip}"));
                }
            }
            if is_sole_voter(view, node) {
                warnings.push(SOLE_VOTER.to_owned());
            }
        }

        let destination = match effect {
            ExpectedEffect::Move { to, .. } => to.map(|node| names.node(node)),
            _ => None,
        };
        Ok(Prediction { effects, warnings, destination })
    }

    /// Runs the operator's cluster command and describes the result. Returns [`RequestError::Pending`] if the command does not take effect
    /// in time.
    async fn run(mut self) -> Result<String, RequestError> {
        let start = Instant::now();
        let moving_vips = self.effect.moving_vips(&self.report.borrow().view);
        let warnings = self.await_next_owners().await;
        let connection_count = self.connections_of(moving_vips.iter().map(|moving| moving.from));

        if !moving_vips.is_empty() {
            self.undo_repeated_move().await?;
        }
        self.proposer.edit(&self.change).await?;

        let Self { effect, names, .. } = &self;
        let Some(report) = self.await_effect().await else {
            let why = effect.obstacle(names, &self.state(), self.me);
            return Err(RequestError::Pending { object: effect.object(names), why });
        };

        let mut clauses = vec![effect.result(names, &report.view)];
        let seconds = start.elapsed().as_secs_f64();
        let deadline = Instant::now() + connections::counting_time(connection_count);
        for MovingVip { vip, from } in moving_vips {
            let new_owner = report.view.vip(vip).and_then(|vip| vip.owner);
            if new_owner != Some(from)
                && let Some(survivors) = self.survivors(vip, connection_count, start..deadline).await
            {
                let clause = match effect {
                    // The message already begins with the name of this VIP.
                    ExpectedEffect::Move { vip: name, .. } if VipId::of(name) == vip => survivors,
                    _ => format!("{}: {survivors}", names.vip(vip)),
                };
                clauses.push(clause);
            }
            if let Some(to) = new_owner
                && let Some(loss) = loss(&report.view, names, vip, from, to)
            {
                clauses.push(format!("warning: {loss}"));
            }
        }
        clauses.extend(warnings);
        clauses.extend(self.postponed_returns());
        Ok(format!("{} {}; it took {seconds:.2} s", effect.object(names), clauses.join("; ")))
    }

    /// Removes an earlier move to the same node from the CIB. Such a move outlasts a failover, and the VIP would then wait as for any
    /// failback.
    async fn undo_repeated_move(&mut self) -> Result<(), RequestError> {
        let ExpectedEffect::Move { ref vip, to: Some(node) } = self.effect else { return Ok(()) };
        let awaits_failback = |vip: &VipView| vip.moved_to == Some(node) && vip.owner != Some(node);
        let is_repeated = self.report.borrow().view.vip(VipId::of(vip)).is_some_and(awaits_failback);
        if is_repeated {
            let vip = vip.clone();
            let undo: Change = Box::new(move |cib| {
                cib.moves.remove(&vip);
            });
            self.proposer.edit(&undo).await?;
        }
        Ok(())
    }

    /// Waits for a cluster report that shows the expected effect. Returns `None` if none arrives in time.
    async fn await_effect(&self) -> Option<Arc<ClusterReport>> {
        let mut reports = self.report.clone();
        let reached = reports.wait_for(|report| self.effect.is_reached(&report.view, self.me));
        match timeout(self.timeout, reached).await {
            Ok(Ok(report)) => Some(Arc::clone(&report)),
            _ => None,
        }
    }

    fn state(&self) -> ClusterState {
        ClusterState { report: Arc::clone(&self.report.borrow()), checks: self.checks.clone(), without: None }
    }
}

/// Describes what clients lose when a VIP leaves a director that is still heard.
pub(super) fn loss(view: &View, names: &Names, vip: VipId, from: NodeId, to: NodeId) -> Option<String> {
    let former_owner = view.node(from)?;
    if !former_owner.state.is_heard() || former_owner.status.not_ready == Some(NotReady::Hung) {
        return None;
    }
    let (what, verb) = match view.node(to)?.status.coverage_of(vip).deficit(from) {
        Deficit::None => return None,
        Deficit::Realserver => ("have a realserver", "reaches or drains"),
        Deficit::Service | Deficit::ConfirmedService => ("serve a service", "serves"),
    };
    let vip = names.vip(vip);
    let from = names.node(from);
    let to = names.node(to);
    Some(format!("{to} does not {what} of {vip} that {from} {verb} (see `lvsd status` on {to})"))
}

impl ExpectedEffect {
    /// The VIPs that the operator's command moves, each with its current owner.
    fn moving_vips(&self, view: &View) -> Vec<MovingVip> {
        let declaration = &view.document.cib().declaration;
        let leaves = |vip: VipId, owner: NodeId| match self {
            Self::Move { vip: name, to } => {
                *to != Some(owner) && declaration.group_of(name).any(|member| VipId::of(member) == vip)
            }
            Self::Standby { node, standby } => *standby && *node == owner,
            Self::CleanUp { .. } => false,
        };
        let mut moving_vips = Vec::new();
        for vip in &view.vips {
            if let Some(owner) = vip.owner
                && leaves(vip.id, owner)
            {
                moving_vips.push(MovingVip { vip: vip.id, from: owner });
            }
        }
        moving_vips
    }

    /// The node or VIP that the operator's command applies to, for events and messages.
    fn object(&self, names: &Names) -> Object {
        match self {
            Self::Standby { node, .. } => Object::Node(names.node(*node)),
            Self::Move { vip, .. } | Self::CleanUp { vip } => Object::Vip(vip.clone()),
        }
    }

    /// What the command asks of its [object](Self::object).
    fn intent(&self, names: &Names) -> String {
        match self {
            Self::Standby { standby: true, .. } => "an operator puts the node into standby".to_owned(),
            Self::Standby { standby: false, .. } => "an operator ends the standby of the node".to_owned(),
            Self::Move { to: Some(node), .. } => {
                format!("an operator moves the VIP to {}", names.node(*node))
            }
            Self::Move { to: None, .. } => {
                "an operator unpins the VIP, so the cluster chooses its owner again".to_owned()
            }
            Self::CleanUp { .. } => "an operator resets the fail count of the VIP".to_owned(),
        }
    }

    fn is_reached(&self, view: &View, me: Option<NodeId>) -> bool {
        match self {
            // Resetting fail counts is complete as soon as the CIB is committed.
            Self::CleanUp { .. } => true,
            Self::Standby { node, standby: false } => state(view, *node) == Some(NodeState::Online),
            Self::Standby { node, standby: true } => {
                let is_released = |vip: &VipView| {
                    // The view has only this node's own leases.
                    let has_lease = Some(*node) == me && vip.lease != LeaseState::None;
                    vip.owner != Some(*node) && !has_lease
                };
                let is_silent = is_silent(view, *node, me);
                let stands_by = state(view, *node) == Some(NodeState::Standby) || is_silent;
                let is_withdrawn = is_silent || advertised(view, *node).next().is_none();
                stands_by && is_withdrawn && view.vips.iter().all(is_released)
            }
            Self::Move { vip: name, to } => {
                let Some(vip) = view.vip(VipId::of(name)) else { return false };
                let lease_matches_owner = match vip.lease {
                    LeaseState::Held { .. } => vip.owner == me,
                    LeaseState::None => vip.owner != me,
                    LeaseState::Requested | LeaseState::Releasing => false,
                };
                // The DC deletes the move of a stateful VIP at once.
                let is_move_deleted = view.document.cib().declaration.is_stateful(name);
                let is_move_applied = vip.moved_to == *to || is_move_deleted;
                let has_arrived = to.is_none() || vip.owner == *to;
                lease_matches_owner && is_move_applied && has_arrived
            }
        }
    }

    /// What has happened to the [object](Self::object), as the rest of a sentence.
    fn result(&self, names: &Names, view: &View) -> String {
        match self {
            Self::CleanUp { .. } => "has no fail count any more, so the node is trusted again".to_owned(),
            Self::Standby { standby: false, .. } => "is online again".to_owned(),
            Self::Standby { standby: true, node } => standby_result(view, names, *node),
            Self::Move { vip, to: Some(node) } if view.document.cib().declaration.is_stateful(vip) => {
                format!("moved to {}", names.node(*node))
            }
            Self::Move { vip, to: Some(node) } => {
                format!(
                    "moved to {}, and is pinned there until `lvsd vip unmove {}`",
                    names.node(*node),
                    operand(&vip)
                )
            }
            Self::Move { vip, to: None } => match view.vip(VipId::of(vip)).and_then(|vip| vip.owner) {
                Some(node) => format!("is no longer pinned, and is on {}", names.node(node)),
                None => "is no longer pinned, and has no owner".to_owned(),
            },
        }
    }

    /// Explains why the operator's node or VIP command has not taken effect.
    fn obstacle(&self, names: &Names, state: &ClusterState, me: Option<NodeId>) -> String {
        let view = state.view();
        match self {
            Self::Standby { node, standby: false } => {
                if is_retiring(view, *node) {
                    return "it is being removed from the cluster".to_owned();
                }
                if is_silent(view, *node, me) {
                    return "it is not heard".to_owned();
                }
            }
            _ if !view.quorate => return "this node has no quorum".to_owned(),
            Self::Move { vip, to: Some(node) } => {
                if let Some(error) = state.move_error(vip, *node) {
                    return format!("it cannot move to {}, because {error}", names.node(*node));
                }
            }
            Self::CleanUp { .. } | Self::Standby { standby: true, .. } | Self::Move { to: None, .. } => {}
        }
        "the cluster has not completed it in time".to_owned()
    }
}

/// Describes a node that has gone into standby, and names the VIPs that no director serves now.
fn standby_result(view: &View, names: &Names, node: NodeId) -> String {
    let unowned_vips: Vec<_> =
        view.vips.iter().filter(|vip| vip.owner.is_none()).map(|vip| names.vip(vip.id)).collect();
    let heard_nodes = view.nodes().filter(|(_, node)| node.state.is_heard());
    let advertised_vips: Vec<_> = heard_nodes.flat_map(|(id, _)| advertised(view, id)).collect();
    let withdrawn_vips: Vec<_> =
        names.routed_vips().filter(|vip| !advertised_vips.contains(&VipId::of(vip))).collect();

    let are_all_served = unowned_vips.is_empty() && withdrawn_vips.is_empty();
    let headline = if are_all_served { "is in standby and has no VIP" } else { "is in standby" };
    let mut clauses = vec![headline.to_owned()];
    if !unowned_vips.is_empty() {
        clauses.push(format!("no director owns {}", unowned_vips.join(", ")));
    }
    if !withdrawn_vips.is_empty() {
        clauses.push(format!("no director advertises {}", withdrawn_vips.join(", ")));
    }
    if is_sole_voter(view, node) && view.vips.iter().any(|vip| vip.owner.is_some()) {
        clauses.push(format!("warning: {SOLE_VOTER}"));
    }
    clauses.join("; ")
}

/// Whether `node` is a peer from which this node receives no heartbeats.
fn is_silent(view: &View, node: NodeId, me: Option<NodeId>) -> bool {
    let is_unheard =
        matches!(state(view, node), Some(NodeState::Dead | NodeState::Left | NodeState::Unknown) | None);
    is_unheard && Some(node) != me
}

fn is_sole_voter(view: &View, node: NodeId) -> bool {
    view.voters == 1 && view.node(node).is_some_and(|node| node.is_voter)
}

fn is_retiring(view: &View, node: NodeId) -> bool {
    let voters = view.document.cib().voters.as_ref();
    voters.zip(view.node(node)).is_some_and(|(voters, node)| voters.retiring.contains(&node.member))
}

/// The routed VIPs that a node advertises.
fn advertised(view: &View, node: NodeId) -> impl Iterator<Item = VipId> {
    let vips = view.node(node).into_iter().flat_map(|node| &node.status.routed_vips);
    vips.filter(|vip| vip.advertised).map(|vip| vip.vip)
}

fn state(view: &View, node: NodeId) -> Option<NodeState> {
    view.node(node).map(|node| node.state)
}
