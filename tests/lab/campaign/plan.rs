//! All that a seed decides before its run.

use fixtures::random::Random;

use super::action::Step;
use super::model::Model;
use super::scenario::Scenario;
use super::{members, mishaps, schedule, shared, vlan};

/// The seeds from this one on choose a pair whose witness is the gateway. `draw_seeds` in scripts/seeds.sh depends on this number.
const FIRST_OF_PAIRS: u64 = 1_000_000_000;

pub(super) struct Plan {
    pub(super) model: Model,
    /// Each step with its number.
    pub(super) steps: Vec<(usize, Step)>,
    pub(super) uses_apply: bool,
    /// The step in which a director returns as a new member.
    pub(super) replacement: Option<usize>,
}

impl Plan {
    pub(super) fn choose(seed: u64) -> Self {
        let mut plan = Self::for_release(seed);
        plan.model.scenario.choose_new_keys(&mut Random::new(Random::new(seed + (1 << 26)).number()));
        vlan::add_steps(seed, &plan.model, &mut plan.steps);
        shared::add_steps(seed, &mut plan);
        if !plan.model.scenario.is_pair() {
            mishaps::add_steps(seed, &mut plan);
        }
        plan
    }

    /// The part of the plan that the latest release supports.
    pub(super) fn for_release(seed: u64) -> Self {
        // Consecutive seeds would otherwise get the same numbers, shifted by one.
        let mut random = Random::new(Random::new(seed).number());
        let mut scenario = Scenario::choose(seed >= FIRST_OF_PAIRS, &mut random);
        // With its own random numbers, this choice changes nothing for the seeds that get neither.
        scenario.choose_monitor_and_group(&mut Random::new(Random::new(seed + (1 << 24)).number()));
        let model = Model::new(scenario);
        let mut steps = (1..).zip(schedule::choose(&model, &mut random)).collect();
        let uses_apply = seed.is_multiple_of(2) && !model.scenario.is_pair();
        let replacement = if uses_apply { members::add_steps(seed, &model, &mut steps) } else { None };
        Self { model, steps, uses_apply, replacement }
    }
}
