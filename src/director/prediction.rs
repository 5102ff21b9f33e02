//! Predicts the effect of an operator's command on a realserver, a node or a VIP, and changes nothing.

use jiff::Timestamp;

use super::overrides::shared_overrides;
use super::{Director, MoveTarget, OverrideCommand, RequestError};
use crate::config::{Realserver, VirtualService};
use crate::realservers::minimum::{is_up, serving};
use crate::realservers::overrides::{Override, Overrides};

/// A command that has a dry run.
#[derive(Clone, Debug)]
pub enum OperatorCommand {
    Override(OverrideCommand),
    Standby { node: Option<String>, standby: bool },
    Move { vip: String, target: MoveTarget },
}

/// What a command would do, in sentences for the operator.
#[derive(Debug, Default)]
pub struct Prediction {
    pub effects: Vec<String>,
    pub warnings: Vec<String>,
    /// The node that a move would choose.
    pub destination: Option<String>,
}

impl Director {
    /// Fails if the command would be refused.
    pub(super) fn predict(&self, command: OperatorCommand) -> Result<Prediction, RequestError> {
        let member = || self.cluster.as_ref().ok_or(RequestError::Alone);
        let pending = match command {
            OperatorCommand::Override(command) => return self.predict_override(command),
            OperatorCommand::Standby { node, standby } if self.is_standalone_node(node.as_deref()) => {
                let effects = vec![format!("{}: {}", self.node, self.standby_effect(standby)?)];
                return Ok(Prediction { effects, ..Prediction::default() });
            }
            OperatorCommand::Standby { node, standby } => member()?.set_standby(node.as_deref(), standby)?,
            OperatorCommand::Move { vip, target } => member()?.move_vip(&vip, &target)?,
        };
        pending.predict(&member()?.cluster_state())
    }

    fn predict_override(&self, command: OverrideCommand) -> Result<Prediction, RequestError> {
        let keep = command.keep;
        let (new, effect) =
            self.realservers.check_override(&self.config, &self.reconciler, &self.node, command)?;
        let (state, shared) = (self.reconciler.state(), shared_overrides(self.cluster.as_ref()));
        if let Some(count) = keep {
            self.minimum(count, &new).check(&shared)?;
        }
        let mut prediction =
            Prediction { effects: vec![format!("{}: {effect}", new.target())], ..Prediction::default() };
        let member = self.cluster.as_ref().filter(|_| !new.is_local);
        if let Some(obstacle) = member.and_then(|it| it.sharing_obstacle(state.cluster_format_level)) {
            if let Some(refusal) = obstacle.refusal(keep.is_some()) {
                return Err(refusal);
            }
            prediction.warnings.push(format!("the command would apply {obstacle}"));
        }
        let before = state.overrides.with(&shared, Timestamp::now());
        let mut after = before.clone();
        after.set(new.clone());
        for service in &self.config.services {
            let [Some((now, share_now)), Some((then, share))] =
                [&before, &after].map(|it| self.capacity(service, &new, it))
            else {
                continue;
            };
            let (name, all, realserver) = (&service.name, service.realservers.len(), &new.realserver);
            prediction.effects.push(format!(
                "service {name}: {then} of {all} realservers would serve (now {now}), and {realserver} would have {share}% of their \
                 weight (now {share_now}%)"
            ));
            if then == 0 {
                prediction.warnings.push(format!("service {name} would have no working realserver"));
            }
        }
        Ok(prediction)
    }

    /// How many working realservers serve under `overrides`, and which percentage of their weight those of `new` have. Of several ports
    /// and address families, the one with the fewest counts. `None` if `new` does not apply to the service.
    fn capacity(
        &self,
        service: &VirtualService,
        new: &Override,
        overrides: &Overrides,
    ) -> Option<(usize, u64)> {
        let is_target = |it: &Realserver| new.applies_to(service, it);
        let ids = service.ids.iter().filter(|id| service.realservers_of(**id).any(is_target));
        ids.map(|id| {
            let up = service.realservers_of(*id).filter(|it| is_up(self.realservers.health(), service, it));
            let serving = serving(service, up, overrides);
            let weight = |(_, weight): &(&Realserver, u32)| u64::from(*weight);
            let own: u64 = serving.iter().filter(|(it, _)| is_target(it)).map(weight).sum();
            let total: u64 = serving.iter().map(weight).sum();
            (serving.len(), (100 * own + total / 2) / total.max(1))
        })
        .min()
    }
}
