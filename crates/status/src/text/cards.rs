//! What needs attention, and what to type next, like the cards of the page.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use config::text::operand;
use jiff::Timestamp;
use support::format::{count, short_age};

use super::writer::{Cell, StyledWriter};
use crate::wording::{Level, names};
use crate::{Finding, ReportedCause, Status};

/// The widths of the indentation, and of the longest label.
const LABEL_WIDTHS: [usize; 2] = [0, "Runbook:".len()];
/// Where the packages install the manual.
pub(super) const MANUAL: &str = "/usr/share/doc/lvsd/docs";

pub(super) struct Cards<'a> {
    /// The worst first.
    list: Vec<Card<'a>>,
    /// The number of causes that the daemon has left out.
    unreported: usize,
}

impl<'a> Cards<'a> {
    pub(super) fn new(status: &'a Status) -> Self {
        let mut cards: Vec<Card<'_>> = match &status.causes {
            Some(causes) => causes.iter().map(Card::Cause).collect(),
            None => status.problems.iter().map(Card::Problem).collect(),
        };
        for (node, problems) in status.problems_elsewhere() {
            if let Some((worst, others)) = problems.split_first() {
                cards.push(Card::Peer { node, worst, others: others.len() });
            }
        }
        cards.sort_by_key(|card| Reverse(card.level()));
        Self { list: cards, unreported: status.causes_omitted.unwrap_or_default() }
    }

    pub(super) const fn count(&self) -> usize {
        self.list.len()
    }

    /// Whether the first card, which is always shown, has this sentence. Daemons send the effect of a cause only as text, without a code.
    pub(super) fn repeats(&self, sentence: &str) -> bool {
        matches!(self.list.first(), Some(Card::Cause(cause)) if cause.effect.contains(sentence))
    }

    /// Writes at most `max` cards, and counts the others.
    pub(super) fn write(&self, writer: &mut StyledWriter, now: Timestamp, max: usize) {
        for card in self.list.iter().take(max) {
            writer.separate();
            card.write(writer, now);
        }
        let omitted = self.count().saturating_sub(max).saturating_add(self.unreported);
        if omitted > 0 {
            writer.separate();
            writer.paragraph(&[Cell::new(format!(
                "and {}: `lvsd status --all`",
                count(omitted, "more cause")
            ))]);
        }
    }
}

/// Findings do not lower the health and can stand for months, so they share one line.
pub(super) fn write_findings(writer: &mut StyledWriter, findings: &[Finding]) {
    let codes: BTreeSet<&str> = findings.iter().map(|finding| finding.code.as_str()).collect();
    let summary = format!("{} ({}):", count(findings.len(), "finding"), names(&Vec::from_iter(codes)));
    writer.paragraph(&[Cell::coloured(Level::Warn, summary), Cell::new("`lvsd doctor`")]);
}

#[derive(Clone, Copy)]
enum Card<'a> {
    Cause(&'a ReportedCause),
    /// The daemon of an earlier release reports no causes.
    Problem(&'a Finding),
    /// The problems that only another director reports.
    Peer {
        node: &'a str,
        worst: &'a Finding,
        others: usize,
    },
}

impl Card<'_> {
    const fn level(self) -> Level {
        match self {
            Self::Cause(cause) => cause.level(),
            Self::Problem(problem) | Self::Peer { worst: problem, .. } => problem.severity.level(),
        }
    }

    fn write(self, writer: &mut StyledWriter, now: Timestamp) {
        let title = |text: &str| Cell::coloured(self.level(), text);
        let age = |since| Cell::new(format!("(began {} ago)", short_age(now, since)));
        match self {
            Self::Cause(cause) => {
                writer.paragraph(&[title(&cause.title), age(cause.since)]);
                write_fact(writer, "Effect:", &cause.effect);
                if let Some(check) = &cause.check {
                    write_fact(writer, "Check:", check);
                }
                if let Some(change) = &cause.change {
                    write_fact(writer, "Earlier:", change);
                }
                write_command(writer, &cause.command);
                write_fact(writer, "Runbook:", &runbook_path(&cause.runbook));
            }
            Self::Problem(Finding { object, what, since, command, .. }) => {
                writer.paragraph(&[title(&format!("{object}: {what}")), age(*since)]);
                write_command(writer, command);
            }
            Self::Peer { node, worst: Finding { object, what, since, .. }, others } => {
                writer.paragraph(&[title(&format!("On {node}, {object}: {what}")), age(*since)]);
                if others > 0 {
                    write_fact(writer, "Also:", &format!("{} on {node}.", count(others, "more problem")));
                }
                write_command(writer, &format!("ssh {} lvsd status", operand(&node)));
            }
        }
    }
}

pub(super) fn write_fact(writer: &mut StyledWriter, label: &str, text: &str) {
    writer.row_with_text(&[Cell::new(""), Cell::new(label)], &LABEL_WIDTHS, &Cell::new(text));
}

/// A command stays on one line, so that it can be copied.
pub(super) fn write_command(writer: &mut StyledWriter, command: &str) {
    if !command.is_empty() {
        let [_, width] = LABEL_WIDTHS;
        writer.line(&[Cell::new(""), Cell::new(format!("{:width$}", "Next:")), Cell::whole(command)]);
    }
}

pub(super) fn runbook_path(name: &str) -> String {
    format!("{MANUAL}/runbooks/{name}.md")
}
