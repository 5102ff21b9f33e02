//! Detects changes of the IPVS table. IPVS does not notify of them, and reading a large table is slow.
//!
//! All changes, by netlink and by socket options, go through two functions of the kernel. Return probes (kprobes) on these write a
//! record for each call into ring buffers, one for each CPU and function. They are in shared memory, so a check needs no system
//! call. They record the calls of all network namespaces: a change in another one only causes a needless read of the table.
//!
//! If this is not possible (no `CAP_PERFMON`, no kprobes, or other function names), the text of `/proc/net/ip_vs` is compared.
//! It contains neither thresholds nor tunnels. Changes of these are detected when the whole table is read the next time.

use std::fs;
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, BufRead, BufReader};
use std::os::fd::{AsRawFd, BorrowedFd};

use perf_event::events::KProbe;
use perf_event::{Builder, Sampler};

use super::wakeups::Wakeups;

/// The functions in `net/netfilter/ipvs/ip_vs_ctl.c` that change the IPVS table.
const WRITERS: [&str; 2] = ["ip_vs_genl_set_cmd", "do_ip_vs_set_ctl"];

/// The size of a kprobe's perf ring buffer in bytes. A record takes 8. The kernel counts records that do not fit.
const RING: usize = 1 << 16;

/// `PERF_RECORD_SAMPLE` in `linux/perf_event.h`: the record type for a call of a probed function.
const SAMPLE: u32 = 9;

/// How much the IPVS table's version grows for a perf record other than a sample, such as a notice of lost records. lvsd never makes this
/// many changes itself, so the table is read again.
const UNKNOWN_CHANGES: u64 = 1 << 40;

pub(super) enum ChangeDetector {
    CountCalls {
        rings: Vec<Sampler>,
        /// How often the kernel functions that change the IPVS table have been called, as counted by kprobes.
        count: u64,
    },
    CompareText,
}

/// A version of the IPVS table. If two versions are equal, no other program has changed the table between them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Version(u64);

impl Version {
    /// The version without kprobes. It also changes with lvsd's own `writes`, since another program may have undone them.
    pub(super) fn of_text(writes: u64) -> io::Result<Self> {
        Ok(Self(digest()?.wrapping_add(writes)))
    }
}

impl ChangeDetector {
    pub(super) fn open(wakeups: &Wakeups) -> Self {
        match rings(wakeups) {
            Ok(rings) => Self::CountCalls { rings, count: 0 },
            Err(error) => {
                tracing::info!(%error, "the kernel does not report IPVS commands; comparing /proc/net/ip_vs instead");
                Self::CompareText
            }
        }
    }

    /// The current version of the IPVS table, in which lvsd's own `writes` do not count. `None` without kprobes.
    pub(super) fn version(&mut self, writes: u64) -> Option<Version> {
        let Self::CountCalls { rings, count } = self else { return None };
        for ring in rings {
            while let Some(record) = ring.next_record() {
                let changes = if record.ty() == SAMPLE { 1 } else { UNKNOWN_CHANGES };
                *count = count.wrapping_add(changes);
            }
        }
        Some(Version(count.wrapping_sub(writes)))
    }
}

fn rings(wakeups: &Wakeups) -> io::Result<Vec<Sampler>> {
    let mut rings = Vec::new();
    for cpu in online_cpus()? {
        for function in WRITERS {
            let probe = KProbe::retprobe(function, 0)?;
            let mut event = Builder::new(probe);
            let mut ring = event
                .any_pid()
                .one_cpu(cpu)
                .include_kernel()
                .sample_period(1)
                .wakeup_events(1)
                .build()?
                .sampled(RING)?;
            ring.as_counter_mut().enable()?;
            #[expect(unsafe_code, reason = "`Sampler` does not implement `AsFd`")]
            // SAFETY: `ring` keeps the descriptor open for longer than this call.
            wakeups.add(unsafe { BorrowedFd::borrow_raw(ring.as_raw_fd()) });
            rings.push(ring);
        }
    }
    Ok(rings)
}

fn online_cpus() -> io::Result<Vec<usize>> {
    let text = fs::read_to_string("/sys/devices/system/cpu/online")?;
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.parse().ok()?..=last.parse().ok()?)
    };
    let ranges: Option<Vec<_>> = text.trim().split(',').map(range).collect();
    Ok(ranges.ok_or(io::ErrorKind::InvalidData)?.into_iter().flatten().collect())
}

fn digest() -> io::Result<u64> {
    digest_of(BufReader::with_capacity(1 << 16, fs::File::open("/proc/thread-self/net/ip_vs")?))
}

/// A digest of `/proc/net/ip_vs` without the numbers of connections, which are the last two columns of a destination.
fn digest_of(mut table: impl BufRead) -> io::Result<u64> {
    let mut hasher = DefaultHasher::new();
    // From Linux 7.1 on, the hash table size in the first line of `/proc/net/ip_vs` changes with the number of connections.
    table.skip_until(b'\n')?;
    let mut line = Vec::new();
    while table.read_until(b'\n', &mut line)? > 0 {
        hasher.write(without_counts(&line));
        line.clear();
    }
    Ok(hasher.finish())
}

fn without_counts(line: &[u8]) -> &[u8] {
    let mut rest = line;
    if rest.starts_with(b"  -> ") {
        for _ in 0..2 {
            rest = rest.trim_ascii_end();
            let column = rest.iter().rposition(u8::is_ascii_whitespace).unwrap_or(0);
            rest = rest.split_at(column).0;
        }
    }
    rest.trim_ascii_end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_connection_counts_are_ignored() {
        let idle = b"  -> C0A847DC:0050      Masq    1      0          0         \n";
        let busy = b"  -> C0A847DC:0050      Masq    1      12         345       \n";
        let heavier = b"  -> C0A847DC:0050      Masq    2      0          0         \n";
        assert_eq!(without_counts(idle), without_counts(busy));
        assert_ne!(without_counts(idle), without_counts(heavier));
    }

    #[test]
    fn the_size_of_the_table_of_connections_is_ignored() {
        let digest = |size: u32, port: &str| {
            let table = format!("IP Virtual Server version 1.2.1 (size={size})\nTCP  C0A847CD:{port} rr\n");
            digest_of(table.as_bytes()).unwrap()
        };
        assert_eq!(digest(256, "0050"), digest(4096, "0050"));
        assert_ne!(digest(256, "0050"), digest(256, "01BB"));
    }

    #[test]
    fn other_lines_are_compared_completely() {
        for line in [&b"TCP  C0A847CD:0050 rr persistent 300 FFFFFFFF"[..], b"", b"\n", b"  -> ", b"  ->"] {
            assert_eq!(without_counts(line), if line == b"  -> " { b"" } else { line.trim_ascii_end() });
        }
    }
}
