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
use crate::cluster::{Proposer, Report, Tense, sync};
use crate::config::text::operand;
use crate::director::Prediction;
use crate::support::object::Object;

/// How long an operator's node or VIP command waits to take effect.
const TIMEOUT: Duration = Duration::from_secs(5);

const RESET: &str = "its fail count is reset, and the node is trusted again";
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

pub(in crate::director) struct PendingCommand {
    change: Change,
    proposer: Proposer,
    effect: ExpectedEffect,
    names: Names,
    me: Option<NodeId>,
    report: watch::Receiver<Arc<Report>>,
    sync: watch::Receiver<Arc<sync::Report>>,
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
        let (events, object) = (self.events.clone(), Object::Vip(vip.clone()));
        let result = command(Maintenance {
            vip,
            proposer: self.handle.proposer(),
            report: self.handle.report.clone(),
            names: self.handle.names.clone(),
            deadtime: self.deadtime,
        });
        Ok(async move {
            result.await.inspect(|_| events.record(Kind::OperatorCommand, object, text, Cause::Operator))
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
        let (state, names) = (self.cluster_state(), &self.handle.names);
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
            cib.moves.remove(&vip);
            cib.moves.extend(node.iter().map(|node| (vip.clone(), node.clone())));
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
        let node = node.map(|node| self.node_id(node)).transpose()?;
        let node = node.map(|node| self.handle.names.node(node));
        let effect = ExpectedEffect::CleanUp { vip: vip.clone() };
        // A fail count of 0 also resets the node's flap damping. The DC then removes the entry.
        let change = move |cib: &mut Cib| {
            let nodes = cib.declaration.nodes.iter().map(|(known, _)| known);
            let nodes = nodes.filter(|known| node.as_ref().is_none_or(|node| node == *known));
            cib.failures.extend(nodes.map(|node| ((vip.clone(), node.clone()), 0)));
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
        if self.handle.names.routed_vips().any(|known| known == name) {
            return Err(RequestError::Routed { vip: name.to_owned() });
        }
        let names: Vec<_> = self.handle.names.vips().map(str::to_owned).collect();
        if names.iter().any(|known| known == name) {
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
        let (Self { effect, names, .. }, view) = (self, state.view());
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
        let placement = state.predict_change(&before, &cib);
        let (mut effects, mut warnings) = state.consequences(&placement);
        effects.insert(0, format!("{}: {}", effect.object(names), effect.intent(names)));
        let moving = placement.iter().filter(|it| it.now != it.then);
        warnings.extend(moving.filter_map(|it| loss(view, names, VipId::of(&it.vip), it.now?, it.then?)));
        warnings.extend(self.unfinished_copies());
        if let ExpectedEffect::Standby { node, standby: true } = *effect {
            let others = view.nodes().filter(|(id, it)| *id != node && it.state.is_heard());
            let elsewhere: Vec<_> = others.flat_map(|(id, _)| advertised(view, id)).collect();
            for vip in names.routed_vips().filter(|vip| advertised(view, node).any(|it| it == VipId::of(vip)))
            {
                effects.push(format!("{} would withdraw {vip}", names.node(node)));
                if !elsewhere.contains(&VipId::of(vip)) {
                    warnings.push(format!("no other director advertises {vip}"));
                }
            }
            warnings.extend(is_sole_voter(view, node).then(|| SOLE_VOTER.to_owned()));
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
        let moving = self.effect.moving(&self.report.borrow().view);
        let warnings = self.await_next_owners().await;
        let total = self.connections_of(moving.iter().map(|(_, owner)| *owner));
        if let ExpectedEffect::Move { to: Some(node), ref vip } = self.effect
            && !moving.is_empty()
        {
            // After a failover, the document still has the earlier move, and the VIP waits like any that returns.
            let is_repeated = self
                .report
                .borrow()
                .view
                .vip(VipId::of(vip))
                .is_some_and(|it| it.moved_to == Some(node) && it.owner != Some(node));
            if is_repeated {
                let vip = vip.clone();
                let undo: Change = Box::new(move |cib| drop(cib.moves.remove(&vip)));
                self.proposer.edit(&undo).await?;
            }
        }
        self.proposer.edit(&self.change).await?;
        let Self { effect, names, me, timeout: limit, .. } = &self;
        let mut reports = self.report.clone();
        let reached = async {
            let report = reports.wait_for(|report| effect.is_reached(&report.view, *me)).await;
            report.map(|report| Arc::clone(&report))
        };
        if let Ok(Ok(report)) = timeout(*limit, reached).await {
            let mut result = effect.result(names, &report.view);
            let seconds = start.elapsed().as_secs_f64();
            let owner = |id| report.view.vip(id)?.owner;
            let deadline = Instant::now() + connections::counting_time(total);
            for (vip, before) in moving {
                if owner(vip) != Some(before)
                    && let Some(connections) = self.survivors(vip, total, start..deadline).await
                {
                    let vip = match effect {
                        ExpectedEffect::Move { vip: name, .. } if VipId::of(name) == vip => String::new(),
                        _ => format!("{}: ", names.vip(vip)),
                    };
                    result = format!("{result}; {vip}{connections}");
                }
                if let Some(loss) = owner(vip).and_then(|to| loss(&report.view, names, vip, before, to)) {
                    result = format!("{result}; warning: {loss}");
                }
            }
            let result = [vec![result], warnings, self.postponed_returns()].concat().join("; ");
            return Ok(format!("{}: {result}; it took {seconds:.2} s", effect.object(names)));
        }
        let state = self.state();
        Err(RequestError::Pending { object: effect.object(names), why: effect.obstacle(names, &state, *me) })
    }

    fn state(&self) -> ClusterState {
        ClusterState { report: Arc::clone(&self.report.borrow()), checks: self.checks.clone(), without: None }
    }
}

/// Describes what clients lose when a VIP leaves a director that is still heard.
pub(super) fn loss(view: &View, names: &Names, vip: VipId, from: NodeId, to: NodeId) -> Option<String> {
    view.node(from).filter(|node| node.state.is_heard() && node.status.not_ready != Some(NotReady::Hung))?;
    let (what, verb) = match view.node(to)?.status.coverage_of(vip).deficit(from) {
        Deficit::None => return None,
        Deficit::Realserver => ("reach a realserver", "reaches"),
        Deficit::Service | Deficit::ConfirmedService => ("serve a service", "serves"),
    };
    let (vip, from, to) = (names.vip(vip), names.node(from), names.node(to));
    Some(format!("{to} does not {what} of {vip} that {from} {verb} (see `lvsd status` on {to})"))
}

impl ExpectedEffect {
    /// The VIPs that the operator's command moves, each with its current owner.
    fn moving(&self, view: &View) -> Vec<(VipId, NodeId)> {
        let leaves = |vip: VipId, owner: NodeId| match self {
            Self::Move { vip: name, to } => {
                *to != Some(owner)
                    && view.document.cib().declaration.group_of(name).any(|it| VipId::of(it) == vip)
            }
            Self::Standby { node, standby } => *standby && *node == owner,
            Self::CleanUp { .. } => false,
        };
        let owned = view.vips.iter().filter_map(|vip| Some((vip.id, vip.owner?)));
        owned.filter(|(vip, owner)| leaves(*vip, *owner)).collect()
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
            Self::Standby { standby: true, .. } => "goes into standby".to_owned(),
            Self::Standby { standby: false, .. } => "leaves standby".to_owned(),
            Self::Move { to: Some(node), .. } => format!("moves to {}", names.node(*node)),
            Self::Move { to: None, .. } => "the cluster places it again".to_owned(),
            Self::CleanUp { .. } => RESET.to_owned(),
        }
    }

    fn is_reached(&self, view: &View, me: Option<NodeId>) -> bool {
        match self {
            // Resetting fail counts is complete as soon as the CIB is committed.
            Self::CleanUp { .. } => true,
            Self::Standby { node, standby: false } => state(view, *node) == Some(NodeState::Online),
            Self::Standby { node, standby: true } => {
                let free = |vip: &VipView| {
                    vip.owner != Some(*node) && (Some(*node) != me || vip.lease == LeaseState::None)
                };
                let is_silent = is_silent(view, *node, me);
                let stands_by = state(view, *node) == Some(NodeState::Standby) || is_silent;
                let is_withdrawn = is_silent || advertised(view, *node).next().is_none();
                stands_by && is_withdrawn && view.vips.iter().all(free)
            }
            Self::Move { vip, to } => {
                let id = VipId::of(vip);
                // The DC deletes the move of a VIP with required monitors at once.
                let is_deleted = view.document.cib().declaration.has_required_monitor(vip);
                view.vip(id).is_some_and(|vip| {
                    let settled = match vip.lease {
                        LeaseState::Held { .. } => vip.owner == me,
                        LeaseState::None => vip.owner != me,
                        LeaseState::Requested | LeaseState::Releasing => false,
                    };
                    settled && (vip.moved_to == *to || is_deleted) && (to.is_none() || vip.owner == *to)
                })
            }
        }
    }

    fn result(&self, names: &Names, view: &View) -> String {
        match self {
            Self::CleanUp { .. } => RESET.to_owned(),
            Self::Standby { standby: false, .. } => "is online again".to_owned(),
            Self::Standby { standby: true, node } => {
                let unowned = view.vips.iter().filter(|vip| vip.owner.is_none());
                let unowned: Vec<_> = unowned.map(|vip| names.vip(vip.id)).collect();
                let heard = view.nodes().filter(|(_, it)| it.state.is_heard());
                let advertised: Vec<_> = heard.flat_map(|(node, _)| advertised(view, node)).collect();
                let withdrawn = names.routed_vips().filter(|vip| !advertised.contains(&VipId::of(vip)));
                let withdrawn: Vec<_> = withdrawn.map(str::to_owned).collect();
                let lists = [("without an owner", unowned), ("advertised by no director", withdrawn)];
                let lists = lists.into_iter().filter(|(_, vips)| !vips.is_empty());
                let lists: Vec<_> =
                    lists.map(|(what, vips)| format!("; {what}: {}", vips.join(", "))).collect();
                let is_needed = is_sole_voter(view, *node) && view.vips.iter().any(|vip| vip.owner.is_some());
                let warning = if is_needed { format!("; warning: {SOLE_VOTER}") } else { String::new() };
                match lists.concat() {
                    none if none.is_empty() => format!("is in standby and has no vip{warning}"),
                    lists => format!("is in standby{lists}{warning}"),
                }
            }
            Self::Move { vip, to: Some(node) }
                if view.document.cib().declaration.has_required_monitor(vip) =>
            {
                format!("moved to {}", names.node(*node))
            }
            Self::Move { vip, to: Some(node) } => {
                format!("moved to {}, until `lvsd vip release {}`", names.node(*node), operand(&vip))
            }
            Self::Move { vip, to: None } => {
                let id = VipId::of(vip);
                let known = view.vip(id);
                let place = match known.and_then(|vip| vip.owner) {
                    Some(node) => format!("on {}", names.node(node)),
                    None => "without an owner".to_owned(),
                };
                let reason =
                    known.and_then(|vip| vip.reason).map(|reason| names.reason(id, reason, Tense::Past));
                format!("released; it is {place} ({})", reason.as_deref().unwrap_or("not placed yet"))
            }
        }
    }

    /// Explains why the operator's node or VIP command has not taken effect.
    fn obstacle(&self, names: &Names, state: &ClusterState, me: Option<NodeId>) -> String {
        let view = state.view();
        let quorum = || (!view.quorate).then(|| "no majority of nodes with a DC is heard".to_owned());
        let obstacle = match self {
            Self::Standby { node, standby: false } if is_retiring(view, *node) => {
                Some("it is being removed from the cluster".to_owned())
            }
            Self::Standby { node, standby: false } => {
                is_silent(view, *node, me).then(|| "it is not heard".to_owned())
            }
            Self::CleanUp { .. } | Self::Standby { standby: true, .. } | Self::Move { to: None, .. } => {
                quorum()
            }
            Self::Move { vip, to: Some(node) } => {
                let error = || state.move_error(vip, *node);
                quorum().or_else(|| error().map(|error| format!("{}: {error}", names.node(*node))))
            }
        };
        obstacle.unwrap_or_else(|| "the cluster has not completed it in time".to_owned())
    }
}

/// Whether `node` is a peer from which this node receives no heartbeats.
fn is_silent(view: &View, node: NodeId, me: Option<NodeId>) -> bool {
    let heard =
        !matches!(state(view, node), Some(NodeState::Dead | NodeState::Left | NodeState::Unknown) | None);
    !heard && Some(node) != me
}

fn is_sole_voter(view: &View, node: NodeId) -> bool {
    view.voters == 1 && view.node(node).is_some_and(|it| it.is_voter)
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
    view.node(node).map(|known| known.state)
}
