//! Predicts the effect of an operator's command on a realserver, a node or a VIP, and changes nothing.

use std::iter::zip;
use std::time::Instant;

use failover::{NodeState, Role};
use jiff::Timestamp;

use super::overrides::shared_overrides;
use super::{Director, MoveTarget, OverrideCommand, Prediction, RequestError};
use crate::config::VirtualService;
use crate::realservers::capacity::Capacity;
use crate::realservers::overrides::Overrides;

/// A command that has a dry run.
#[derive(Clone, Debug)]
pub enum OperatorCommand {
    Override(Vec<OverrideCommand>),
    Standby { node: Option<String>, standby: bool },
    Move { vip: String, target: MoveTarget },
}

impl Director {
    /// Fails if the command would be refused.
    pub(super) fn predict(&self, command: OperatorCommand) -> Result<Prediction, RequestError> {
        let member = || self.cluster.as_ref().ok_or(RequestError::Alone);
        let pending = match command {
            OperatorCommand::Override(commands) => return self.predict_override(commands),
            OperatorCommand::Standby { node, standby } if self.is_standalone_node(node.as_deref()) => {
                let effects = vec![format!("{}: {}", self.node, self.standby_effect(standby)?)];
                let mut warnings = Vec::new();
                if standby {
                    warnings.push(
                        "this director is standalone, and cannot tell whether another advertises its \
                         routed VIPs"
                            .to_owned(),
                    );
                }
                return Ok(Prediction { effects, warnings, ..Prediction::default() });
            }
            OperatorCommand::Standby { node, standby } => member()?.set_standby(node.as_deref(), standby)?,
            OperatorCommand::Move { vip, target } => member()?.move_vip(&vip, &target)?,
        };
        pending.predict(&member()?.cluster_state())
    }

    fn predict_override(&self, commands: Vec<OverrideCommand>) -> Result<Prediction, RequestError> {
        let batch = self.check_batch(commands)?;
        let new: Overrides = batch.new.iter().cloned().collect();
        let state = self.reconciler.state();
        let shared = shared_overrides(self.cluster.as_ref());
        if let Some(minimum) = &batch.minimum {
            minimum.check(&shared)?;
        }

        let effects =
            zip(&batch.new, &batch.effects).map(|(entry, effect)| format!("{}: {effect}", entry.target()));
        let mut prediction = Prediction { effects: effects.collect(), ..Prediction::default() };
        if !batch.is_local()
            && let Some(member) = &self.cluster
        {
            if let Some(obstacle) = member.sharing_obstacle(state.cluster_format_level) {
                if let Some(refusal) = obstacle.refusal(batch.minimum.is_some()) {
                    return Err(refusal);
                }
                prediction.warnings.push(format!("the command would apply {obstacle}"));
            } else if !member.overrides.has_room_for(&batch.new, &self.config) {
                return Err(RequestError::TooManyOverrides);
            }
        }

        let mut overrides = state.overrides.with(&shared, Timestamp::now());
        for entry in &batch.new {
            overrides.set(entry.clone());
        }
        let affected_services = self.config.services.iter().filter(|service| new.affects(service));
        let health_before = self.realservers.health();
        let mut health_after = health_before.clone();
        health_after.update(Instant::now(), affected_services.clone(), &overrides);

        if !batch.is_local() {
            prediction.warnings.extend(self.unreachable_advertisers(affected_services.clone()));
        }
        for service in affected_services {
            let lowest_capacity = |health| {
                Capacity::of(service, &new, health)
                    .min_by_key(|capacity| (capacity.working, capacity.serving))
            };
            if let Some(before) = lowest_capacity(health_before)
                && let Some(after) = lowest_capacity(&health_after)
            {
                prediction.add_capacity_change(service, &name_within(service, &new), &before, &after);
            }
        }
        Ok(prediction)
    }

    /// Warns of the silent directors that may still get clients of these services. A routed VIP needs no contact with the cluster.
    fn unreachable_advertisers<'a>(
        &self,
        mut services: impl Iterator<Item = &'a VirtualService>,
    ) -> Vec<String> {
        let Some(member) = &self.cluster else { return Vec::new() };
        let routed_vip_of = |service| self.config.routed_vips.iter().find(|vip| vip.has_service(service));
        let Some(vip) = services.find_map(routed_vip_of) else { return Vec::new() };
        let report = member.handle.report.borrow();
        let mut warnings = Vec::new();
        for (_, node) in report.view.nodes() {
            if node.role == Role::Director && node.state == NodeState::Dead {
                warnings.push(format!(
                    "{} is not heard; if it still advertises {}, it serves clients without this override until it returns",
                    node.name, vip.name
                ));
            }
        }
        warnings
    }
}

/// How a sentence about a service refers to its realservers that get these overrides.
fn name_within(service: &VirtualService, new: &Overrides) -> String {
    if let Some(only) = new.iter().next()
        && new.iter().nth(1).is_none()
    {
        return only.realserver.clone();
    }
    let selected: Vec<_> =
        service.realservers.iter().filter(|realserver| new.applies_to(service, realserver)).collect();
    match selected[..] {
        [only] => only.name.to_string(),
        _ => format!("the {} selected ones", selected.len()),
    }
}

impl Prediction {
    /// Describes how an override of `realserver` would change the capacity of a service.
    fn add_capacity_change(
        &mut self,
        service: &VirtualService,
        realserver: &str,
        before: &Capacity,
        after: &Capacity,
    ) {
        let name = &service.name;
        let total = service.realservers.len();
        self.effects.push(format!(
            "service {name}: {} of {total} realservers would serve (now {}), and {realserver} would have {}% of their weight (now {}%)",
            after.serving, before.serving, after.share(), before.share()
        ));
        if after.is_in_slow_start {
            self.effects
                .push(format!("service {name}: slow start would then raise the weight of {realserver}"));
        }

        if after.working == 0 {
            self.warnings.push(format!("service {name} would have no working realserver"));
        }
        let held = after.serving - after.working;
        if held > before.serving - before.working {
            self.warnings.push(format!(
                "service {name}: {held} of its realservers would serve despite failing checks"
            ));
        }
    }
}
