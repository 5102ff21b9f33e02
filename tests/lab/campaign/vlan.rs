//! Lets a director lose its VLAN (docs/rules/failover.md, "A VIP is where its network is").

use std::time::Duration;

use fixtures::random::Random;

use super::action::{Action, Fault, Outage, Step};
use super::model::Model;
use super::scenario::Monitor;
use super::schedule;

/// The most steps between the loss and its end.
const MAX_STEPS_BETWEEN: usize = 2;

/// Adds the loss and its end to a schedule. The new steps get the next numbers, so that the other steps keep theirs.
pub(super) fn add_steps(seed: u64, model: &Model, steps: &mut Vec<(usize, Step)>) {
    // Such an owner keeps its VIPs, and no step may leave clients without a director.
    if model.scenario.has_two_links && model.scenario.monitor == Some(Monitor::Required) {
        return;
    }
    let mut model = model.clone();
    let mut places = Vec::new();
    for (first, (_, step)) in steps.iter().enumerate() {
        let fault = Fault::Node(model.likely_owner(), Outage::WithoutVlan);
        let mut during = schedule::after(&model, &begin(fault));
        for (last, (_, next)) in steps.iter().enumerate().skip(first).take(MAX_STEPS_BETWEEN + 1) {
            let Some(current) = during else { break };
            places.push((first, last, fault));
            during = schedule::after(&current, next);
        }
        for action in &step.0 {
            model.apply(*action);
        }
    }
    let mut random = Random::new(Random::new(seed + (1 << 27)).number());
    let (first, last, fault) = random.pick(&places);
    let number = steps.len() + 1;
    steps.insert(last, (number + 1, Step(vec![Action::End(fault)])));
    steps.insert(first, (number, begin(fault)));
}

fn begin(fault: Fault) -> Step {
    Step(vec![Action::Begin(fault, Duration::ZERO)])
}
