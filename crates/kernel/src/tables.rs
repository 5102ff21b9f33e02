//! The kernel's tables that drop packets when they are full: conntrack and the neighbour tables.
//!
//! While the conntrack table is full, timeouts of checks are ignored. Checks cannot bypass conntrack instead, since stateful firewalls drop
//! untracked answers.
//!
//! The counters `drop` and `chainlength` of conntrack, and `table_fulls` of the neighbour tables, show that packets were dropped.
//!
//! Conntrack has a second limit. Since Linux 5.15, it refuses a new flow whose bucket has more than 50 to 79 nodes, and each flow has two
//! nodes. A higher `nf_conntrack_max` adds no buckets, so a table can be full far below that limit.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::time::Instant;

use netlink_packet_core::{NLM_F_DUMP, parse_u32, parse_u32_be, parse_u64};
use nix::libc;

use super::ctnetlink;
use super::netlink::NetlinkClient;
use super::rtnetlink::attribute;

/// The counters of conntrack. A kernel without `CONFIG_NF_CONNTRACK_PROCFS` lacks the file.
const CONNTRACK_STATISTICS: &str = "/proc/thread-self/net/stat/nf_conntrack";
/// The most entries for each bucket that any kernel allows by default (`nf_conntrack_init_start`). Drops begin at about 20.
const MAX_ENTRIES_PER_BUCKET: u64 = 8;

/// A kernel table of limited size. All network namespaces share the neighbour tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::Display)]
pub enum Table {
    #[strum(serialize = "conntrack")]
    Conntrack,
    /// The hash table of conntrack. Its limit is the number of buckets.
    #[strum(serialize = "conntrack")]
    ConntrackBuckets,
    #[strum(serialize = "ipv4 neighbour")]
    Arp,
    #[strum(serialize = "ipv6 neighbour")]
    NeighbourDiscovery,
}

impl Table {
    /// Whether packets to this address need the table.
    #[must_use]
    pub const fn affects(self, to: IpAddr) -> bool {
        match self {
            Self::Conntrack | Self::ConntrackBuckets => true,
            Self::Arp => to.is_ipv4(),
            Self::NeighbourDiscovery => to.is_ipv6(),
        }
    }
}

/// How full a kernel table is.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    pub table: Table,
    pub entries: u32,
    /// The maximum number of entries. 0 means unlimited.
    pub limit: u32,
    /// The kernel's count of the packets that the table has dropped, if it can be read.
    drops: Option<u64>,
}

impl Usage {
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        // A bucket holds many entries.
        self.table != Table::ConntrackBuckets && self.reaches(90)
    }

    fn reaches(&self, percent: u64) -> bool {
        self.limit > 0 && u64::from(self.entries) * 100 >= u64::from(self.limit) * percent
    }

    fn has_overflowed_since(&self, before: &Self) -> bool {
        match (self.table, self.drops) {
            // A full table is not always at its limit, since entries expire all the time.
            (Table::Conntrack, None) => self.reaches(99),
            // Conntrack also counts packets that it drops for other reasons, such as a race for the same entry.
            (Table::Conntrack, drops) => {
                drops != before.drops && (self.is_nearly_full() || before.is_nearly_full())
            }
            (_, drops) => drops != before.drops,
        }
    }
}

/// The two limits of conntrack.
#[derive(Clone, Copy, Debug)]
pub struct ConntrackSize {
    /// The limit of entries, or the present entries if there are more.
    pub entries: u32,
    pub buckets: u32,
}

impl ConntrackSize {
    #[must_use]
    pub fn of(tables: &[Usage]) -> Option<Self> {
        let find = |table| tables.iter().find(|usage| usage.table == table);
        let conntrack = find(Table::Conntrack)?;
        let buckets = find(Table::ConntrackBuckets)?;
        Some(Self { entries: conntrack.limit.max(conntrack.entries), buckets: buckets.limit })
    }

    #[must_use]
    pub fn lacks_buckets(self) -> bool {
        u64::from(self.entries) > MAX_ENTRIES_PER_BUCKET * u64::from(self.buckets)
    }
}

/// A period in which a full kernel table has dropped packets.
#[derive(Clone, Copy, Debug)]
pub struct Overflow {
    /// When new drops were last noticed.
    pub noticed: Instant,
    /// The table's limit at which the packets were dropped.
    pub limit: u32,
}

/// Detects overflows of kernel tables by comparing successive readings.
#[derive(Clone, Debug, Default)]
pub struct Overflows {
    usage: BTreeMap<Table, Usage>,
    pub latest: BTreeMap<Table, Overflow>,
    /// When conntrack was last noticed to drop packets for any reason, such as the lack of a source port.
    pub conntrack_dropped: Option<Instant>,
}

impl Overflows {
    pub fn record(&mut self, now: Instant, tables: &[Usage]) {
        for usage in tables {
            let before = self.usage.insert(usage.table, *usage).unwrap_or(*usage);
            if usage.table == Table::Conntrack && usage.drops != before.drops {
                self.conntrack_dropped = Some(now);
            }
            if usage.has_overflowed_since(&before) {
                self.latest
                    .insert(usage.table, Overflow { noticed: now, limit: before.limit.min(usage.limit) });
            }
        }
    }
}

/// Reads the usage of the tables that the kernel has. Blocks while another program holds the kernel's RTNL lock.
#[must_use]
pub fn read() -> Vec<Usage> {
    // Only the first network namespace has the counters of the neighbour tables in `/proc`.
    let neighbours = NetlinkClient::open(libc::NETLINK_ROUTE)
        .and_then(|mut requests| requests.request(libc::RTM_GETNEIGHTBL, NLM_F_DUMP, &[0; 4]));
    let mut tables = conntrack_tables();
    tables.extend(neighbours.iter().flatten().filter_map(|body| neighbour_table(body)));
    tables
}

/// Reads the usage of the conntrack table without the RTNL lock. `None` if conntrack is not loaded.
#[must_use]
pub fn conntrack() -> Option<Usage> {
    conntrack_tables().into_iter().find(|usage| usage.table == Table::Conntrack)
}

/// Reads the usage of the conntrack table and of its buckets without the RTNL lock. Empty if conntrack is not loaded.
#[must_use]
pub fn conntrack_tables() -> Vec<Usage> {
    let Some(entries) = conntrack_sysctl("count") else { return Vec::new() };
    // A kernel that has the file lacks a column only if it lacks the counter.
    let (drops, long_chains) = match fs::read_to_string(CONNTRACK_STATISTICS) {
        Ok(text) => (sum_of_column(&text, "drop"), sum_of_column(&text, "chainlength")),
        Err(_) => (drops_by_netlink(), long_chains_by_netlink()),
    };
    let mut tables = Vec::new();
    if let Some(limit) = conntrack_sysctl("max") {
        tables.push(Usage { table: Table::Conntrack, entries, limit, drops });
    }
    if let Some(limit) = conntrack_sysctl("buckets") {
        tables.push(Usage { table: Table::ConntrackBuckets, entries, limit, drops: long_chains });
    }
    tables
}

fn conntrack_sysctl(name: &str) -> Option<u32> {
    fs::read_to_string(format!("/proc/sys/net/netfilter/nf_conntrack_{name}")).ok()?.trim().parse().ok()
}

/// Reads conntrack's count of dropped packets by ctnetlink. The file in `/proc` is preferred, since it needs no further kernel module.
#[must_use]
pub fn drops_by_netlink() -> Option<u64> {
    const CTA_STATS_DROP: u16 = 10;
    sum_by_netlink(CTA_STATS_DROP)
}

/// Reads by ctnetlink how many flows conntrack has refused because their bucket was too long.
#[must_use]
pub fn long_chains_by_netlink() -> Option<u64> {
    const CTA_STATS_CHAIN_TOOLONG: u16 = 15;
    sum_by_netlink(CTA_STATS_CHAIN_TOOLONG)
}

/// Adds up a counter that each processor has.
fn sum_by_netlink(counter: u16) -> Option<u64> {
    let processors = ctnetlink::statistics().ok()?;
    processors.iter().map(|body| attribute(body.get(4..)?, counter, parse_u32_be).ok()?.map(u64::from)).sum()
}

/// Adds up a column of conntrack's counters, which has a hexadecimal number for each processor.
fn sum_of_column(statistics: &str, heading: &str) -> Option<u64> {
    let mut lines = statistics.lines().map(str::split_whitespace);
    let column = lines.next()?.position(|name| name == heading)?;
    lines.map(|mut line| u32::from_str_radix(line.nth(column)?, 16).ok().map(u64::from)).sum()
}

/// Parses an `RTM_NEWNEIGHTBL` message (`include/uapi/linux/neighbour.h`). Returns `None` for per-interface messages, which have no limit.
fn neighbour_table(body: &[u8]) -> Option<Usage> {
    const NDTA_THRESH3: u16 = 4;
    const NDTA_CONFIG: u16 = 5;
    const NDTA_STATS: u16 = 7;
    let (&[family, ..], attributes) = body.split_first_chunk::<4>()?;
    let entries =
        attribute(attributes, NDTA_CONFIG, |config| parse_u32(config.get(4..8).unwrap_or_default()));
    let table_fulls =
        attribute(attributes, NDTA_STATS, |stats| parse_u64(stats.get(80..88).unwrap_or_default()));
    Some(Usage {
        table: if i32::from(family) == libc::AF_INET { Table::Arp } else { Table::NeighbourDiscovery },
        entries: entries.ok()??,
        limit: attribute(attributes, NDTA_THRESH3, parse_u32).ok()??,
        drops: table_fulls.ok().flatten(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_drops_of_all_processors_are_added() {
        assert_eq!(
            sum_of_column("entries drop early_drop\nc8 0000000a 01\nc8 00000010 01\n", "drop"),
            Some(26)
        );
        for damaged in ["", "entries\n01\n", "entries drop\n01\n", "drop\nx\n"] {
            assert_eq!(sum_of_column(damaged, "drop"), None, "{damaged}");
        }
    }

    #[test]
    fn only_drops_of_a_full_conntrack_table_are_an_overflow() {
        let cases = [
            ("full", [(10, Some(0)), (1000, Some(5))], true),
            ("full until a moment ago", [(1000, Some(0)), (10, Some(5))], true),
            ("the kernel makes room", [(1000, Some(5)), (1000, Some(5))], false),
            ("drops for other reasons", [(10, Some(0)), (10, Some(5))], false),
            ("full, without a counter", [(10, None), (998, None)], true),
            ("nearly full, without a counter", [(950, None), (950, None)], false),
        ];
        for (name, readings, expected) in cases {
            let mut overflows = Overflows::default();
            for (entries, drops) in readings {
                overflows.record(
                    Instant::now(),
                    &[Usage { table: Table::Conntrack, entries, limit: 1000, drops }],
                );
            }
            assert_eq!(!overflows.latest.is_empty(), expected, "{name}");
        }
    }

    #[test]
    fn the_defaults_of_kernels_have_enough_buckets() {
        let cases = [
            ("Linux 5.15 and later", 10, 8192, false),
            ("earlier kernels with `hashsize`", 10, 65_536, false),
            ("a raised limit", 10, 524_288, true),
            ("no limit, and few entries", 10, 0, false),
            ("no limit, and many entries", 100_000, 0, true),
        ];
        for (name, entries, limit, expected) in cases {
            let conntrack = Usage { table: Table::Conntrack, entries, limit, drops: None };
            let buckets = Usage { table: Table::ConntrackBuckets, limit: 8192, ..conntrack };
            assert_eq!(ConntrackSize::of(&[conntrack, buckets]).unwrap().lacks_buckets(), expected, "{name}");
            assert!(!buckets.is_nearly_full(), "{name}");
        }
    }
}
