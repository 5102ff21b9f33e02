//! Reads the connections of VIPs from the kernel's table.
//!
//! A scan makes [several passes](crate::kernel::connection_table), until one finds nothing new.

use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead};
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;

use healthcheck::NAT_SOURCES;
use ipvs::sync::{Record, append, records};
use ipvs::{Connection, ConnectionEntry, Listing};
use tokio::sync::mpsc;

use super::RETRY;
use super::connections::{MAX_RECORDS, OwnConnections, Services, Tally};
use crate::kernel::connection_table::{self, CONNECTIONS};

/// How many batches of records may be queued for sending.
const MAX_WAITING: usize = 4;
/// The remaining seconds that make a connection long-lived. Its copy then outlasts the comparison of counts that follows a scan.
const LONG_LIVED: u32 = 15;

/// Which connections a scan returns.
#[derive(Clone, Copy)]
pub(super) enum Selection {
    All,
    HalfOpen,
    /// The connections that a peer should have: the handshake is complete, and the realserver was not removed.
    Synchronised,
}

pub(super) enum Scanned {
    Records(Vec<u8>),
    /// A pass has ended. It has seen this many open, long-lived connections to realservers of the IPVS table.
    Pass(Tally),
}

/// The results of a running scan. The channel closes at the end, and dropping it cancels the scan.
pub(super) type Scan = mpsc::Receiver<Scanned>;

pub(super) fn start(
    own: OwnConnections,
    checks: Arc<BTreeSet<SocketAddr>>,
    listing: Arc<Listing>,
    selection: Selection,
) -> Scan {
    let (sender, scan) = mpsc::channel(MAX_WAITING);
    if own.addresses.is_empty() {
        // A director without a VIP has only copies of connections, and would discard the whole table.
        drop(sender.try_send(Scanned::Pass(Tally::default())));
    } else {
        tokio::task::spawn_blocking(move || Scanner::new(own, checks, &listing, selection, sender).run());
    }
    scan
}

/// The connections for which the master daemon has sent an update during a scan. The scan's record of such a connection can be older,
/// because it waits until its batch is full, and the peer's kernel keeps whichever state arrives last.
#[derive(Default)]
pub(super) struct Updated {
    hasher: RandomState,
    keys: HashSet<u64>,
}

impl Updated {
    pub(super) fn add(&mut self, updates: &[u8]) {
        // Only recent updates can overtake a record, and a scan that cannot read the table never ends.
        const MAX_KEYS: usize = 1 << 22;
        if self.keys.len() > MAX_KEYS {
            self.keys.clear();
        }
        self.keys.extend(records(updates).flatten().map(|record| self.hasher.hash_one(record.key())));
    }

    /// The records of a scan whose connections had no update.
    pub(super) fn others<'a>(&self, scanned: &'a [u8]) -> impl Iterator<Item = Record<'a>> {
        records(scanned).flatten().filter(|record| !self.keys.contains(&self.hasher.hash_one(record.key())))
    }
}

struct Scanner {
    own: OwnConnections,
    /// The sources of checks through VIPs. A peer would count their flows as clients.
    checks: Arc<BTreeSet<SocketAddr>>,
    services: Services,
    selection: Selection,
    sender: mpsc::Sender<Scanned>,
    hasher: RandomState,
    /// The hashes of the connections that were returned, each with its state.
    seen: HashSet<u64>,
}

impl Scanner {
    fn new(
        own: OwnConnections,
        checks: Arc<BTreeSet<SocketAddr>>,
        listing: &Listing,
        selection: Selection,
        sender: mpsc::Sender<Scanned>,
    ) -> Self {
        let services = Services::new(listing, &own.marks);
        Self { own, checks, services, selection, sender, hasher: RandomState::new(), seen: HashSet::new() }
    }

    fn run(mut self) {
        for size in connection_table::passes() {
            let known = self.seen.len();
            while !self.sender.is_closed() {
                match self.pass(size) {
                    Ok(true) => break,
                    Ok(false) => {}
                    Err(error) => {
                        tracing::warn!(error = format!("{error:#}"), "cannot read {CONNECTIONS}");
                        thread::sleep(RETRY);
                    }
                }
            }
            if self.seen.len() == known {
                return;
            }
        }
    }

    /// Reads the connection table once. Returns `false` if the pass does not count: since Linux 7.1, the listing has large gaps while the
    /// kernel moves connections to a table of another size (`conn_resize_work_handler` in its `ip_vs_conn.c`).
    fn pass(&mut self, read_size: usize) -> anyhow::Result<bool> {
        let mut ipvs = Connection::open()?;
        let size = ipvs.info()?.connection_table_size;
        let long_lived = self.read(connection_table::open(read_size)?)?;
        let is_valid = ipvs.info()?.connection_table_size == size;
        if is_valid {
            drop(self.sender.blocking_send(Scanned::Pass(long_lived)));
        }
        Ok(is_valid)
    }

    /// Sends the selected connections that are new or have another state. Returns the number for [`Scanned::Pass`].
    fn read(&mut self, lines: impl BufRead) -> io::Result<Tally> {
        let (mut bytes, mut batch, mut long_lived) = (Vec::new(), Vec::new(), Tally::default());
        for line in lines.split(b'\n').take_while(|_| !self.sender.is_closed()) {
            let line = line?;
            // The first line has the column titles, and is not parsed as a connection.
            let Some(entry) = ConnectionEntry::parse_bytes(&line).filter(|it| self.is_own(it)) else {
                continue;
            };
            let (forward, mark) = self.services.forward_and_mark(&entry);
            bytes.clear();
            entry.append_record(forward, mark, &mut bytes);
            let Some(Ok(record)) = records(&bytes).next() else { continue };
            let has_realserver = self.services.has_realserver(record);
            if record.is_open() && has_realserver == Some(true) && entry.expires >= LONG_LIVED {
                long_lived.all += 1;
                long_lived.active += u64::from(record.flow().is_none());
            }
            let is_selected = match self.selection {
                Selection::All => true,
                Selection::HalfOpen => entry.is_half_open(),
                Selection::Synchronised => !entry.is_half_open() && has_realserver != Some(false),
            };
            if is_selected && self.seen.insert(self.hasher.hash_one((record.key(), entry.state))) {
                append(&mut batch, record);
            }
            if batch.len() >= MAX_RECORDS {
                drop(self.sender.blocking_send(Scanned::Records(std::mem::take(&mut batch))));
            }
        }
        if !batch.is_empty() {
            drop(self.sender.blocking_send(Scanned::Records(batch)));
        }
        Ok(long_lived)
    }

    fn is_own(&self, entry: &ConnectionEntry<'_>) -> bool {
        self.own.contains(entry.virtual_endpoint().address(), entry.protocol().is_none())
            && !NAT_SOURCES.contains(&entry.source.address())
            && !self.checks.contains(&entry.source.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &[u8] = b"TCP C6336401 03E8 C0000201 0050 C000020A 1F90 ESTABLISHED 900\n";

    /// The number of records that each pass over these lines returns.
    fn counts<const N: usize>(passes: [&[&[u8]]; N]) -> [usize; N] {
        let (sender, mut scan) = mpsc::channel(MAX_WAITING);
        let own = OwnConnections { addresses: ["192.0.2.1".parse().unwrap()].into(), marks: Arc::default() };
        let checks = Arc::new(["192.0.2.21:65535".parse().unwrap()].into());
        let mut scanner = Scanner::new(own, checks, &Listing::default(), Selection::All, sender);
        passes.map(|lines| {
            scanner.read(&lines.concat()[..]).unwrap();
            let Ok(Scanned::Records(batch)) = scan.try_recv() else { return 0 };
            records(&batch).count()
        })
    }

    #[test]
    fn an_update_replaces_the_scanned_record_of_its_connection() {
        let record = |port, state| {
            let (line, mut bytes) =
                (format!("TCP C6336401 {port} C0000201 0050 C000020A 1F90 {state} 60"), Vec::new());
            ConnectionEntry::parse(&line).unwrap().append_record(ipvs::Forward::Route, 0, &mut bytes);
            bytes
        };
        let (mut updated, scanned) =
            (Updated::default(), [1000, 1001].map(|port| record(port, "ESTABLISHED")));
        updated.add(&record(1000, "FIN_WAIT"));
        assert!(updated.others(&scanned.concat()).map(Record::bytes).eq([&scanned[1]]));
    }

    #[test]
    fn a_scan_without_a_vip_ends_without_reading_the_table() {
        let own = OwnConnections { addresses: BTreeSet::new(), marks: Arc::default() };
        let mut scan = start(own, Arc::default(), Arc::default(), Selection::All);
        assert!(matches!(scan.try_recv(), Ok(Scanned::Pass(Tally { all: 0, active: 0 }))));
        assert!(scan.is_closed());
    }

    #[test]
    fn the_flows_of_checks_are_not_copied() {
        let check = b"UDP C0000215 FFFF C0000201 0035 C000020A 0035 UDP 300\n";
        let client = b"UDP C0000215 9C40 C0000201 0035 C000020A 0035 UDP 300\n";
        assert_eq!(counts([&[check], &[client]]), [0, 1]);
    }

    #[test]
    fn the_data_of_clients_does_not_end_a_scan() {
        let sip = b"UDP C6336401 0000 C0000201 13C4 C000020A 13C4 NONE 57 sip caf\xe9@host.example.org\n";
        assert_eq!(counts([&[sip, FIRST]]), [2]);
    }

    #[test]
    fn a_further_pass_returns_only_what_was_skipped_or_has_changed() {
        let skipped = b"TCP C6336401 03E9 C0000201 0050 C000020A 1F90 ESTABLISHED 900\n";
        let closed = b"TCP C6336401 03E9 C0000201 0050 C000020A 1F90 FIN_WAIT 120\n";
        assert_eq!(counts([&[FIRST], &[FIRST, skipped], &[FIRST, closed], &[FIRST, closed]]), [1, 1, 1, 0]);
    }
}
