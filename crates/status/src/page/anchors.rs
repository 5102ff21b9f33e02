//! Keeps the URL fragments of earlier releases working for objects that do not fit on the overview. Each anchor reveals a link to another
//! page, also without scripts.
//!
//! The limits and the selection are those of the overview of 0.2.0.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use askama::Template;
use rustc_hash::{FxHashMap, FxHashSet};
use support::object::Object;

use super::context::Context;
use super::limits::worst;
use super::{cards, events, rows, traffic};
use crate::explain::Subject;
use crate::filter::Filter;
use crate::{Finding, Vip};

const MAX_SERVICES: usize = 100;
const MAX_REALSERVERS: usize = 200;
const MAX_VIPS: usize = 100;
const MAX_EVENTS: usize = 50;
const MAX_PROBLEMS: usize = 50;
/// The most problems with the realservers of one service.
const MAX_OF_SERVICE: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Hash, strum::Display)]
pub(super) enum Anchor<'a> {
    #[strum(to_string = "service/{0}")]
    Service(&'a str),
    #[strum(to_string = "path-to/{0}")]
    PathTo(&'a str),
    #[strum(to_string = "realserver/{0}/{1}")]
    Realserver(&'a str, &'a str),
    #[strum(to_string = "vip/{0}")]
    Vip(&'a str),
    #[strum(to_string = "path/{0}")]
    Path(&'a str),
    #[strum(to_string = "event/{0}")]
    Event(u64),
    /// The reporting peer or nothing, the object, and the number among the object's problems.
    #[strum(to_string = "problem/{0}/{1}/{2}")]
    Problem(&'a str, &'a Object, usize),
}

impl Anchor<'_> {
    /// The path of a page that shows the object, if there is any. Objects share a page where possible, which saves links.
    fn page(self) -> Option<String> {
        match self {
            Self::Service(name) | Self::PathTo(name) | Self::Realserver(name, _) => {
                Some(format!("/service/{name}"))
            }
            Self::Vip(_) | Self::Path(_) => Some("/cluster".to_owned()),
            Self::Event(_) => Some("/events".to_owned()),
            Self::Problem(_, Object::Realserver(name, _), _) => Anchor::Service(name).page(),
            Self::Problem(_, object, _) => {
                Subject::of(object).map(|subject| format!("/{}/{}", subject.kind.into_str(), subject.name))
            }
        }
    }
}

#[derive(Template)]
#[template(path = "page/anchors.html")]
pub(super) struct Omitted<'a> {
    by_page: BTreeMap<String, Vec<Anchor<'a>>>,
}

impl<'a> Omitted<'a> {
    pub(super) fn new(cx: &Context<'a>, filter: &Filter, mut present: FxHashSet<Anchor<'a>>) -> Self {
        let mut anchors = service_anchors(cx, filter);
        let events = cx.events.iter().filter(|event| events::matches(event, filter));
        anchors.extend(events.take(MAX_EVENTS).map(|event| Anchor::Event(event.id)));
        // The anchors of this director's problems have no node name.
        anchors.extend(problem_anchors("", local_problems(cx, filter)));
        if filter.is_empty() {
            anchors.extend(vip_anchors(cx));
            anchors
                .extend(cx.status.problems_elsewhere().flat_map(|(node, list)| problem_anchors(node, list)));
        }

        let mut by_page: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for anchor in anchors {
            let is_new = present.insert(anchor);
            if is_new && let Some(page) = anchor.page() {
                by_page.entry(page).or_default().push(anchor);
            }
        }
        Self { by_page }
    }
}

fn service_anchors<'a>(cx: &Context<'a>, filter: &Filter) -> Vec<Anchor<'a>> {
    let services = cx.status.services.iter().filter_map(|service| {
        let realservers = rows::matching(service, service.state.into_str(), filter)?;
        Some((service, realservers))
    });
    let mut services = worst(services, MAX_SERVICES, |(service, _)| service.level()).list;
    // The services in the worst state get the first share of the limit on realservers.
    services.sort_by_key(|(service, _)| Reverse(service.state));

    let mut anchors = Vec::new();
    let mut room = MAX_REALSERVERS;
    for (service, realservers) in services {
        anchors.push(Anchor::Service(&service.name));
        if room > 0 {
            let realservers = worst(realservers, room, |realserver| realserver.level()).list;
            room -= realservers.len();
            anchors.extend(
                realservers.into_iter().map(|realserver| Anchor::Realserver(&service.name, &realserver.name)),
            );
        }
    }
    anchors
}

fn vip_anchors<'a>(cx: &Context<'a>) -> Vec<Anchor<'a>> {
    let level = |vip: &&Vip| {
        let (level, _) = vip.location();
        level
    };
    let owned = worst(&cx.status.vips, MAX_VIPS, level).list;
    let routed = worst(&cx.status.routed_vips, MAX_VIPS, |vip| vip.state.level()).list;
    let mut anchors: Vec<_> = owned.into_iter().map(|vip| Anchor::Vip(&vip.name)).collect();
    anchors.extend(routed.into_iter().map(|vip| Anchor::Vip(&vip.name)));
    for path in traffic::paths(cx).list {
        anchors.extend(path.vip.map(|vip| Anchor::Path(vip.name)));
        anchors.extend(path.services.list.into_iter().map(|entry| Anchor::PathTo(&entry.service.name)));
    }
    anchors
}

fn local_problems<'a>(cx: &Context<'a>, filter: &Filter) -> Vec<&'a Finding> {
    let mut counts_by_service = FxHashMap::default();
    let mut problems = Vec::new();
    for problem in cx.status.problems.iter().filter(|problem| filter.matches_problem(problem)) {
        if let Object::Realserver(service, _) = &problem.object {
            let count = counts_by_service.entry(service).or_insert(0);
            *count += 1;
            if *count > MAX_OF_SERVICE {
                continue;
            }
        }
        problems.push(problem);
        if problems.len() == MAX_PROBLEMS {
            break;
        }
    }
    problems
}

fn problem_anchors<'a>(node: &'a str, problems: Vec<&'a Finding>) -> impl Iterator<Item = Anchor<'a>> {
    let mut seen = BTreeMap::new();
    problems
        .into_iter()
        .map(move |problem| Anchor::Problem(node, &problem.object, cards::number(problem, &mut seen)))
}
