//! Rules 3 and 4: where VIPs are, and when they may move (docs/rules/failover.md, "Placement").

use std::time::Duration;

use harness::shared_host::Way;
use harness::three_directors::NAMES;

use super::{History, Phase, REACTION, Rule, Violation};
use crate::campaign::action::{Action, Command, Outage};
use crate::campaign::model::Model;
use crate::campaign::scenario::{Monitor, Vip};

/// docs/concepts/routed-vips.md: a director that lacks a service withdraws the VIP after this time.
pub(super) const WITHDRAWAL: Duration = Duration::from_secs(5);
/// The same page: the route of a killed or frozen daemon expires after 30 s. The kernel looks for expired addresses once per second.
const ROUTE_LIFETIME: Duration = Duration::from_secs(32);
/// The first pause after a failure of `on_acquire`.
const RETRY: Duration = Duration::from_secs(1);

/// Each VIP is at an eligible director, and no other one serves the same services and more. Moves and standby take effect, and a
/// director that lacks no service advertises a routed VIP.
pub(crate) fn owners(history: &History) -> Vec<Violation> {
    let (model, mut violations) = (&history.now().model, Vec::new());
    let eligible = model.eligible();
    for (vip, forwarders) in history.now().forwarders.iter().enumerate() {
        let grace =
            history.grace() + if model.scenario.vips[vip].is_routed { WITHDRAWAL } else { Duration::ZERO };
        let mut report = |what| violations.push(Rule::Placement.violated_after(grace, what));
        let leader = model.scenario.leader(vip);
        if !forwarders
            .last
            .intersection(&eligible)
            .eq(history.now().forwarders[leader].last.intersection(&eligible))
        {
            report(format!("vip{vip} is not with vip{leader}"));
        }
        // A realserver that is up comes before a monitor that is not required.
        let may_ignore_monitor = model.scenario.monitor == Some(Monitor::Preferred)
            && eligible.iter().all(|it| model.served(*it, &[vip]).is_empty())
            && model.connected().any(|it| forwarders.last.contains(&it));
        if forwarders.last.is_disjoint(&eligible) && !may_ignore_monitor {
            report(format!("no eligible director has vip{vip}"));
        }
        for node in model.connected().filter(|it| model.standby.contains(it) && forwarders.last.contains(it))
        {
            report(format!("{} is in standby, but has vip{vip}", NAMES[node]));
        }
        for &node in eligible.difference(&forwarders.last).filter(|it| must_forward(history.now(), **it, vip))
        {
            report(format!("{} should have vip{vip}", NAMES[node]));
        }
        // "A VIP that follows a program": the owner keeps it against directors that serve more.
        if leader != vip || model.scenario.monitor == Some(Monitor::Required) {
            continue;
        }
        for &owner in forwarders.last.intersection(&eligible).filter(|it| model.moved.get(&vip) != Some(it)) {
            let group = group(model, vip, owner, |it| history.now().forwarders[it].last.contains(&owner));
            let served = model.served(owner, &group);
            for &other in &eligible {
                let more = model.served(other, &group);
                if more.is_superset(&served) && more != served {
                    report(format!(
                        "vip{vip} is on {} with the services {served:?}, but {} has {more:?}",
                        NAMES[owner], NAMES[other]
                    ));
                }
            }
        }
    }
    violations
}

/// A director without a working daemon gets clients only for a limited time, which also limits the exemption for outdated directors.
pub(crate) fn expired_routes(history: &History) -> Vec<Violation> {
    let now = history.now();
    let mut violations = Vec::new();
    if history.outage_began.elapsed() < ROUTE_LIFETIME {
        return violations;
    }
    let lacks_daemon =
        |node: &&usize| matches!(now.model.outage(**node), Some(Outage::Killed | Outage::Frozen));
    for (vip, forwarders) in now.forwarders.iter().enumerate() {
        for &node in forwarders.last.iter().filter(lacks_daemon) {
            let what = format!("{} still advertises vip{vip} without a working daemon", NAMES[node]);
            violations.push(Rule::Placement.violated(what));
        }
    }
    violations
}

/// The owner of a VIP has its assignment (docs/reference/configuration.md, "An assignment at a provider").
pub(crate) fn assignments(history: &History, assignee: impl Fn(usize) -> Option<usize>) -> Vec<Violation> {
    let now = history.now();
    let mut violations = Vec::new();
    for (vip, settings) in now.model.scenario.vips.iter().enumerate() {
        if !settings.has_provider || now.model.is_standalone {
            continue;
        }
        for &owner in now.forwarders[vip].last.iter().filter(|owner| assignee(vip) != Some(**owner)) {
            let what = format!("{} has vip{vip}, but not its assignment", NAMES[owner]);
            violations.push(Rule::Placement.violated_after(history.grace() + RETRY, what));
        }
    }
    violations
}

/// The last program of each director suits its state (docs/reference/configuration.md, "Programs of a VIP").
pub(crate) fn occasions(history: &History, last: impl Fn(usize, usize) -> String) -> Vec<Violation> {
    let now = history.now();
    let model = &now.model;
    let mut violations = Vec::new();
    let is_required = matches!(model.scenario.monitor, Some(Monitor::Required | Monitor::Stateless));
    for (vip, settings) in model.scenario.vips.iter().enumerate() {
        if !settings.has_hooks || model.is_standalone {
            continue;
        }
        for (node, name) in NAMES.iter().enumerate().take(model.scenario.directors) {
            let expected = match model.outage(node) {
                None if now.forwarders[vip].last.contains(&node) => "vip_acquired",
                None if is_required && !model.program_runs(node) => "vip_fault",
                None => "vip_released",
                // Without systemd's signal, the stop of a stateful VIP's owner can be a restart.
                Some(Outage::Stopped) if model.scenario.monitor != Some(Monitor::Required) => "stop",
                Some(Outage::Disconnected | Outage::WithoutUplink) => "vip_fault",
                Some(_) => continue,
            };
            let occasion = last(node, vip);
            if occasion != expected {
                let what =
                    format!("the last program of vip{vip} on {name} had {occasion:?}, not {expected:?}");
                violations.push(Rule::Placement.violated_after(history.grace() + REACTION, what));
            }
        }
    }
    violations
}

/// Whether an operator has just moved the VIP to this eligible director, or the VIP is routed and no director serves a further service.
fn must_forward(now: &Phase, director: usize, vip: usize) -> bool {
    let model = &now.model;
    if model.scenario.vips[vip].is_routed {
        let served = model.served(director, &[vip]);
        return model.services().any(|it| model.scenario.services[it].vip == vip)
            && model.connected().all(|other| model.served(other, &[vip]).is_subset(&served));
    }
    matches!(now.action, Some(Action::Command(_, Command::Move { vip: moved, node })) if (moved, node) == (vip, director))
}

/// A VIP leaves an eligible owner only for a reason, and takes no service away from clients.
pub(crate) fn moves(history: &History) -> Vec<Violation> {
    let (now, mut violations) = (&history.now().model, Vec::new());
    for (vip, settings) in
        now.scenario.vips.iter().enumerate().filter(|(_, it)| !it.is_routed && it.with.is_none())
    {
        let Some(&owner) = history.phases[0].forwarders[vip].first.first() else { continue };
        if history.has_divided_pair() && history.has_moved(vip) {
            violations.push(Rule::Placement.violated(format!("vip{vip} has moved for lost heartbeats")));
        }
        if !history.models().all(|model| model.eligible().contains(&owner)) {
            continue;
        }
        let group = group(now, vip, owner, |it| history.forwarders_seen(it).contains(&owner));
        let is_in_group = |it: &usize| group.contains(&now.scenario.service_of(*it).vip);
        // A VIP without services follows the share of all realservers.
        let is_empty = now.services().all(|it| now.scenario.services[it].vip != vip);
        let successors = history.forwarders_seen(vip).into_iter();
        for next in successors.filter(|it| *it != owner && now.moved.get(&vip) != Some(it)) {
            let what = format!("vip{vip} has moved from {} to {}", NAMES[owner], NAMES[next]);
            let loses = |model: &Model| !model.served(next, &[vip]).is_superset(&model.served(owner, &[vip]));
            let reaches_more = |model: &Model| {
                (0..model.scenario.realservers.len())
                    .filter(|it| is_empty || is_in_group(it))
                    .any(|it| model.passes(next, it) && !model.passes(owner, it))
            };
            let is_return = settings.preferred == Some(next) && !settings.is_sticky;
            if now.scenario.monitor == Some(Monitor::Required) {
                violations
                    .push(Rule::Placement.violated(format!("{what}, although its required monitor passes")));
            } else if history.phases.iter().all(|phase| loses(&phase.model)) {
                violations.push(Rule::Placement.violated(format!("{what}, which lacks one of its services")));
            } else if history.scope().is_some() && !is_return && !history.models().any(reaches_more) {
                violations
                    .push(Rule::Isolation.violated(format!("{what}, which reaches no further realserver")));
            }
        }
    }
    violations
}

/// Whether a VIP can be about to go to the director that the operator or the file has chosen. That move would fall into the next step.
pub(crate) fn may_still_return(history: &History) -> bool {
    let (now, model) = (history.now(), &history.now().model);
    let may_return = |(vip, settings): (usize, &Vip)| {
        let chosen =
            model.moved.get(&vip).copied().or_else(|| settings.preferred.filter(|_| !settings.is_sticky));
        chosen
            .filter(|it| model.eligible().contains(it))
            .is_some_and(|it| !now.forwarders[vip].last.contains(&it))
    };
    history.has_return()
        && now.applied.elapsed() < 2 * REACTION
        && model.scenario.vips.iter().enumerate().any(may_return)
}

/// The VIPs that are compared together with this one: a VIP with NAT, and the other VIPs of its owner in the network of its realservers
/// that no operator has moved there ("What a director can serve").
fn group(model: &Model, vip: usize, owner: usize, has_same_owner: impl Fn(usize) -> bool) -> Vec<usize> {
    let scenario = &model.scenario;
    let candidates =
        || (0..scenario.vips.len()).filter(|it| !scenario.vips[*it].is_routed && has_same_owner(*it));
    let services = || model.services().map(|it| &scenario.services[it]);
    let has_nat =
        |is_ipv6| services().any(|it| it.way == Way::Nat && it.is_ipv6 == is_ipv6 && has_same_owner(it.vip));
    let is_gateway = |vip: &usize| scenario.services.iter().any(|it| it.vip == *vip && has_nat(it.is_ipv6));
    let gateways: Vec<usize> = candidates()
        .filter(is_gateway)
        .filter(|it| *it == vip || model.moved.get(it) != Some(&owner))
        .collect();
    let mut group = vec![vip];
    if gateways.iter().any(|it| scenario.leader(*it) == vip) {
        group.extend(gateways);
    }
    // `with` joins VIPs, too ("VIPs that stay together").
    let is_joined = |it: &usize| group.iter().any(|other| scenario.leader(*other) == scenario.leader(*it));
    (0..scenario.vips.len())
        .filter(is_joined)
        .filter(|it| *it == vip || model.moved.get(it) != Some(&owner))
        .collect()
}
