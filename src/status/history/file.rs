//! The format of the history file: a length-prefixed JSON header, the values of all rows, and a checksum.
//!
//! A release can add header fields and kinds of annotations. It can append metrics to an object if it still reads files without them. Any
//! other format needs a new file name: the daemon replaces a file that it cannot read, so a downgrade would destroy the history.

use std::sync::Arc;

use compact_str::CompactString;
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
        let (content, checksum) = bytes.split_at_checked(bytes.len().checked_sub(CHECKSUM_BYTES)?)?;
        if Sha256::digest(content).as_slice() != checksum {
            return None;
        }
        let (length, content) = content.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (head, values) = content.split_at_checked(u64::from_be_bytes(*length).try_into().ok()?)?;
        let Head { columns, rows, annotations } = serde_json::from_slice(head).ok()?;
        let ends = columns.iter().map(|(name, first)| first.checked_add(metrics(name).len()));
        let known = ends.max().unwrap_or(Some(0))?;
        let (values, _) = values.as_chunks();
        let count: usize = rows.iter().map(Vec::len).sum();
        let width = values.len().checked_div(count).unwrap_or(known);
        if width < known || width.checked_mul(count)? != values.len() {
            return None;
        }
        let mut values = values.chunks(width.max(1));
        let mut last = Arc::default();
        let tables = rows.map(|starts| {
            let row = |start| {
                let values = values.next().unwrap_or_default().iter().take(known);
                let values = values.map(|value| Value(u16::from_be_bytes(*value)));
                Row { start, values: share(values.collect(), &mut last) }
            };
            starts.into_iter().map(row).collect()
        });
        Some(Self { columns, width: known, tables, annotations: annotations.into() })
    }
}
