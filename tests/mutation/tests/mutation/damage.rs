//! Damaged copies of files, for tests of readers.

use std::ops::Range;

use proptest::prelude::*;
use proptest::sample::{Index, select};

/// Replaces some bytes, most often by one of `signs`, moves and repeats lines, and sometimes cuts the end off.
pub(super) fn damaged(
    files: Vec<Vec<u8>>,
    signs: &'static [u8],
    bytes: Range<usize>,
) -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![select(signs), any::<u8>()];
    let bytes = prop::collection::vec((any::<Index>(), byte), bytes);
    let lines = prop::collection::vec((any::<Index>(), any::<Index>()), 0..3);
    let end = prop::option::weighted(0.2, any::<Index>());
    (select(files), bytes, lines, end).prop_map(|(mut file, bytes, lines, end)| {
        for (at, byte) in bytes {
            let at = at.index(file.len());
            file[at] = byte;
        }
        let mut rows: Vec<&[u8]> = file.split_inclusive(|byte| *byte == b'\n').collect();
        for (from, to) in lines {
            let row = rows.remove(from.index(rows.len()));
            rows.insert(to.index(rows.len() + 1), row);
            rows.insert(to.index(rows.len() + 1), row);
        }
        let mut file = rows.concat();
        if let Some(end) = end {
            file.truncate(end.index(file.len()));
        }
        file
    })
}
