//! The short status, for one screen.

use jiff::Timestamp;

use super::cards::write_cards;
use super::objects::{Detail, Objects};
use super::writer::{Cell, StyledWriter};
use super::{Style, refusal, summary};
use crate::status::Status;
use crate::status::headline::Headline;
use crate::status::wording::Level;

/// A lower terminal gets the same status as one of this height.
const MIN_HEIGHT: usize = 24;
/// The terminal's lines for each card that is shown, and for each VIP.
const HEIGHT_PER_CARD: usize = 8;
const HEIGHT_PER_VIP: usize = 6;
/// So many services are shown even if the screen is full.
const MIN_SERVICES: usize = 4;
/// The headings of the services, the number of omitted ones, and the shell's prompt.
const LINES_BESIDE_SERVICES: usize = 3;
const HINT: &str = "More: `lvsd status NAME`, `lvsd realserver list`, `lvsd status --all`";
const HINT_WITHOUT_SERVICES: &str = "More: `lvsd status NAME`, `lvsd status --all`";
/// The hint, and the empty line above it.
const HINT_LINES: usize = 2;

/// Says whether clients are served and what needs attention, and lists the worst objects that fit into `height` lines.
#[must_use]
pub fn render(status: &Status, now: Timestamp, style: Style, height: Option<usize>) -> String {
    let height = height.unwrap_or(usize::MAX).max(MIN_HEIGHT);
    let mut writer = StyledWriter::new(style);
    writer.line(&summary(status, now));
    let headline = Headline::of(status, now);
    let mut sentences = vec![Cell::coloured(headline.level, &headline.clients)];
    sentences.extend(headline.details.iter().map(Cell::new));
    writer.paragraph(&sentences);
    if let Some(refusal) = refusal(status) {
        writer.paragraph(&[refusal]);
    }
    let has_cards = write_cards(&mut writer, status, now, height / HEIGHT_PER_CARD);

    let objects = Objects::new(status, now);
    if let Some(cluster) = &status.cluster {
        writer.separate();
        objects.write_nodes(&mut writer, cluster, Detail::Overview);
        for risk in &cluster.risks {
            writer.paragraph(&[Cell::coloured(Level::Warn, "unsafe:"), Cell::new(risk)]);
        }
    }
    writer.separate();
    objects.write_worst_vips(&mut writer, height / HEIGHT_PER_VIP);

    writer.separate();
    // A card already says what to type next.
    let hint_lines = if has_cards { 0 } else { HINT_LINES };
    let room = height.saturating_sub(writer.height() + LINES_BESIDE_SERVICES + hint_lines);
    objects.write_worst_services(&mut writer, room.max(MIN_SERVICES));
    if !has_cards {
        writer.separate();
        writer.paragraph(&[Cell::new(if status.services.is_empty() { HINT_WITHOUT_SERVICES } else { HINT })]);
    }
    writer.finish()
}

#[cfg(test)]
mod tests;
