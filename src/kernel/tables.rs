//! The kernel's tables that drop packets when they are full: conntrack and the neighbour tables.
//!
//! While the conntrack table is full, timeouts of checks are ignored. Checks cannot bypass conntrack instead, since stateful firewalls drop
//! untracked answers.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::time::Instant;

use netlink_packet_core::{NLM_F_DUMP, parse_u32, parse_u32_be, parse_u64};
use netlink_sys::protocols::NETLINK_ROUTE;
use nix::libc;

use super::ctnetlink;
use super::netlink::NetlinkClient;
use super::rtnetlink::attribute;

/// The counters of conntrack. A kernel without `CONFIG_NF_CONNTRACK_PROCFS` lacks the file.
const CONNTRACK_STATISTICS: &str = "/proc/thread-self/net/stat/nf_conntrack";

/// A kernel table of limited size. All network namespaces share the neighbour tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::Display)]
pub enum Table {
    #[strum(serialize = "conntrack")]
    Conntrack,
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
            Self::Conntrack => true,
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
        self.reaches(90)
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
    let neighbours = NetlinkClient::open(NETLINK_ROUTE)
        .and_then(|mut requests| requests.request(libc::RTM_GETNEIGHTBL, NLM_F_DUMP, &[0; 4]));
    conntrack()
        .into_iter()
        .chain(neighbours.iter().flatten().filter_map(|body| neighbour_table(body)))
        .collect()
}

/// Reads the usage of the conntrack table without the RTNL lock. `None` if conntrack is not loaded.
#[must_use]
pub fn conntrack() -> Option<Usage> {
    let sysctl = |name| {
        fs::read_to_string(format!("/proc/sys/net/netfilter/nf_conntrack_{name}")).ok()?.trim().parse().ok()
    };
    Some(Usage {
        table: Table::Conntrack,
        entries: sysctl("count")?,
        limit: sysctl("max")?,
        drops: fs::read_to_string(CONNTRACK_STATISTICS)
            .ok()
            .and_then(|text| conntrack_drops(&text))
            .or_else(drops_by_netlink),
    })
}

/// Reads conntrack's count of dropped packets by ctnetlink. The file in `/proc` is preferred, since it needs no further kernel module.
#[must_use]
pub fn drops_by_netlink() -> Option<u64> {
    const CTA_STATS_DROP: u16 = 10;
    let processors = ctnetlink::statistics().ok()?;
    processors
        .iter()
        .map(|body| attribute(body.get(4..)?, CTA_STATS_DROP, parse_u32_be).ok()?.map(u64::from))
        .sum()
}

/// Adds up the column `drop`, which has a hexadecimal number for each processor.
fn conntrack_drops(statistics: &str) -> Option<u64> {
    let mut lines = statistics.lines().map(str::split_whitespace);
    let column = lines.next()?.position(|name| name == "drop")?;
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
        assert_eq!(conntrack_drops("entries drop early_drop\nc8 0000000a 01\nc8 00000010 01\n"), Some(26));
        for damaged in ["", "entries\n01\n", "entries drop\n01\n", "drop\nx\n"] {
            assert_eq!(conntrack_drops(damaged), None, "{damaged}");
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
}
