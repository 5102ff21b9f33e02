//! Chooses the steps of a seed. They do not depend on what lvsd does, so all versions get the same steps.

use std::time::Duration;

use fixtures::random::Random;

use super::action::{Action, Command, Edit, Fault, Intervention, Outage, Override, Step, Target};
use super::model::Model;
use super::scenario::{NODES, SCHEDULERS};

/// The number of steps before the remaining faults end.
const STEPS: usize = 36;

pub(super) fn choose(model: &Model, random: &mut Random) -> Vec<Step> {
    let (mut model, mut steps) = (model.clone(), Vec::new());
    // Each seed favours some kinds of steps, so that they meet each other more often (swarm testing).
    let factors: Vec<usize> = candidates(&model, random).iter().map(|_| random.pick(&[1, 1, 4])).collect();
    while steps.len() < STEPS {
        let reversals = reversals(&model, random);
        let step = if random.below(reversals.len() + 10) < reversals.len() {
            Step(vec![random.pick(&reversals)])
        } else {
            let candidates = candidates(&model, random);
            let weighted = candidates.iter().zip(&factors);
            let lots: Vec<_> =
                weighted.flat_map(|((weight, actions), factor)| vec![actions; weight * factor]).collect();
            Step(random.pick(&lots).clone())
        };
        if let Some(next) = after(&model, &step) {
            model = next;
            steps.push(step);
        }
    }
    steps.extend(model.faults.iter().map(|fault| Step(vec![Action::End(*fault)])));
    if random.once_in(3) && !model.scenario.is_pair() {
        steps.push(Step(vec![Action::LoseMajority(any(model.eligible(), random))]));
    }
    steps
}

fn any<T: Copy>(items: impl IntoIterator<Item = T>, random: &mut Random) -> T {
    let items: Vec<T> = items.into_iter().collect();
    random.pick(&items)
}

/// Returns one step of each kind, with its weight.
fn candidates(model: &Model, random: &mut Random) -> Vec<(usize, Vec<Action>)> {
    let scenario = &model.scenario;
    let (node, director) = (random.below(scenario.nodes()), random.below(scenario.directors));
    let (vip, service) = (random.below(scenario.vips.len()), any(model.services(), random));
    let realserver = any(scenario.pool(service), random);
    let target = any([Target::Realserver(realserver), Target::Pool(service)], random);
    let outage = any(
        [Outage::Killed, Outage::Frozen, Outage::Disconnected, Outage::WithoutUplink, Outage::Partitioned],
        random,
    );
    // Short faults end before, while or after lvsd reacts to them.
    let (is_short, time) = (random.once_in(3), Duration::from_millis(any([500, 2500, 4000, 7000], random)));
    let short = |fault, time| vec![Action::Begin(fault, time), Action::End(fault)];
    let lasting = |fault| vec![Action::Begin(fault, Duration::ZERO)];
    // Both halves of a divided pair accept commands, and the model does not know which half loses its changes.
    let divides_pair = |fault| scenario.is_pair() && matches!(fault, Fault::Node(_, Outage::Partitioned));
    let fail = |fault| if is_short || divides_pair(fault) { short(fault, time) } else { lasting(fault) };
    let restart = |outage| short(Fault::Node(node, outage), Duration::ZERO);
    let receiver = any(model.connected(), random);
    let command = |command| vec![Action::Command(receiver, command)];
    let reload = |edit| vec![Action::Reload(edit)];
    let mut candidates = vec![
        (4, command(Command::Move { vip, node: director })),
        (4, command(Command::Standby(director))),
        (4, command(Command::Override(realserver, Override::Drain))),
        (3, command(Command::Override(realserver, Override::Disable))),
        (3, restart(Outage::Restarted)),
        (1, restart(Outage::Killed)),
        (
            1,
            [command(Command::Unmanage(vip)), restart(Outage::Restarted), command(Command::Manage(vip))]
                .concat(),
        ),
        (4, reload(Edit::DeleteRealserver(realserver))),
        (1, reload(Edit::DeleteService(service))),
        (2, reload(Edit::RenameRealserver(realserver))),
        (2, reload(Edit::RenameService(service))),
        (1, reload(Edit::Weight(realserver, 1 + random.below(3)))),
        (1, reload(Edit::Scheduler(service, any(SCHEDULERS, random)))),
        (1, fail(Fault::Node(node, Outage::Stopped))),
        (3, fail(Fault::Node(node, Outage::PoweredOff))),
        (5, fail(Fault::Node(node, outage))),
        (3, lasting(Fault::FullDisk(node))),
        (5, fail(Fault::Host(scenario.realservers[realserver].host))),
        (3, fail(Fault::Server(target))),
        (8, fail(Fault::HealthPort(target))),
        (10, fail(Fault::Path(director, target))),
    ];
    candidates.extend(scenario.monitor.map(|_| (16, fail(Fault::Program(director)))));
    candidates
}

/// Returns the actions that undo an earlier one. Faults are listed twice, since they should end sooner than decisions.
fn reversals(model: &Model, random: &mut Random) -> Vec<Action> {
    let (scenario, receiver) = (&model.scenario, any(model.connected(), random));
    let commands = (model.standby.iter().map(|node| Command::Online(*node)))
        .chain(model.moved.keys().map(|vip| Command::Release(*vip)))
        .chain(model.overrides.keys().map(|realserver| Command::Enable(*realserver)));
    let edits = ((0..scenario.realservers.len()).map(Edit::AddRealserver))
        .chain((0..scenario.services.len()).map(Edit::AddService))
        .filter(|edit| allows_edit(model, *edit));
    (model.faults.iter().flat_map(|fault| [Action::End(*fault); 2]))
        .chain(commands.map(|command| Action::Command(receiver, command)))
        .chain(edits.map(Action::Reload))
        .collect()
}

/// Returns the model after a step, or `None` if the step is impossible or would leave no director for the VIPs.
pub(super) fn after(model: &Model, step: &Step) -> Option<Model> {
    if step.is_blackout() {
        return after_blackout(model, step);
    }
    step.0.iter().try_fold(model.clone(), |mut model, action| {
        allows(&model, *action).then(|| model.apply(*action))?;
        (!model.eligible().is_empty()).then_some(model)
    })
}

/// Only within such a step may the majority and all directors be down. A node that was down before must have no power.
fn after_blackout(model: &Model, step: &Step) -> Option<Model> {
    let is_up_or_dead = |node| model.outage(node).is_none_or(|outage| outage == Outage::PoweredOff);
    if model.failed_disk().is_some() || !(0..NODES).all(is_up_or_dead) {
        return None;
    }
    let mut model = model.clone();
    for action in &step.0 {
        if matches!(action, Action::Begin(Fault::Node(node, _), _) if model.outage(*node).is_some()) {
            return None;
        }
        model.apply(*action);
    }
    Some(model)
}

pub(super) fn allows(model: &Model, action: Action) -> bool {
    match action {
        Action::Begin(fault, _) => !model.faults.contains(&fault) && allows_fault(model, fault),
        Action::End(fault) => model.faults.contains(&fault),
        Action::Command(node, command) => model.outage(node).is_none() && allows_command(model, command),
        Action::Reload(edit) => allows_edit(model, edit),
        Action::ChangeMembers => {
            model.failed_disk().is_none() && (0..NODES).all(|node| model.outage(node).is_none())
        }
        Action::Slow(slowness) => slowness.is_some() != model.slowness.is_some(),
        Action::LoseMajority(_) => model.faults.is_empty(),
        Action::Intervene(node, intervention) => allows_intervention(model, node, intervention),
    }
}

fn allows_intervention(model: &Model, node: usize, intervention: Intervention) -> bool {
    let is_joined = model.members.is_some();
    let is_down = model.outage(node).is_some();
    match intervention {
        Intervention::Convert => model.faults.is_empty(),
        Intervention::RollBack => !model.has_status_page && !is_down,
        Intervention::RestoreState => model.backups.contains(&node) && is_down,
        Intervention::InstallOldFile(_) | Intervention::EraseState => is_joined && is_down,
        _ => is_joined && model.faults.is_empty(),
    }
}

fn allows_fault(model: &Model, fault: Fault) -> bool {
    let scenario = &model.scenario;
    match fault {
        // A majority of the nodes must run and be able to store the document.
        Fault::Node(node, _) | Fault::FullDisk(node) => {
            (0..NODES).all(|it| model.outage(it).is_none()) && model.failed_disk().is_none_or(|it| it == node)
        }
        Fault::HungDisk(_) => allows(model, Action::ChangeMembers),
        Fault::Host(host) => host >= NODES,
        Fault::Server(_) | Fault::Program(_) => true,
        Fault::HealthPort(target) => scenario.service_of(model.members(target)[0]).health_port.is_some(),
        Fault::Path(_, target) => {
            model.members(target).iter().all(|it| scenario.realservers[*it].host >= NODES)
        }
    }
}

fn allows_command(model: &Model, command: Command) -> bool {
    let has_owner = |vip: usize| !model.scenario.vips[vip].is_routed;
    match command {
        Command::Move { vip, node } => {
            has_owner(vip) && model.scenario.leader(vip) == vip && model.eligible().contains(&node)
        }
        Command::Release(vip) => model.moved.contains_key(&vip),
        Command::Unmanage(_) if model.scenario.is_pair() && model.connected().count() < 2 => false,
        Command::Unmanage(vip) | Command::Manage(vip) => has_owner(vip) && model.full_disk().is_none(),
        Command::Standby(node) => model.eligible().contains(&node),
        Command::Online(node) => model.standby.contains(&node) && model.outage(node).is_none(),
        Command::Override(realserver, kind) => {
            model.is_in_file(realserver) && model.overrides.get(&realserver) != Some(&kind)
        }
        Command::Enable(realserver) => model.overrides.contains_key(&realserver),
    }
}

fn allows_edit(model: &Model, edit: Edit) -> bool {
    let scenario = &model.scenario;
    // With a full disk, lvsd refuses the reload.
    if model.full_disk().is_some() || (0..NODES).any(|node| model.outage(node) == Some(Outage::Frozen)) {
        return false;
    }
    // Only its daemon prepares a director as a realserver.
    let is_prepared = |realserver: usize| model.outage(scenario.realservers[realserver].host).is_none();
    // The override of a deleted realserver ends at a time that the model does not know.
    let is_enabled = |realserver: usize| !model.overrides.contains_key(&realserver);
    match edit {
        Edit::DeleteRealserver(realserver) => {
            // Unless another realserver serves, the deleted one would not begin to drain.
            let service = scenario.realservers[realserver].service;
            let has_other = |director| model.serving(director, service).iter().any(|it| *it != realserver);
            model.is_in_file(realserver) && is_enabled(realserver) && (0..scenario.directors).all(has_other)
        }
        Edit::AddRealserver(realserver) => {
            !scenario.realservers[realserver].is_in_file && is_prepared(realserver)
        }
        Edit::RenameRealserver(realserver) | Edit::Weight(realserver, _) => model.is_in_file(realserver),
        Edit::DeleteService(service) => {
            scenario.services.iter().all(|it| it.is_in_file) && scenario.pool(service).all(is_enabled)
        }
        Edit::AddService(service) => {
            !scenario.services[service].is_in_file && scenario.pool(service).all(is_prepared)
        }
        Edit::RenameService(service) => scenario.services[service].is_in_file,
        Edit::Scheduler(service, _) => !scenario.vips[scenario.services[service].vip].is_routed,
    }
}
