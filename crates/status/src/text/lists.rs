//! The output of `lvsd vip list`, `node list`, `realserver list` and `cluster status`.

use jiff::Timestamp;
use support::format::short_age;

use super::Style;
use super::objects::{Detail, Objects};
use super::writer::{Cell, StyledWriter};
use crate::Status;
use crate::wording::Level;

#[must_use]
pub fn vips(status: &Status, now: Timestamp, style: Style) -> String {
    let mut writer = StyledWriter::new(style);
    Objects::new(status, now).write_vips(&mut writer);
    writer.finish()
}

#[must_use]
pub fn nodes(status: &Status, now: Timestamp, style: Style) -> String {
    let mut writer = StyledWriter::new(style);
    if let Some(cluster) = &status.cluster {
        Objects::new(status, now).write_nodes(&mut writer, cluster, Detail::List);
    }
    writer.finish()
}

#[must_use]
pub fn realservers(status: &Status, now: Timestamp, style: Style) -> String {
    let mut writer = StyledWriter::new(style);
    Objects::new(status, now).write_realservers(&mut writer, &status.services);
    writer.finish()
}

/// The quorum, the nodes and their links.
#[must_use]
pub fn cluster(status: &Status, now: Timestamp, style: Style) -> String {
    let Some(cluster) = &status.cluster else { return String::new() };
    let mut writer = StyledWriter::new(style);
    let (level, quorum) = cluster.quorum();
    let votes = format!("for {}: {}", short_age(now, cluster.since), cluster.heard());
    writer.paragraph(&[Cell::coloured(level, quorum), Cell::new(votes)]);
    for risk in &cluster.risks {
        writer.paragraph(&[Cell::coloured(Level::Warn, "unsafe:"), Cell::new(risk)]);
    }

    let objects = Objects::new(status, now);
    writer.separate();
    objects.write_nodes(&mut writer, cluster, Detail::List);
    writer.separate();
    objects.write_links(&mut writer, cluster);

    writer.separate();
    // The first fact is the number of votes.
    writer.table(&[cluster.facts().iter().skip(1).map(Cell::new).collect()]);
    let rejections = cluster.rejections();
    if !rejections.is_empty() {
        writer.paragraph(&[Cell::new(format!("rejected datagrams: {rejections}"))]);
    }
    writer.finish()
}
