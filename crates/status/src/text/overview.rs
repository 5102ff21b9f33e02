//! The short status, for one screen.

use jiff::Timestamp;

use super::cards::{Cards, write_findings};
use super::objects::{Detail, Objects};
use super::writer::{Cell, StyledWriter};
use super::{Style, refusal, summary};
use crate::headline::Headline;
use crate::wording::Level;
use crate::{Service, Status};

/// A lower terminal gets the same status as one of this height.
const MIN_HEIGHT: usize = 24;
/// The terminal's lines for each card that is shown, and for each VIP.
const HEIGHT_PER_CARD: usize = 8;
const HEIGHT_PER_VIP: usize = 6;
/// So many services have precedence over the tables of nodes and VIPs.
const USUAL_SERVICES: usize = 5;
/// So many services have precedence over further cards.
const MIN_SERVICES: usize = 1;
const HINT: &str = "More: `lvsd status NAME`, `lvsd realserver list`, `lvsd status --all`";
const HINT_WITHOUT_SERVICES: &str = "More: `lvsd status NAME`, `lvsd status --all`";

/// Says whether clients are served and what needs attention, and lists the worst objects that fit into `height` lines.
#[must_use]
pub fn render(status: &Status, now: Timestamp, style: Style, height: Option<usize>) -> String {
    let height = height.unwrap_or(usize::MAX).max(MIN_HEIGHT);
    let objects = Objects::new(status, now);
    let overview = Overview {
        status,
        headline: Headline::of(status, now),
        cards: Cards::new(status),
        services: objects.services_by_level(),
        objects,
        now,
    };
    let mut limits = Limits {
        cards: overview.cards.count().min(height / HEIGHT_PER_CARD),
        has_cluster_tables: true,
        vips: height / HEIGHT_PER_VIP,
        services: status.services.len().min(height),
    };
    loop {
        let mut writer = StyledWriter::new(style);
        overview.write(&mut writer, limits);
        // The last line is for the shell's prompt.
        let fits = writer.height() < height;
        match limits.tightened() {
            Some(tighter) if !fits => limits = tighter,
            _ => return writer.finish(),
        }
    }
}

/// How much is shown. The first lines matter most, and must not scroll away.
#[derive(Clone, Copy)]
struct Limits {
    cards: usize,
    /// Without their tables, the nodes get one line, and so do the VIPs.
    has_cluster_tables: bool,
    vips: usize,
    services: usize,
}

impl Limits {
    /// Gives up the least important part. `None` if only the minimum is left.
    const fn tightened(self) -> Option<Self> {
        if self.has_cluster_tables && self.services <= USUAL_SERVICES {
            Some(Self { has_cluster_tables: false, ..self })
        } else if self.services > MIN_SERVICES {
            Some(Self { services: self.services - 1, ..self })
        } else if self.cards > 1 {
            Some(Self { cards: self.cards - 1, services: USUAL_SERVICES, ..self })
        } else {
            None
        }
    }
}

struct Overview<'a> {
    status: &'a Status,
    headline: Headline,
    cards: Cards<'a>,
    /// The worst first.
    services: Vec<&'a Service>,
    objects: Objects<'a>,
    now: Timestamp,
}

impl Overview<'_> {
    fn write(&self, writer: &mut StyledWriter, limits: Limits) {
        let Self { status, headline, cards, objects, .. } = self;
        writer.line(&summary(status, self.now));
        let mut sentences = vec![Cell::coloured(headline.level, &headline.clients)];
        sentences.extend(headline.details.iter().filter(|detail| !cards.repeats(detail)).map(Cell::new));
        writer.paragraph(&sentences);
        if let Some(refusal) = refusal(status) {
            writer.paragraph(&[refusal]);
        }
        cards.write(writer, self.now, limits.cards);

        writer.separate();
        if let Some(cluster) = &status.cluster {
            if limits.has_cluster_tables {
                objects.write_nodes(writer, cluster, Detail::Overview);
            } else {
                objects.write_node_line(writer, cluster);
            }
            for risk in &cluster.risks {
                writer.paragraph(&[Cell::coloured(Level::Warn, "unsafe:"), Cell::new(risk)]);
            }
        }
        if limits.has_cluster_tables {
            writer.separate();
            objects.write_worst_vips(writer, limits.vips);
        } else {
            objects.write_vip_line(writer);
        }
        writer.separate();
        objects.write_services(writer, self.services.clone(), limits.services);

        writer.separate();
        if !status.findings.is_empty() {
            write_findings(writer, &status.findings);
        } else if cards.count() == 0 {
            let hint = if status.services.is_empty() { HINT_WITHOUT_SERVICES } else { HINT };
            writer.paragraph(&[Cell::new(hint)]);
        }
    }
}

#[cfg(test)]
mod tests;
