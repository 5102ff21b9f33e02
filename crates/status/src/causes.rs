//! Groups this director's problems by their root cause, and says what each cause means for clients.
//!
//! Each problem is a symptom of exactly one cause. Problems that only other directors report are not included.

mod effects;
mod roots;

use std::cell::LazyCell;
use std::cmp::Reverse;

use jiff::{SignedDuration, Timestamp};
use support::events::{Event, Kind};
use support::format::{age, truncated};
use support::object::Object;

use super::explain::Subject;
use super::headline::quorum_reason;
use super::wording::{Level, clause, names};
use super::{Finding, RealserverState, Status, Topic, runbooks};

use effects::Effects;
use roots::{Member, Root, Roots};

/// How long before a fault a change counts as its possible reason.
const SHORTLY: SignedDuration = SignedDuration::from_mins(5);
/// How many of the latest changes are compared with each cause.
const MAX_CHANGES: usize = 50;
/// The longest quoted text, in characters.
const MAX_TEXT: usize = 300;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cause<'a> {
    /// `Note` for realservers that are out of service on purpose.
    pub severity: Level,
    pub title: String,
    /// The object whose page has the details.
    pub subject: Option<Subject>,
    /// Sentences about what clients notice.
    pub effect: String,
    pub since: Timestamp,
    /// The failed check and its result.
    pub request: Option<String>,
    /// A sentence about a reload or a command shortly before `since`.
    pub change: Option<String>,
    pub command: String,
    /// A name for [`runbooks::find`].
    pub runbook: &'static str,
    /// The problems that have this cause. There can be thousands.
    pub symptoms: Vec<&'a Finding>,
}

/// The `max` most severe causes that are selected, worst first, and the number of the other selected ones. `events` can have any order.
///
/// There can be thousands of causes, so only the returned ones are described. `is_selected` gets the symptoms, and can ask for the title.
#[must_use]
pub(crate) fn causes<'a>(
    status: &'a Status,
    events: &[Event],
    now: Timestamp,
    max: usize,
    is_selected: impl Fn(&[&Finding], &dyn Fn() -> String) -> bool,
) -> (Vec<Cause<'a>>, usize) {
    let roots = LazyCell::new(|| Roots::new(status));
    let effects = LazyCell::new(|| Effects::new(status));
    let mut changes: Vec<_> = events.iter().filter(|event| is_change(event)).collect();
    changes.sort_by_key(|event| Reverse(event.at));
    changes.truncate(MAX_CHANGES);

    let mut groups = if status.problems.is_empty() { Vec::new() } else { roots.groups() };
    groups.retain(|(root, symptoms)| {
        let title = || fault_title(status, *root, symptoms, &roots).unwrap_or_default();
        is_selected(symptoms, &title)
    });
    groups.sort_by_cached_key(|(_, symptoms)| Reverse(symptoms.iter().map(|symptom| symptom.severity).max()));

    let mut planned = Vec::new();
    for state in [RealserverState::Draining, RealserverState::Disabled] {
        if let Some(cause) = maintenance(status, state, now)
            && is_selected(&[], &|| cause.title.clone())
        {
            planned.push(cause);
        }
    }

    let omitted = (groups.len() + planned.len()).saturating_sub(max);
    let faults = groups.into_iter().filter_map(|(root, symptoms)| {
        let cause = fault(status, root, symptoms, &roots, &effects)?;
        Some(Cause { change: change_before(&cause, &changes), ..cause })
    });
    let described = faults.chain(planned).take(max).collect();
    (described, omitted)
}

/// The symptom from which the others follow.
fn main_symptom<'a>(symptoms: &[&'a Finding]) -> Option<&'a Finding> {
    symptoms.iter().copied().min_by_key(|symptom| symptom.topic)
}

fn fault_title<'a>(
    status: &Status,
    root: Root<'_>,
    symptoms: &[&'a Finding],
    roots: &Roots<'a>,
) -> Option<String> {
    match (root, &status.cluster) {
        (Root::CutOff, Some(cluster)) => {
            Some(format!("{} is cut off: {}", names(&[&status.node]), cluster.cut_off?.reason()))
        }
        (Root::Quorum, Some(cluster)) => Some(format!("No quorum: {}", quorum_reason(cluster))),
        (Root::Node(name), _) => Some(format!("{} is silent on all links", names(&[name]))),
        (Root::Hosts(_), _) => title(&roots.members(symptoms), ["fails its checks", "fail their checks"]),
        _ => main_symptom(symptoms)
            .map(|symptom| truncated(&format!("{}: {}", symptom.object, symptom.what), MAX_TEXT)),
    }
}

fn fault<'a>(
    status: &Status,
    root: Root<'_>,
    symptoms: Vec<&'a Finding>,
    roots: &Roots<'a>,
    effects: &Effects<'_>,
) -> Option<Cause<'a>> {
    let main = main_symptom(&symptoms)?;
    let effect = match (root, &status.cluster) {
        (Root::CutOff, Some(cluster)) => effects.of_cut_off(cluster),
        (Root::Quorum, Some(cluster)) => effects.of_quorum(cluster),
        (Root::Node(name), Some(cluster)) => effects.of_node(cluster.node(name)?, &roots.members(&symptoms)),
        (Root::Hosts(_), _) => effects.of_failed(&roots.members(&symptoms)),
        _ => effects.of_problem(main),
    };
    let main_symptoms = symptoms.iter().filter(|symptom| symptom.topic == main.topic);
    let mut cause = Cause {
        severity: symptoms.iter().map(|symptom| symptom.severity.level()).max()?,
        title: fault_title(status, root, &symptoms, roots)?,
        subject: Subject::of(&main.object),
        effect,
        since: main_symptoms.map(|symptom| symptom.since).min()?,
        request: roots.member(main).and_then(request),
        change: None,
        command: main.command.clone(),
        runbook: runbooks::name_for(main.topic),
        symptoms,
    };
    if root == Root::CutOff {
        cause.subject = Subject::of(&Object::Node(status.node.clone()));
        cause.since = status.cluster.as_ref()?.cut_off?.since;
        cause.runbook = runbooks::name_for(Topic::Link);
    }
    Some(cause)
}

/// One entry for all realservers that are in a state on purpose.
fn maintenance(status: &Status, state: RealserverState, now: Timestamp) -> Option<Cause<'_>> {
    let members: Vec<_> = roots::members(status).filter(|member| member.realserver.state == state).collect();
    let Member { service, realserver: first } =
        members.iter().min_by_key(|member| member.realserver.since)?;
    let subject = Subject::of(&Object::realserver(&service.name, &first.name))?;
    let word = state.into_str();
    Some(Cause {
        severity: Level::Note,
        title: title(&members, [&format!("is {word}"), &format!("are {word}")])?,
        effect: effects::of_maintenance(&members, now),
        since: first.since,
        request: None,
        change: None,
        command: subject.command(),
        subject: Some(subject),
        runbook: "drain-does-not-end",
        symptoms: Vec::new(),
    })
}

/// Such as `web3 is draining in http and https`.
fn title(members: &[Member<'_>], predicate: [&str; 2]) -> Option<String> {
    let mut services: Vec<_> = members.iter().map(|member| member.service.name.as_str()).collect();
    services.dedup();
    let mut realservers: Vec<_> = members.iter().map(|member| member.realserver.name.as_str()).collect();
    realservers.sort_unstable();
    realservers.dedup();
    Some(format!("{} in {}", clause(&realservers, predicate)?, names(&services)))
}

fn request(member: Member<'_>) -> Option<String> {
    let check = member.realserver.failed_check()?;
    Some(truncated(
        &format!("{} \u{2192} {} {}", check.request.as_ref()?, check.code, check.detail),
        MAX_TEXT,
    ))
}

fn is_change(event: &Event) -> bool {
    // A start dates all problems anew, so they only seem to follow the changes before it.
    if event.earlier_start.is_some() {
        return false;
    }
    event.is_reload()
        || matches!(
            event.kind,
            Kind::OperatorCommand | Kind::OverrideChanged | Kind::NodeStandby | Kind::NodeLeft
        )
}

/// Describes the latest of the `changes` that can have led to a cause.
fn change_before(cause: &Cause<'_>, changes: &[&Event]) -> Option<String> {
    let can_cause = |event: &Event, symptom: &Finding| match (&event.object, &symptom.object) {
        (Object::Member(target, _), Object::Service(name) | Object::Realserver(name, _)) => target == name,
        (Object::Node(_), _) if matches!(symptom.topic, Topic::Quorum | Topic::Unowned) => true,
        (target, affected) => event.kind == Kind::Applied || target == affected,
    };
    // A reload records its event after the changes of state that it causes.
    let window = SignedDuration::from_millis(-500)..SHORTLY;
    let mut recent = changes.iter().filter(|event| window.contains(&cause.since.duration_since(event.at)));
    let event = recent.find(|event| cause.symptoms.iter().any(|symptom| can_cause(event, symptom)))?;
    let lead = age(cause.since, event.at);
    Some(match event.kind {
        Kind::Applied => format!("The configuration was reloaded {lead} before the fault."),
        _ => {
            truncated(&format!("{} changed {lead} before the fault: {}.", event.object, event.what), MAX_TEXT)
        }
    })
}

#[cfg(test)]
mod tests;
