//! The sentences for all combinations of states. `UPDATE=1 cargo test --lib golden` writes `sentences.txt` again: read what has changed.

use healthcheck::{Code, Reason, Streak};
use model::{Action, ServiceReason};
use support::format::age;

use super::*;
use crate::causes::causes;
use crate::delivery::Deliveries;
use crate::headline::Headline;
use crate::sample::scenario::{fail, place};
use crate::sample::{self, Scenario, before, now};
use crate::{Persistence, Protocol};

fn realservers() -> Vec<String> {
    use Reason::{
        AwaitingFirstChecks, Backup, Failing, NoPathWorks, NoWeight, Passing, SlowStart, TooFewOthers,
        Unchecked,
    };
    let mut lines = vec!["# A realserver without a check, after a pass, and after a failure".to_owned()];
    let streak = |passed| Streak { passed, length: 1, of: 2.try_into().unwrap() };
    let pass = CheckResult { code: "L7OK".parse().unwrap(), detail: "200 OK", streak: streak(true) };
    let failure = CheckResult { code: Code::L7Timeout, detail: "no answer within 1s", streak: streak(false) };
    for reason in [
        Passing,
        SlowStart,
        AwaitingFirstChecks,
        Unchecked,
        Failing,
        TooFewOthers,
        NoPathWorks,
        NoWeight,
        Backup,
    ] {
        for check in [None, Some(pass), Some(failure)] {
            lines.push(format!("{reason:?}: {}", health_reason(reason, check).0));
        }
    }
    lines
}

fn commands() -> Vec<String> {
    let mut lines = vec!["# Commands, by persistent clients and open connections".to_owned()];
    let persistent = |clients| Some(Persistence { clients, timeout_seconds: 600 });
    for action in [Action::Drain, Action::Disable, Action::Enable, Action::Weight(0), Action::Weight(3)] {
        for open in [1, 2] {
            for persistence in [None, persistent(Some(1)), persistent(Some(12)), persistent(None)] {
                lines.push(format!("{action:?}: {}", override_effect(action, open, persistence)));
            }
        }
    }
    lines
}

fn services() -> Vec<String> {
    let fallback = ServiceReason::Fallback("10.0.0.9:80".parse().unwrap());
    let mut reasons = vec![ServiceReason::NoRealserver, ServiceReason::Retiring, fallback];
    for number in [1, 2] {
        reasons.push(ServiceReason::Held { held: number, serving: 2, min_serving: 2 });
        reasons.push(ServiceReason::NoPathWorks { held: number, serving: 2 });
        for failing in [0, number] {
            for waiting in [0, number] {
                reasons.push(ServiceReason::Serving { serving: number, all: 6, failing, waiting });
            }
        }
    }
    let mut lines = vec!["# Services".to_owned()];
    lines.extend(reasons.iter().map(|reason| format!("{}: {reason}", reason.state().into_str())));
    lines
}

fn nodes() -> Vec<String> {
    let mut lines = vec!["# Nodes".to_owned()];
    let cluster = sample::cluster();
    for state in [NodeState::Online, NodeState::Left, NodeState::Dead] {
        let node = Node { state, voter: false, late: 1, ..cluster.nodes[1].clone() };
        lines.push(format!("{}: {}", state.into_str(), cluster.remark(&node)));
    }
    for no_carrier in [false, true] {
        for ping_hosts in [0, 1] {
            for realservers in [0, 6] {
                let cut_off = CutOff { since: now(), ping_hosts, realservers, no_carrier };
                lines.push(format!("cut off: {}", cut_off.reason()));
            }
        }
    }
    lines
}

/// The title, the first service and its VIP, and the causes.
fn situation(name: &str, status: &Status) -> Vec<String> {
    let dated = |since: Option<Timestamp>| since.map_or_default(|at| format!(" for {}", age(now(), at)));
    let service = Deliveries::new(status).shown(&status.services[0]);
    let vip = &status.vips[0];
    let mut lines = vec![
        format!("# {name}"),
        Headline::of(status, now()).to_string(),
        format!("service: {}{}: {}", service.state, dated(service.since), service.reason),
        format!("vip: {}{}", vip.location().1, dated(vip.state_since())),
    ];
    for cause in causes(status, &[], now(), usize::MAX, |_, _| true).0 {
        lines.push(format!(
            "cause{}: {} | {} | {}",
            dated(Some(cause.since)),
            cause.title,
            cause.effect,
            cause.command
        ));
    }
    lines
}

#[test]
fn all_sentences_match_the_golden_file() {
    let mut sections = vec![realservers(), commands(), services(), nodes()];
    for scenario in [Scenario::CutOff, Scenario::PersistentDrain] {
        sections.push(situation(&format!("{scenario:?}"), &scenario.status()));
    }
    let quorate = Scenario::CutOff.with(|it| {
        it.cluster.as_mut().unwrap().quorate = true;
        it.services = Scenario::Healthy.status().services;
        it.vips.iter_mut().for_each(|vip| place(vip, Some("lb2"), before(39), ""));
        fail(&mut it.services[1], 0);
    });
    sections.push(situation(
        "Cut off with a quorum; the only checked server is local, and answers 503",
        &quorate,
    ));
    let udp = Scenario::PersistentDrain.with(|it| it.services[3].protocol = Protocol::Udp.into());
    sections.push(situation("A drain with 37 active and 12 inactive entries of UDP", &udp));
    for failed in [0, 1, 5] {
        let mut add = |name: &str, scenario: Scenario, change: fn(&mut Vip)| {
            let status = scenario.with(|it| {
                (0..failed).for_each(|position| fail(&mut it.services[0], position));
                change(&mut it.vips[0]);
            });
            sections.push(situation(&format!("{name}; failed realservers: {failed}"), &status));
        };
        add("A dead director", Scenario::DirectorDead, |_| {});
        add("No quorum", Scenario::NoQuorum, |_| {});
        add("No owner", Scenario::Healthy, |vip| place(vip, None, before(9), "not placed yet"));
        add("An isolated owner", Scenario::Healthy, |vip| vip.isolated = vec!["lb1".into()]);
    }

    for lines in &mut sections {
        let mut seen = FxHashSet::default();
        lines.retain(|line| seen.insert(line.clone()));
    }
    let text = sections.iter().map(|lines| lines.join("\n") + "\n").collect::<Vec<_>>().join("\n");
    fixtures::assert_golden("crates/status/src/wording/sentences.txt", &text);
}
