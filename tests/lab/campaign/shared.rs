//! Adds faults that hit all nodes at once, and disks and links that stay slow or hang while other steps happen.

use std::time::Duration;

use fixtures::random::Random;

use super::action::{Action, Fault, Outage, Slowness, Step};
use super::model::Model;
use super::plan::Plan;
use super::scenario::NODES;
use super::schedule;

/// These steps have the same numbers in all seeds. Each constant is the number of a first step.
const BLACKOUT: usize = 201;
const HUNG_DISK: usize = 211;
const SLOWNESS: usize = 221;

/// How many steps happen while all nodes are slow.
const SLOW_STEPS: usize = 16;

/// No step of these kinds leaves a fault behind, so the other steps stay possible.
pub(super) fn add_steps(seed: u64, plan: &mut Plan) {
    let mut random = Random::new(Random::new(seed + (5 << 28)).number());

    let outage = random.pick(&[
        Outage::Stopped,
        Outage::Killed,
        Outage::Frozen,
        Outage::PoweredOff,
        Outage::Disconnected,
        Outage::Partitioned,
    ]);
    let time = Duration::from_millis(random.pick(&[500, 2500, 7000]));
    let nodes = plan.model.scenario.nodes();
    let dead = (nodes == NODES && random.once_in(2)).then(|| random.below(NODES));
    insert(plan, &mut random, BLACKOUT, |_| blackout(nodes, outage, time, dead));

    let outage = random.pick(&[Outage::Frozen, Outage::Disconnected, Outage::Partitioned]);
    let time = Duration::from_millis(random.pick(&[500, 2500, 7000]));
    insert(plan, &mut random, HUNG_DISK, |model| hung_disk(model.likely_owner(), outage, time));

    let slowness = random.pick(&[
        Slowness::Disks(Duration::from_millis(200)),
        Slowness::Disks(Duration::from_secs(1)),
        Slowness::Links(Duration::from_millis(50)),
    ]);
    let first = random.below(places(plan).len().saturating_sub(SLOW_STEPS).max(1));
    let last = (first + SLOW_STEPS).min(places(plan).len() - 1);
    plan.steps.insert(last, (SLOWNESS + 1, Step(vec![Action::Slow(None)])));
    plan.steps.insert(first, (SLOWNESS, Step(vec![Action::Slow(Some(slowness))])));
}

/// All nodes get the outage for `time`. A `dead` node has lost power before that, and returns only after the others serve again.
fn blackout(nodes: usize, outage: Outage, time: Duration, dead: Option<usize>) -> Vec<Step> {
    let nodes = (0..nodes).filter(|node| dead != Some(*node));
    let faults: Vec<Fault> = nodes.map(|node| Fault::Node(node, outage)).collect();
    let mut actions = Vec::new();
    for (index, fault) in faults.iter().enumerate() {
        let is_last = index + 1 == faults.len();
        actions.push(Action::Begin(*fault, if is_last { time } else { Duration::ZERO }));
    }
    actions.extend(faults.into_iter().map(Action::End));

    match dead {
        Some(node) => during(Fault::Node(node, Outage::PoweredOff), Step(actions)),
        None => vec![Step(actions)],
    }
}

/// A node loses its leases, and must return without its disk.
fn hung_disk(node: usize, outage: Outage, time: Duration) -> Vec<Step> {
    let fault = Fault::Node(node, outage);
    during(Fault::HungDisk(node), Step(vec![Action::Begin(fault, time), Action::End(fault)]))
}

fn during(fault: Fault, step: Step) -> Vec<Step> {
    vec![Step(vec![Action::Begin(fault, Duration::ZERO)]), step, Step(vec![Action::End(fault)])]
}

/// Inserts steps at a random place where they are possible.
fn insert(plan: &mut Plan, random: &mut Random, first_number: usize, steps: impl Fn(&Model) -> Vec<Step>) {
    let models = places(plan);
    let is_possible = |place: &usize| {
        let model = &models[*place];
        steps(model).iter().try_fold(model.clone(), |model, step| schedule::after(&model, step)).is_some()
    };
    let possible: Vec<usize> = (0..models.len()).filter(is_possible).collect();
    let place = random.pick(&possible);
    plan.steps.splice(place..place, (first_number..).zip(steps(&models[place])));
}

/// The model before each step and after the last one, for as long as the nodes are a cluster.
fn places(plan: &Plan) -> Vec<Model> {
    let mut model = plan.model.clone();
    let mut models = vec![model.clone()];
    for (_, step) in &plan.steps {
        step.0.iter().for_each(|action| model.apply(*action));
        if model.is_standalone {
            break;
        }
        models.push(model.clone());
    }
    models
}
