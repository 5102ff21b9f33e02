//! Reports all directives that a reader has not converted exactly.

use std::collections::HashMap;

use config::text::nearest;

use super::directive::{Block, Directive, Remark};
use super::draft::Draft;
use super::source::relative;

/// The limit on unknown directives. A file above the limit has the wrong format, and nobody would read its notes.
pub(super) const MAX_UNKNOWN: usize = 100_000;

/// Advice on the directives of a source program. The vocabulary only selects the wording: unlisted directives are reported too.
///
/// Each list is comma-separated. An entry is the name of a directive, or a whole line, which takes precedence.
pub(super) struct Vocabulary {
    /// Directives that the reader converts. If such a directive stays unread, it is reported as having no effect at its position.
    pub(super) converted: &'static str,
    /// Blocks, each with the converted directives that are harmless in it if they stay unread, such as an interval without a check. The
    /// name of the top level is empty.
    pub(super) idle: &'static [(&'static str, &'static str)],
    /// Directives without an equivalent in lvsd, with the consequence and an alternative.
    pub(super) unsupported: &'static [(&'static str, &'static str)],
    /// Directives without an equivalent in lvsd whose loss needs no work, with what lvsd does instead.
    pub(super) harmless: &'static [(&'static str, &'static str)],
    /// Directives that lvsd does not need in order to behave equivalently, with the reason.
    pub(super) needless: &'static [(&'static str, &'static str)],
}

impl Vocabulary {
    /// The empty vocabulary, for formats without fixed directive names.
    pub(super) const NONE: Self =
        Self { converted: "", idle: &[], unsupported: &[], harmless: &[], needless: &[] };

    /// Adds a note for each directive that was changed or left out. Needless directives become comments in the generated file.
    pub(super) fn report(&self, block: &Block, draft: &mut Draft) {
        let misplaced = Remark::LeftOut("it has no effect at this place".to_owned());
        let unsupported =
            self.unsupported.iter().map(|(list, advice)| (*list, Remark::LeftOut((*advice).to_owned())));
        let harmless =
            self.harmless.iter().map(|(list, text)| (*list, Remark::Informed(format!("left out: {text}"))));
        let needless = self.needless.iter().map(|(list, reason)| (*list, Remark::Needless(reason)));
        let lists =
            std::iter::once((self.converted, misplaced)).chain(unsupported).chain(harmless).chain(needless);
        let entries = lists
            .flat_map(|(list, remark)| list.split(',').map(move |entry| (entry.trim(), remark.clone())))
            .filter(|(entry, _)| !entry.is_empty())
            .collect();

        let mut reporter = Reporter { entries, idle: self.idle, draft };
        reporter.block("", block);
    }
}

struct Reporter<'a> {
    entries: HashMap<&'static str, Remark>,
    idle: &'static [(&'static str, &'static str)],
    draft: &'a mut Draft,
}

impl Reporter<'_> {
    /// After this many unknown directives, further ones get no spelling suggestion, because the search is slow.
    const MAX_SUGGESTIONS: usize = 100;

    fn block(&mut self, parent: &str, block: &Block) {
        for directive in block.iter() {
            if self.draft.unknown > MAX_UNKNOWN {
                return;
            }
            let Some(rest) = directive.unread() else {
                if let Some(remark) = self.about_unread(directive, parent, block) {
                    self.add(directive, remark);
                }
                continue;
            };
            let remarks = directive.remarks();
            if !remarks.iter().any(|remark| matches!(remark, Remark::LeftOut(_) | Remark::Needless(_))) {
                if !rest.is_empty() {
                    let advice = format!(
                        "{:?} is left out: it is superfluous, or lvsd has no equivalent",
                        rest.join(" ")
                    );
                    self.add(directive, Remark::Changed(advice));
                }
                self.block(directive.name(), &directive.block);
            }
            for remark in remarks.iter() {
                self.add(directive, remark.clone());
            }
        }
    }

    /// Explains why a directive was not imported, and counts it if it is unknown. Returns `None` if a later line merely repeats it.
    fn about_unread(&mut self, directive: &Directive, parent: &str, block: &Block) -> Option<Remark> {
        let name = directive.name();
        if let Some(later) = block.replacement(directive) {
            if later.is_same(directive) {
                return None;
            }
            return Some(Remark::LeftOut(format!("{} replaces it", relative(&later.at, &directive.at))));
        }
        if let Some(remark) = self.entries.get(directive.text().as_str()).or_else(|| self.entries.get(name)) {
            let has = |list: &str, wanted: &str| list.split(", ").any(|entry| entry == wanted);
            if self.idle.iter().any(|(blocks, names)| has(blocks, parent) && has(names, name)) {
                return Some(Remark::Needless("They had no effect with the other settings"));
            }
            return Some(remark.clone());
        }

        self.draft.unknown += 1;
        let may_suggest = name.len() < 64 && self.draft.unknown <= Self::MAX_SUGGESTIONS;
        let max_distance = name.len().div_ceil(4).min(3);
        let suggestion =
            if may_suggest { nearest(name, self.entries.keys().copied(), max_distance) } else { None };
        let advice = match suggestion {
            Some(meant) => format!("it is unknown; did you mean `{meant}`?"),
            None => "it is unknown; check its spelling, or do without it".to_owned(),
        };
        Some(Remark::LeftOut(advice))
    }

    fn add(&mut self, directive: &Directive, remark: Remark) {
        let mut note = |advice| self.draft.notes.add(&directive.at, directive.text(), advice);
        match remark {
            Remark::Changed(advice) => note(advice),
            Remark::Informed(text) => self.draft.notes.inform(&directive.at, directive.text(), text),
            Remark::Substituted(obstacle, advice) => note(format!("{obstacle}; {advice}")),
            Remark::LeftOut(advice) => note(format!("left out: {advice}")),
            Remark::Needless(reason) => self.draft.excuse(directive.name(), reason),
        }
    }
}
