//! One card for each cause of problems.

use std::collections::BTreeMap;

use askama::Template;
use support::object::Object;

use super::context::Context;
use super::limits::{Limited, long, short};
use crate::Finding;
use crate::causes::{Cause, causes};
use crate::wording::Level;

const MAX_CAUSES: usize = 6;
/// The most problems that one card lists.
const MAX_SYMPTOMS: usize = 4;

/// Problems with their numbers among those of the same object, which are part of their anchors.
pub(super) type Numbered<'a> = Limited<(usize, &'a Finding)>;

#[derive(Template)]
#[template(path = "page/cards.html")]
pub(super) struct Cards<'a> {
    cx: &'a Context<'a>,
    pub(super) list: Vec<(Numbered<'a>, Cause<'a>)>,
    more: usize,
}

impl<'a> Cards<'a> {
    pub(super) fn new(
        cx: &'a Context<'a>,
        is_selected: impl Fn(&[&Finding], &dyn Fn() -> String) -> bool,
    ) -> Self {
        let (causes, more) = causes(cx.status, cx.events, cx.now, MAX_CAUSES, is_selected);
        let mut seen = BTreeMap::new();
        let mut list = Vec::new();
        for cause in causes {
            let symptoms = numbered(&cause.symptoms, &mut seen);
            list.push((symptoms, cause));
        }
        Self { cx, list, more }
    }

    /// The state of the realservers on a card about maintenance, if an operator can enable some. A drain can also come from an agent.
    fn state_to_enable(&self, cause: &Cause<'_>) -> Option<&'static str> {
        if !self.cx.has_actions || cause.severity != Level::Note {
            return None;
        }
        let (_, first) = self.cx.realserver(&cause.subject.as_ref()?.name)?;
        let state = first.state;
        let mut all = self.cx.status.services.iter().flat_map(|service| &service.realservers);
        all.any(|realserver| realserver.state == state && realserver.is_taken_out())
            .then_some(state.into_str())
    }
}

pub(super) fn numbered<'a>(problems: &[&'a Finding], seen: &mut BTreeMap<&'a Object, usize>) -> Numbered<'a> {
    Limited {
        list: problems.iter().take(MAX_SYMPTOMS).map(|&problem| (number(problem, seen), problem)).collect(),
        more: problems.len().saturating_sub(MAX_SYMPTOMS),
    }
}

/// Counts a problem, and returns how many problems of its object were seen before.
pub(super) fn number<'a>(problem: &'a Finding, seen: &mut BTreeMap<&'a Object, usize>) -> usize {
    let count = seen.entry(&problem.object).or_default();
    let number = *count;
    *count += 1;
    number
}
