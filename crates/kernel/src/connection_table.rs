//! Reads the IPVS connection table. All of it can take minutes, so the director's thread reads only samples.
//!
//! One pass over `/proc/net/ip_vs_conn` is not enough. Each `read` continues at a position in the table, so it skips entries if earlier
//! ones have expired meanwhile. A reader therefore makes further passes, until one finds nothing new.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

use ipvs::{ConnectionEntry, ServiceId};

pub const CONNECTIONS: &str = "/proc/net/ip_vs_conn";
/// The bytes that one `read` requests, for each pass. They differ, so that the gaps of two passes are at different entries.
const READ_SIZES: [usize; 5] = [8192, 3700, 3300, 3500, 3100];
/// No further pass begins after this time. Before Linux 6.14, the time of a pass grows with the square of the connections.
const MAX_TIME: Duration = Duration::from_secs(10);
/// The time limit of a [`search`] in a large table. The clients of a dead realserver wait meanwhile.
const MAX_SEARCH: Duration = Duration::from_secs(2);
/// Up to this number of entries, a reader can wait for a whole pass. On Linux 6.1, it takes 0.3 s with the 2^18 buckets of the packages, and
/// 1 s with 2^20, since each `read` passes the buckets again.
pub const SMALL_TABLE: u64 = 15_000;
/// The time limit of a sample.
const MAX_SAMPLING: Duration = Duration::from_millis(300);

/// The read size of each pass for which there is time. The caller stops when a pass has found nothing new.
pub fn passes() -> impl Iterator<Item = usize> {
    let start = Instant::now();
    let [first, further @ ..] = READ_SIZES;
    std::iter::once(first).chain(further.into_iter().take_while(move |_| start.elapsed() < MAX_TIME))
}

/// Opens the table for one of the [`passes`].
pub fn open(read_size: usize) -> io::Result<impl BufRead> {
    Ok(BufReader::with_capacity(read_size, File::open(CONNECTIONS)?))
}

/// Passes each entry to `is_new`, once in each pass. Returns whether a repeated pass has found nothing new.
pub fn read(is_new: impl FnMut(&ConnectionEntry<'_>) -> bool) -> io::Result<bool> {
    read_passes(open, Duration::MAX, || false, is_new)
}

/// Like [`read`], but gives a large table up after `MAX_SEARCH`. Returns whether `is_new` has seen all entries.
///
/// Once `must_end` is true, only the first pass over a small table continues.
pub(super) fn search(must_end: impl Fn() -> bool, is_new: impl FnMut(&ConnectionEntry<'_>) -> bool) -> bool {
    read_passes(open, MAX_SEARCH, must_end, is_new).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read {CONNECTIONS}");
        false
    })
}

/// `limit` applies only to a large table.
fn read_passes<R: BufRead>(
    mut open: impl FnMut(usize) -> io::Result<R>,
    limit: Duration,
    must_end: impl Fn() -> bool,
    mut is_new: impl FnMut(&ConnectionEntry<'_>) -> bool,
) -> io::Result<bool> {
    let start = Instant::now();
    let mut former_entries = None;
    let mut is_confirmed = false;
    for size in passes() {
        let is_repetition = former_entries.is_some();
        let mut entries = 0;
        let mut has_new = false;
        for line in open(size)?.split(b'\n') {
            let line = line?;
            let Some(entry) = ConnectionEntry::parse_bytes(&line) else { continue };
            has_new |= is_new(&entry);
            entries += 1;
            let is_over = if entries > SMALL_TABLE {
                start.elapsed() >= limit || must_end()
            } else {
                is_repetition && must_end()
            };
            if is_over {
                return Ok(is_confirmed && !has_new);
            }
        }
        is_confirmed = is_repetition && !has_new;
        // While the table changes, two passes can skip the same entry.
        if is_confirmed && former_entries == Some(entries) {
            break;
        }
        former_entries = Some(entries);
    }
    Ok(is_confirmed)
}

/// Filters and maps a sample of the table with `select`: the entries that one pass reads within `MAX_SAMPLING`.
pub fn connections<T>(mut select: impl FnMut(ConnectionEntry<'_>) -> Option<T>) -> impl Iterator<Item = T> {
    let deadline = Instant::now() + MAX_SAMPLING;
    let lines = open(READ_SIZES[0]).into_iter().flat_map(|table| table.split(b'\n'));
    let lines = lines.map_while(Result::ok).take_while(move |_| Instant::now() < deadline);
    lines.filter_map(move |line| select(ConnectionEntry::parse_bytes(&line)?))
}

/// The inode of this process's network namespace. Each namespace has a connection table of its own.
#[must_use]
pub fn namespace() -> Option<u64> {
    Some(fs::metadata("/proc/self/ns/net").ok()?.ino())
}

/// The service of a persistence template whose virtual address begins with a firewall mark (`ip_vs_sched_persist`).
#[must_use]
pub fn template_mark(address: IpAddr) -> Option<ServiceId> {
    let mark = match address {
        IpAddr::V4(address) => address.to_bits(),
        IpAddr::V6(address) => u32::from_be_bytes(*address.octets().first_chunk()?),
    };
    Some(ServiceId::Mark { mark: NonZeroU32::new(mark)?, family: address.into() })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::ops::Range;

    use super::*;

    /// Searches without any time. Each pass lists a range of client ports. Returns the number of clients if the search is complete.
    fn count_clients(passes: &[Range<u16>]) -> Option<usize> {
        let line = |port: u16| format!("TCP C0000264 {port:04X} C0000201 0050 0A000001 0050 ESTABLISHED 899");
        let mut tables = passes.iter().cloned().map(|ports| ports.map(line).collect::<Vec<_>>().join("\n"));
        let mut clients = BTreeSet::new();
        let next_table = |_| Ok(io::Cursor::new(tables.next().unwrap()));
        let is_complete =
            read_passes(next_table, Duration::ZERO, || false, |entry| clients.insert(entry.source));
        is_complete.unwrap().then_some(clients.len())
    }

    #[test]
    fn only_a_large_table_has_a_time_limit() {
        assert_eq!(count_clients(&[0..10_000, 0..10_000]), Some(10_000));
        assert_eq!(count_clients(&[0..16_000, 0..16_000]), None);
    }

    #[test]
    fn a_search_whose_last_pass_finds_more_is_incomplete() {
        assert_eq!(count_clients(&[0..1, 0..2, 0..3, 0..4, 0..5]), None);
    }

    #[test]
    fn a_search_that_must_end_makes_no_second_pass() {
        let line = "TCP C0000264 0001 C0000201 0050 0A000001 0050 ESTABLISHED 899";
        assert!(!read_passes(|_| Ok(line.as_bytes()), MAX_SEARCH, || true, |_| false).unwrap());
    }

    #[test]
    fn an_entry_that_two_passes_skip_is_found() {
        assert_eq!(count_clients(&[1..9, 1..8, 0..7, 0..7]), Some(9));
    }
}
