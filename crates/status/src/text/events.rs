//! Events on a terminal: a line for each day, and a row for each event.

use jiff::civil::Date;
use jiff::tz::Offset;
use strum::VariantArray as _;
use support::events::{Event, Kind};

use super::Style;
use super::writer::{Cell, StyledWriter};
use crate::wording::Level;

/// Formats events one by one, so that `lvsd events --follow` keeps its columns.
pub struct EventRows {
    style: Style,
    /// The widths of the time and of the kind.
    widths: [usize; 2],
    last_day: Option<Date>,
}

impl EventRows {
    #[must_use]
    pub fn new(style: Style) -> Self {
        let kind_width = Kind::VARIANTS.iter().map(|kind| kind.into_str().len()).max().unwrap_or_default();
        Self { style, widths: ["00:00:00".len(), kind_width], last_day: None }
    }

    pub fn format(&mut self, event: &Event) -> String {
        let mut writer = StyledWriter::new(self.style);
        let at = Offset::UTC.to_datetime(event.at);
        if self.last_day != Some(at.date()) {
            self.last_day = Some(at.date());
            writer.line(&[Cell::new(format!("-- {}, times in UTC --", at.date()))]);
        }

        let kind = Cell { level: level(event.kind), ..Cell::new(event.kind.into_str()) };
        let mut cells = vec![Cell::new(at.strftime("%T").to_string()), kind];
        let mut text = format!("{}: {}", event.object, event.what);
        // Only the cause tells a start from a reload.
        if event.kind == Kind::Applied {
            text = format!("{text} ({})", event.cause);
        }
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            writer.row_with_text(&cells, &self.widths, &Cell::whole(line.trim()));
            cells.clear();
        }
        writer.text
    }
}

fn level(kind: Kind) -> Option<Level> {
    match kind.level() {
        tracing::Level::ERROR => Some(Level::Bad),
        tracing::Level::WARN => Some(Level::Warn),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use support::events::Events;

    use super::*;
    use crate::sample::now;

    #[test]
    fn each_day_has_a_line_and_reasons_wrap() {
        let log = Events::default();
        log.record(Kind::Applied, "lvsd.toml", "2 changes", "reload");
        log.record(
            Kind::RealserverDown,
            "http/web1",
            "3 checks failed: L4CON connection refused\n\x1b[2Jmore",
            "tcp",
        );
        log.record(Kind::RealserverUp, "http/web1", "it passes", "tcp");
        let mut rows = EventRows::new(Style { colour: false, width: Some(80) });
        let mut text = String::new();
        for (event, hours) in log.since(0).into_iter().zip([3, 1, 0]) {
            text += &rows.format(&Event { at: now() - SignedDuration::from_hours(hours), ..event });
        }
        let expected = "\
-- 2026-11-20, times in UTC --
23:00:00  applied               lvsd.toml: 2 changes (reload)
-- 2026-11-21, times in UTC --
01:00:00  realserver_down       http/web1: 3 checks failed: L4CON connection
                                refused
                                \u{fffd}[2Jmore
02:00:00  realserver_up         http/web1: it passes
";
        assert_eq!(text, expected);
    }
}
