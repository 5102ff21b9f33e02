//! Reads the whole IPVS connection table. That can take minutes, so the director's thread never does it.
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
pub(super) const READ_SIZES: [usize; 5] = [8192, 3700, 3300, 3500, 3100];
/// No further pass begins after this time. Before Linux 6.14, the time of a pass grows with the square of the connections.
const MAX_TIME: Duration = Duration::from_secs(10);

/// The read size of each pass for which there is time. The caller stops when a pass has found nothing new.
pub fn passes() -> impl Iterator<Item = usize> {
    let (start, [first, further @ ..]) = (Instant::now(), READ_SIZES);
    std::iter::once(first).chain(further.into_iter().take_while(move |_| start.elapsed() < MAX_TIME))
}

/// Opens the table for one of the [`passes`].
pub fn open(read_size: usize) -> io::Result<impl BufRead> {
    Ok(BufReader::with_capacity(read_size, File::open(CONNECTIONS)?))
}

/// Passes each entry to `is_new`, once in each pass. Returns whether a repeated pass has found nothing new.
pub fn read(mut is_new: impl FnMut(&ConnectionEntry<'_>) -> bool) -> io::Result<bool> {
    for (pass, size) in passes().enumerate() {
        let mut has_new = false;
        for line in open(size)?.split(b'\n') {
            has_new |= ConnectionEntry::parse_bytes(&line?).is_some_and(|entry| is_new(&entry));
        }
        if pass > 0 && !has_new {
            return Ok(true);
        }
    }
    Ok(false)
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
