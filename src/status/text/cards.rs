//! What needs attention, and what to type next, like the cards of the page.

use jiff::Timestamp;

use super::writer::{Cell, StyledWriter};
use crate::config::text::operand;
use crate::status::wording::Level;
use crate::status::{Finding, ReportedCause, Status};
use crate::support::format::short_age;

/// The widths of the indentation, and of the longest label.
const LABEL_WIDTHS: [usize; 2] = [0, "Effect:".len()];

/// Writes at most `max` cards, and counts the others. Returns whether there is any.
pub(super) fn write_cards(writer: &mut StyledWriter, status: &Status, now: Timestamp, max: usize) -> bool {
    let mut cards: Vec<Card<'_>> = match &status.causes {
        Some(causes) => causes.iter().map(Card::Cause).collect(),
        None => status.problems.iter().map(Card::Problem).collect(),
    };
    for (node, problems) in status.problems_elsewhere() {
        if let Some((worst, others)) = problems.split_first() {
            cards.push(Card::Peer { node, worst, others: others.len() });
        }
    }
    cards.extend(status.findings.iter().map(Card::Finding));
    cards.sort_by_key(|card| std::cmp::Reverse(card.level()));

    for card in cards.iter().take(max) {
        writer.separate();
        card.write(writer, now);
    }
    let omitted = cards.len().saturating_sub(max).saturating_add(status.causes_omitted.unwrap_or_default());
    if omitted > 0 {
        writer.separate();
        writer.paragraph(&[Cell::new(format!("and {omitted} more: `lvsd status --all`"))]);
    }
    !cards.is_empty()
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
    Finding(&'a Finding),
}

impl Card<'_> {
    const fn level(self) -> Level {
        match self {
            Self::Cause(cause) => cause.level(),
            Self::Problem(problem) | Self::Peer { worst: problem, .. } => problem.severity.level(),
            Self::Finding(_) => Level::Warn,
        }
    }

    fn write(self, writer: &mut StyledWriter, now: Timestamp) {
        let title = |text: &str| Cell::coloured(self.level(), text);
        let age = |since| Cell::new(format!("(for {})", short_age(now, since)));
        match self {
            Self::Cause(cause) => {
                writer.paragraph(&[title(&cause.title), age(cause.since)]);
                write_fact(writer, "Effect:", &cause.effect);
                if let Some(check) = &cause.check {
                    write_fact(writer, "Check:", check);
                }
                if let Some(change) = &cause.change {
                    write_fact(writer, "Before:", change);
                }
                write_command(writer, &cause.command);
            }
            Self::Problem(Finding { object, what, since, command, .. }) => {
                writer.paragraph(&[title(&format!("{object}: {what}")), age(*since)]);
                write_command(writer, command);
            }
            Self::Peer { node, worst: Finding { object, what, since, .. }, others } => {
                writer.paragraph(&[title(&format!("On {node}, {object}: {what}")), age(*since)]);
                if others > 0 {
                    let noun = if others == 1 { "problem" } else { "problems" };
                    write_fact(writer, "Also:", &format!("{others} more {noun} on {node}."));
                }
                write_command(writer, &format!("ssh {} lvsd status", operand(&node)));
            }
            Self::Finding(Finding { code, object, what, effect, command, .. }) => {
                writer.paragraph(&[
                    title(&format!("{object}: {what}")),
                    Cell::new(format!("(finding {code})")),
                ]);
                write_fact(writer, "Effect:", &format!("For clients: {effect}."));
                write_command(writer, command);
            }
        }
    }
}

fn write_fact(writer: &mut StyledWriter, label: &str, text: &str) {
    writer.row_with_text(&[Cell::new(""), Cell::new(label)], &LABEL_WIDTHS, &Cell::new(text));
}

/// A command stays on one line, so that it can be copied.
fn write_command(writer: &mut StyledWriter, command: &str) {
    if !command.is_empty() {
        let [_, width] = LABEL_WIDTHS;
        writer.line(&[Cell::new(""), Cell::new(format!("{:width$}", "Next:")), Cell::whole(command)]);
    }
}
