//! The format of the history file: a length-prefixed JSON header, the values of all rows, and a checksum.
//!
//! A release can add header fields and kinds of annotations. It can append metrics to an object if it still reads files without them. Any
//! other format needs a new file name: the daemon replaces a file that it cannot read, so a downgrade would destroy the history.

use std::sync::Arc;

use compact_str::CompactString;
use jiff::Timestamp;
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use serde_with::{VecSkipError, serde_as};
use sha2::{Digest, Sha256};
use strum::VariantArray;

use super::{Annotation, History, Range, Row, Value, metrics, share};

const MAGIC: &[u8] = b"lvsd history 1\n";
const CHECKSUM_BYTES: usize = 32;

#[serde_as]
#[derive(Serialize, Deserialize)]
struct Head {
    columns: FxHashMap<CompactString, usize>,
    /// The start time of each history row, for each time range of the charts.
    rows: [Vec<i64>; Range::VARIANTS.len()],
    #[serde_as(as = "VecSkipError<_>")]
    annotations: Vec<Annotation>,
}

impl History {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let rows = self.tables.each_ref().map(|table| table.iter().map(|row| row.start).collect());
        let head = Head {
            columns: self.columns.clone(),
            rows,
            annotations: self.annotations.iter().cloned().collect(),
        };
        let head = serde_json::to_vec(&head).unwrap_or_default();
        let mut bytes = [MAGIC, &(head.len() as u64).to_be_bytes(), &head].concat();
        let values = self.tables.iter().flatten().flat_map(|row| row.values.iter());
        bytes.extend(values.flat_map(|value| value.0.to_be_bytes()));
        bytes.extend(Sha256::digest(&bytes));
        bytes
    }

    /// Parses a history file. Returns `None` if the file is damaged.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let content_length = bytes.len().checked_sub(CHECKSUM_BYTES)?;
        let (content, checksum) = bytes.split_at_checked(content_length)?;
        if Sha256::digest(content).as_slice() != checksum {
            return None;
        }

        let (head_length, rest) = content.strip_prefix(MAGIC)?.split_first_chunk()?;
        let head_length = usize::try_from(u64::from_be_bytes(*head_length)).ok()?;
        let (head, body) = rest.split_at_checked(head_length)?;
        let Head { columns, rows, annotations } = serde_json::from_slice(head).ok()?;

        // Charts subtract the start times, which cannot overflow within the range of a timestamp.
        if rows.iter().flatten().any(|start| Timestamp::from_second(*start).is_err()) {
            return None;
        }

        let mut width = 0;
        for (name, first) in &columns {
            let end = first.checked_add(metrics(name).len())?;
            width = end.max(width);
        }
        // The stored rows are wider than the known columns if a later release has appended metrics.
        let (stored_values, _) = body.as_chunks();
        let row_count: usize = rows.iter().map(Vec::len).sum();
        let stored_width = stored_values.len().checked_div(row_count).unwrap_or(width);
        if stored_width < width || stored_width.checked_mul(row_count)? != stored_values.len() {
            return None;
        }

        // A history without columns has the width 0, for which `chunks` would panic.
        let mut stored_rows = stored_values.chunks(stored_width.max(1));
        let mut last = Arc::default();
        let mut read_next_row = |start| {
            let stored_row = stored_rows.next().unwrap_or_default();
            let values = stored_row.iter().take(width).map(|bytes| Value(u16::from_be_bytes(*bytes)));
            Row { start, values: share(values.collect(), &mut last) }
        };
        let tables = rows.map(|starts| starts.into_iter().map(&mut read_next_row).collect());
        Some(Self { columns, width, tables, annotations: annotations.into(), started_at: None })
    }
}
