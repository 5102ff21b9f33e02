//! One card for each cause of problems.

use std::collections::BTreeMap;

use askama::Template;

use super::context::Context;
use super::limits::{Limited, long, short, worst};
use crate::status::Finding;
use crate::status::causes::{Cause, causes};
use crate::support::object::Object;

const MAX_CAUSES: usize = 6;
/// The most problems that one card lists.
const MAX_SYMPTOMS: usize = 4;

/// Problems with their numbers among those of the same object, which are part of their anchors.
pub(super) type Numbered<'a> = Limited<(usize, &'a Finding)>;

#[derive(Template)]
#[template(path = "status/page/cards.html")]
pub(super) struct Cards<'a> {
    cx: &'a Context<'a>,
    list: Vec<(Numbered<'a>, Cause<'a>)>,
    more: usize,
}

impl<'a> Cards<'a> {
    pub(super) fn new(cx: &'a Context<'a>, is_selected: impl Fn(&Cause<'a>) -> bool) -> Self {
        let selected = causes(cx.status, cx.events, cx.now).into_iter().filter(is_selected);
        let Limited { list, more } = worst(selected, MAX_CAUSES, |cause| cause.severity);
        let mut seen = BTreeMap::new();
        Self { cx, list: list.into_iter().map(|it| (numbered(&it.symptoms, &mut seen), it)).collect(), more }
    }
}

pub(super) fn numbered<'a>(problems: &[&'a Finding], seen: &mut BTreeMap<&'a Object, usize>) -> Numbered<'a> {
    let number =
        |&it: &&'a Finding| (*seen.entry(&it.object).and_modify(|count| *count += 1).or_default(), it);
    Limited {
        list: problems.iter().take(MAX_SYMPTOMS).map(number).collect(),
        more: problems.len().saturating_sub(MAX_SYMPTOMS),
    }
}
