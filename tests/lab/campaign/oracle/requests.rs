//! Rules 2, 3, 5 and 7 for new clients.

use super::exemptions::{Exemption, Exemptions};
use super::{History, Rule, Violation};
use crate::campaign::action::Override;
use crate::campaign::clients::Request;

/// When lvsd has reacted to the step, a serving realserver or the fallback answers each request.
pub(crate) fn after_step(history: &History, request: &Request) -> Option<Violation> {
    let (now, service) = (history.now(), request.service);
    if now.has_outdated_forwarder(service) {
        return None;
    }
    let is_right = |realserver| {
        now.forwarders_of(service)
            .last
            .iter()
            .any(|it| now.model.answering(*it, service).contains(realserver))
    };
    // A director lacks a deleted service that has no drain, or if it has booted during the drain. Its own server then answers at the VIP.
    let settings = &now.model.scenario.services[service];
    let is_gone = !settings.is_in_file && !settings.drains;
    let is_own_server = |realserver: usize| {
        let host = now.model.scenario.realservers[realserver].host;
        now.forwarders_of(service).last.contains(&host)
            && (is_gone || now.model.forgotten_drains.contains(&(host, realserver)))
    };
    let what = match &request.answer {
        Err(error) if now.has_answer(service) => {
            format!("a new client of service{service} fails: {}", error.kind())
        }
        // `during_step` reports realservers with an override.
        Ok(it) if !is_right(it) && !is_own_server(*it) && !now.model.overrides.contains_key(it) => {
            format!("rs{it} gets a new client, but should not serve")
        }
        _ => return None,
    };
    Some(Rule::Availability.violated_after(history.grace(), what))
}

/// At any time, overrides apply, and a request fails only if the step has disturbed its service.
pub(crate) fn during_step(
    history: &History,
    request: &Request,
    exemptions: &mut Exemptions,
) -> Option<Violation> {
    let (now, service) = (history.now(), request.service);
    let exemption = exemption(history, service);
    if let Some(exemption) = exemption {
        // An outdated director also does harm if it sends a new client to a drained realserver.
        let is_misdirected = exemption == Exemption::RequestAtOutdatedDirector
            && request.answer.as_ref().is_ok_and(|realserver| now.model.overrides.contains_key(realserver));
        exemptions.count(exemption, request.answer.is_err() || is_misdirected);
    }
    if exemption == Some(Exemption::RequestAtOutdatedDirector) {
        return None;
    }
    match &request.answer {
        Ok(realserver) => {
            let kind = now.model.overrides.get(realserver)?;
            let applies = request.began > now.applied || history.before.overrides.contains_key(realserver);
            applies
                .then(|| Rule::Overrides.violated(format!("rs{realserver} gets a new client after `{kind}`")))
        }
        Err(_) if exemption.is_some() => None,
        Err(error) => {
            println!(
                "service{service}: {error}, {:?} after the step began",
                request.began - history.phases[0].began
            );
            Some(
                history
                    .rule_for_harm(service)
                    .violated(format!("a new client of service{service} has failed: {}", error.kind())),
            )
        }
    }
}

/// Why new clients of a service may fail in this step. Rule 9 limits for how long.
fn exemption(history: &History, service: usize) -> Option<Exemption> {
    if history.has_outdated_forwarder(service) {
        Some(Exemption::RequestAtOutdatedDirector)
    } else if lacks_realserver(history, service) {
        Some(Exemption::RequestWithoutRealserver)
    } else if history.has_lost_forwarder(history.before.scenario.services[service].vip) {
        Some(Exemption::RequestDuringFailover)
    } else {
        None
    }
}

/// Whether a realserver that clients used has failed, their connections had to end, or the service had no server.
pub(super) fn lacks_realserver(history: &History, service: usize) -> bool {
    let (before, settings) = (&history.before, &history.before.scenario.services[service]);
    let is_disturbed_at = |director| {
        history.models().any(|model| {
            let answering = model.answering(director, service);
            let is_lost = |it: &usize| {
                !model.passes(director, *it)
                    || model.overrides.get(it) == Some(&Override::Disable)
                    || (!model.is_in_file(*it) && !settings.drains)
                    || (model.scenario.realservers[*it].is_fallback && !answering.contains(it))
            };
            answering.is_empty() || before.answering(director, service).iter().any(is_lost)
        })
    };
    history.forwarders_seen(settings.vip).into_iter().any(is_disturbed_at)
}
