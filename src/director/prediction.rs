//! Predicts the effect of an operator's command on a realserver, a node or a VIP, and changes nothing.

use std::time::Instant;

use jiff::Timestamp;

use super::overrides::shared_overrides;
use super::{Director, MoveTarget, OverrideCommand, RequestError};
use crate::realservers::capacity::Capacity;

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
        let mut overrides = state.overrides.with(&shared, Timestamp::now());
        overrides.set(new.clone());
        let services = self.config.services.iter();
        let services =
            services.filter(|service| service.realservers.iter().any(|it| new.applies_to(service, it)));
        let before = self.realservers.health();
        let mut after = before.clone();
        after.update(Instant::now(), services.clone(), &overrides);
        for service in services {
            let weakest =
                |health| Capacity::of(service, &new, health).min_by_key(|it| (it.working, it.serving));
            let [Some(now), Some(then)] = [before, &after].map(weakest) else {
                continue;
            };
            let (name, all, realserver) = (&service.name, service.realservers.len(), &new.realserver);
            prediction.effects.push(format!(
                "service {name}: {} of {all} realservers would serve (now {}), and {realserver} would have {}% of their weight (now {}%)",
                then.serving, now.serving, then.share(), now.share()
            ));
            if then.is_in_slow_start {
                prediction
                    .effects
                    .push(format!("service {name}: slow start would then raise the weight of {realserver}"));
            }
            if then.working == 0 {
                prediction.warnings.push(format!("service {name} would have no working realserver"));
            }
            if then.serving > then.working {
                let held = then.serving - then.working;
                prediction.warnings.push(format!(
                    "service {name}: {held} of its realservers would serve despite failing checks"
                ));
            }
        }
        Ok(prediction)
    }
}
