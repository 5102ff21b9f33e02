//! The released anchors of objects for which the overview has no room. Each reveals a link to another page, also without scripts.
//!
//! The limits and the selection are those of the overview of 0.2.0.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use askama::Template;
use rustc_hash::{FxHashMap, FxHashSet};

use super::context::Context;
use super::limits::worst;
use super::{cards, events, rows, traffic};
use crate::status::Finding;
use crate::status::explain::Subject;
use crate::status::filter::Filter;
use crate::support::object::Object;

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
                Subject::of(object).map(|it| format!("/{}/{}", it.kind.into_str(), it.name))
            }
        }
    }
}

#[derive(Template)]
#[template(path = "status/page/anchors.html")]
pub(super) struct Omitted<'a> {
    by_page: BTreeMap<String, Vec<Anchor<'a>>>,
}

impl<'a> Omitted<'a> {
    pub(super) fn new(cx: &Context<'a>, filter: &Filter, mut present: FxHashSet<Anchor<'a>>) -> Self {
        let mut all = of_services(cx, filter);
        let events = cx.events.iter().filter(|it| events::matches(it, filter));
        all.extend(events.take(MAX_EVENTS).map(|it| Anchor::Event(it.id)));
        all.extend(of_problems("", own_problems(cx, filter)));
        if filter.is_empty() {
            all.extend(of_vips(cx));
            all.extend(cx.status.problems_elsewhere().flat_map(|(node, list)| of_problems(node, list)));
        }
        let mut by_page: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for anchor in all.into_iter().filter(|it| present.insert(*it)) {
            if let Some(page) = anchor.page() {
                by_page.entry(page).or_default().push(anchor);
            }
        }
        Self { by_page }
    }
}

fn of_services<'a>(cx: &Context<'a>, filter: &Filter) -> Vec<Anchor<'a>> {
    let services = cx.status.services.iter();
    let services = services.filter_map(|it| Some((it, rows::matching(it, it.state.into_str(), filter)?)));
    let mut services = worst(services, MAX_SERVICES, |(it, _)| it.state.level()).list;
    services.sort_by_key(|(it, _)| Reverse(it.state));
    let (mut all, mut room) = (Vec::new(), MAX_REALSERVERS);
    for (service, realservers) in services {
        all.push(Anchor::Service(&service.name));
        if room > 0 {
            let realservers = worst(realservers, room, |it| it.level()).list;
            room -= realservers.len();
            all.extend(realservers.into_iter().map(|it| Anchor::Realserver(&service.name, &it.name)));
        }
    }
    all
}

fn of_vips<'a>(cx: &Context<'a>) -> Vec<Anchor<'a>> {
    let owned = worst(&cx.status.vips, MAX_VIPS, |it| it.location().0).list;
    let routed = worst(&cx.status.routed_vips, MAX_VIPS, |it| it.state.level()).list;
    let mut all: Vec<_> = owned.into_iter().map(|it| Anchor::Vip(&it.name)).collect();
    all.extend(routed.into_iter().map(|it| Anchor::Vip(&it.name)));
    for path in traffic::paths(cx).list {
        all.extend(path.vip.map(|it| Anchor::Path(it.name)));
        all.extend(path.services.list.into_iter().map(|it| Anchor::PathTo(&it.service.name)));
    }
    all
}

fn own_problems<'a>(cx: &Context<'a>, filter: &Filter) -> Vec<&'a Finding> {
    let mut counts = FxHashMap::default();
    let problems = cx.status.problems.iter().filter(|it| filter.matches_problem(it)).filter(|&it| {
        let Object::Realserver(service, _) = &it.object else { return true };
        *counts.entry(service).and_modify(|count| *count += 1).or_insert(1) <= MAX_OF_SERVICE
    });
    problems.take(MAX_PROBLEMS).collect()
}

fn of_problems<'a>(node: &'a str, problems: Vec<&'a Finding>) -> impl Iterator<Item = Anchor<'a>> {
    let mut seen = BTreeMap::new();
    problems.into_iter().map(move |it| Anchor::Problem(node, &it.object, cards::number(it, &mut seen)))
}
