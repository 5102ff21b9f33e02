//! Adds the connections to the mirror that only the kernel's table has. `audit` decides when that is worth its time.

use std::collections::BTreeSet;
use std::io::{self, BufRead};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use failover::{BootTime, VipId};
use healthcheck::NAT_SOURCES;
use ipvs::sync::{Fields, records};
use ipvs::{Connection, ConnectionEntry};
use kernel::connection_table;
use tokio::sync::mpsc;

use super::connections::Services;
use super::mirror::{GroupId, LIFETIME_TOLERANCE, STEP};
use super::{Context, Update};

/// With this many discoveries, they are not just the connections whose records the master daemon was about to send.
const MANY_DISCOVERIES: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The mirror is incomplete.
    Confirm,
    /// The kernel counts more connections than a complete mirror. The pass ends early if half-open connections fill the table.
    Explain,
    /// The same after a move. The next owner also needs the half-open connections.
    HandOver,
}

#[derive(Default)]
pub(super) struct Pass {
    /// Whether the mirror lacked a lasting connection or template, or the listing had large gaps. Another pass can then find more.
    pub(super) needs_another: bool,
    /// The connections that the kernel counts as active, and that a complete mirror need not have.
    pub(super) unmirrored: u64,
}

struct Batch {
    records: Vec<u8>,
    /// A time before the kernel listed the first record.
    observed: BootTime,
}

/// Reads the table once, and passes what is new about these VIPs to the mirror and the peers. Dropping the future ends the listing.
pub(super) async fn pass(
    context: &Context,
    vips: &BTreeSet<VipId>,
    read_size: usize,
    purpose: Purpose,
) -> anyhow::Result<Pass> {
    let vip_filter = context.own_connections(vips);
    let (sender, mut batches) = mpsc::channel(1);
    let reader = Reader {
        checks: Arc::clone(&context.inputs.borrow().check_sources),
        services: Services::new(&context.counters.latest().listing, &vip_filter.marks),
        sender,
    };
    let reading = tokio::task::spawn_blocking(move || reader.run(read_size));

    let mut pass = Pass::default();
    let mut discovered = Vec::new();
    while let Some(Batch { records: bytes, observed }) = batches.recv().await {
        let listed: Vec<_> = records(&bytes).flatten().map(ipvs::sync::Record::fields).collect();
        let is_mostly_half_open = || listed.iter().filter(|fields| fields.is_half_open()).count() > STEP / 2;
        if purpose != Purpose::Confirm && is_mostly_half_open() {
            return Ok(pass);
        }

        context.until_peers_keep_up().await;
        let now = BootTime::now();
        let mut mirror = context.feed.mirror();
        let mut news = Vec::new();
        for fields in listed {
            let is_own = vip_filter.contains(&GroupId::of(&fields));
            let is_lasting = fields.timeout >= LIFETIME_TOLERANCE;
            let is_established = fields.is_open() && !fields.is_udp();
            let belongs_in_mirror = is_own && is_lasting;
            if fields.is_half_open() || (is_established && !belongs_in_mirror) {
                pass.unmirrored += 1;
            }

            let is_wanted = is_own && (purpose == Purpose::HandOver || !fields.is_half_open());
            if !is_wanted || !mirror.is_news(&fields, observed, now) {
                continue;
            }
            let is_discovery = is_lasting
                && (fields.is_open() || fields.is_template())
                && mirror.get(&fields, now).is_none();
            if is_discovery && discovered.len() < MANY_DISCOVERIES {
                discovered.push((Fields { options: &[], ..fields }, observed));
            }
            // The listing does not tell whether the kernel holds the connection's template.
            mirror.insert(&fields.into_inherited(), observed, now);
            fields.append(&mut news);
        }
        context.broadcast(news, Update::Found);
        // A table of this size can take hours, and the mirror would refuse what the pass finds.
        if mirror.is_exhausted() {
            return Ok(Pass { needs_another: true, ..pass });
        }
    }

    let is_valid = reading.await??;
    pass.needs_another = !is_valid || any_unreported(context, &discovered).await?;
    Ok(pass)
}

/// Whether the master daemon has not reported one of the connections since the listing found it.
async fn any_unreported(context: &Context, discovered: &[(Fields<'_>, BootTime)]) -> io::Result<bool> {
    if discovered.is_empty() {
        return Ok(false);
    }
    if discovered.len() == MANY_DISCOVERIES {
        return Ok(true);
    }
    context.flush().await?;
    let mirror = context.feed.mirror();
    let now = BootTime::now();
    Ok(discovered
        .iter()
        .any(|(fields, observed)| mirror.get(fields, now).is_some_and(|entry| entry.observed() <= *observed)))
}

/// Turns the lines of the kernel's table into records, in a thread that may block.
struct Reader {
    /// The sources of checks through VIPs. A peer would count their flows as clients.
    checks: Arc<BTreeSet<SocketAddr>>,
    services: Services,
    sender: mpsc::Sender<Batch>,
}

impl Reader {
    /// Returns `false` if the pass does not count: since Linux 7.1, the listing has large gaps while the kernel moves connections to a
    /// table of another size (`conn_resize_work_handler` in its `ip_vs_conn.c`).
    fn run(self, read_size: usize) -> anyhow::Result<bool> {
        let mut ipvs = Connection::open()?;
        let size = ipvs.info()?.connection_table_size;
        self.read(connection_table::open(read_size)?)?;
        Ok(ipvs.info()?.connection_table_size == size)
    }

    fn read(&self, lines: impl BufRead) -> io::Result<()> {
        let mut lines = lines.split(b'\n').take_while(|_| !self.sender.is_closed()).peekable();
        // The first lines of a batch have waited in a buffer since the previous batch. The mirror's clock has whole milliseconds.
        let earlier =
            || BootTime::from_origin(BootTime::now().since_origin().saturating_sub(Duration::from_millis(1)));
        let mut previous_start = earlier();
        while lines.peek().is_some() {
            let observed = previous_start;
            previous_start = earlier();
            let mut records = Vec::new();
            for line in lines.by_ref().take(STEP) {
                let line = line?;
                // The first line has the column titles, and is not parsed as a connection.
                if let Some(entry) = ConnectionEntry::parse_bytes(&line)
                    && !self.is_check(&entry)
                {
                    let (forward, mark) = self.services.forward_and_mark(&entry);
                    entry.append_record(forward, mark, &mut records);
                }
            }
            let _ = self.sender.blocking_send(Batch { records, observed });
        }
        Ok(())
    }

    fn is_check(&self, entry: &ConnectionEntry<'_>) -> bool {
        NAT_SOURCES.contains(&entry.source.address()) || self.checks.contains(&entry.source.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: &[u8] = b"UDP C0000215 9C40 C0000201 0035 C000020A 0035 UDP 300\n";

    fn count(lines: &[&[u8]]) -> usize {
        let (sender, mut batches) = mpsc::channel(1);
        let checks = Arc::new(["192.0.2.21:65535".parse().unwrap()].into());
        Reader { checks, services: Services::default(), sender }.read(&lines.concat()[..]).unwrap();
        records(&batches.try_recv().unwrap().records).count()
    }

    #[test]
    fn the_flows_of_checks_are_not_copied() {
        assert_eq!(count(&[b"UDP C0000215 FFFF C0000201 0035 C000020A 0035 UDP 300\n", CLIENT]), 1);
    }

    #[test]
    fn the_data_of_clients_does_not_end_a_listing() {
        let sip = b"UDP C6336401 0000 C0000201 13C4 C000020A 13C4 NONE 57 sip caf\xe9@host.example.org\n";
        assert_eq!(count(&[sip, CLIENT]), 2);
    }
}
