//! Passes the mirror to the next daemon, in a file on tmpfs. After a restart of all directors, only a slow listing could replace it.
//!
//! The next daemon uses the entries at once. They count as complete only if no record can have been missed: the kernel's sync daemons have
//! kept running, the VIP had left before the last flush, and IPVS has handled no packet from the snapshot until the next daemon listens. A
//! daemon that crashes leaves no snapshot.
//!
//! The file has one line of JSON, the sync records with the open connections first, and [`END`]. The upper half of a record's flags has its
//! [`Translation`].

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use failover::BootTime;
use ipvs::sync::{Fields, records};
use kernel::traffic;
use nix::sys::statvfs::fstatvfs;
use serde::{Deserialize, Serialize};
use support::paths::in_memory;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::feed::Feed;
use super::mirror::{Entry, Translation};
use super::{Context, daemons};

/// The addresses of clients are private.
const MODE: u32 = 0o600;
/// Follows the records only if all have fitted. No record begins or ends like this.
const END: &[u8] = b"\nend of the mirror\n";
const TRANSLATION_SHIFT: u32 = 16;
/// How long a daemon that keeps its VIPs may write. This is a twentieth of the default lease.
const MAX_RESTART_DELAY: Duration = Duration::from_millis(50);

/// A later format needs another file name.
#[derive(Serialize, Deserialize)]
struct Header {
    /// The time since the boot.
    time: Duration,
    /// The index of the sync daemons' interface.
    interface: u32,
    /// See [`traffic::packets`].
    packets: Option<u64>,
    /// The addresses of which the mirror had all connections.
    complete: BTreeSet<IpAddr>,
}

/// Has no path if the runtime directory is no tmpfs, since the sync thread must not wait for a disk.
#[derive(Default)]
pub(crate) struct SnapshotFile(Option<PathBuf>);

/// The snapshot of the previous daemon, whose records have not been read yet.
pub(super) struct Snapshot {
    time: BootTime,
    records: BufReader<File>,
    /// The addresses of which no record was missed.
    complete: BTreeSet<IpAddr>,
    feed: Feed,
}

impl SnapshotFile {
    pub(crate) fn new(state_directory: &Path) -> Self {
        Self(in_memory(&state_directory.join("mirror")))
    }

    /// Begins to listen to the master daemon. The caller must not have started checks yet, since their packets can pass IPVS.
    pub(super) fn open(&self) -> Option<Snapshot> {
        let (header, records) = self.read_header()?;
        // With another interface, this can be another network namespace. Other daemons show that another release has run meanwhile.
        if daemons::interface_index() != Some(header.interface) || !daemons::are_running() {
            return None;
        }
        let feed = Feed::open(Some(header.interface)).ok()?;
        let was_quiet = header.packets.is_some() && traffic::packets() == header.packets;
        let complete = if was_quiet { header.complete } else { BTreeSet::new() };
        Some(Snapshot {
            time: BootTime::from_origin(header.time).min(BootTime::now()),
            records,
            complete,
            feed,
        })
    }

    fn read_header(&self) -> Option<(Header, BufReader<File>)> {
        let mut file = BufReader::new(File::open(self.0.as_ref()?).ok()?);
        let mut line = String::new();
        file.read_line(&mut line).ok()?;
        Some((serde_json::from_str(&line).ok()?, file))
    }

    /// The snapshot is outdated as soon as this daemon adds connections to the kernel.
    pub(super) fn remove(&self) {
        if let Some(path) = &self.0 {
            let _ = fs::remove_file(path);
        }
    }

    /// Ends the `tasks` that change the mirror, and writes it.
    pub(super) async fn save_at_stop(&self, context: &Context, mut tasks: JoinSet<anyhow::Result<()>>) {
        if self.0.is_none() || !context.feed.has_daemons() {
            return;
        }
        // The packets of a VIP that stays here cause further records, and its lease ends unless the next daemon starts soon.
        let keeps_vips = !context.owned().is_empty();
        let is_flushed = !keeps_vips && context.flush().await.unwrap_or_default();
        tasks.shutdown().await;
        if context.feed.mirror().len() == 0 {
            return;
        }
        let complete = if is_flushed { context.feed.confirmed() } else { BTreeSet::new() };
        let limit = if keeps_vips { MAX_RESTART_DELAY } else { Duration::MAX };
        let saved = timeout(limit, self.save(&context.feed, complete)).await;
        if let Err(error) = saved.unwrap_or_else(|_| Err(io::Error::other("a lease would end meanwhile"))) {
            tracing::warn!(%error, "cannot pass all connections to the next daemon, which reads them from the kernel instead");
        }
    }

    async fn save(&self, feed: &Feed, complete: BTreeSet<IpAddr>) -> io::Result<()> {
        let (Some(path), Some(interface)) = (&self.0, feed.interface) else { return Ok(()) };
        let time = BootTime::now().since_origin();
        let header = Header { time, interface, packets: traffic::packets(), complete };
        let mut file = OpenOptions::new().write(true).create_new(true).mode(MODE).open(path)?;
        let space = fstatvfs(&file)?;
        // Other programs and the copies of lvsd's state need the tmpfs too.
        let room = space.blocks_available() * space.fragment_size() / 2;
        write(&mut file, room, &header, feed).await
    }
}

async fn write(file: &mut File, room: u64, header: &Header, feed: &Feed) -> io::Result<()> {
    let mut bytes = serde_json::to_vec(header)?;
    bytes.push(b'\n');
    let mut size = 0;
    let mut cursor = feed.mirror().cursor_with_open_first(|_| true);
    loop {
        size += bytes.len() as u64;
        if size > room {
            return Err(io::Error::other("the runtime directory has room for only a part"));
        }
        file.write_all(&bytes)?;
        bytes.clear();
        let has_step = feed.visit(&mut cursor, |entry| append(entry, header, &mut bytes)).await;
        if !has_step {
            return file.write_all(END);
        }
    }
}

fn append(entry: Entry<'_>, header: &Header, bytes: &mut Vec<u8>) {
    let mut fields = entry.fields_at(BootTime::from_origin(header.time));
    fields.flags |= (entry.translation() as u32) << TRANSLATION_SHIFT;
    fields.append(bytes);
}

impl Snapshot {
    /// Fills the mirror, and blocks for a time that grows with its entries. A damaged file counts up to its first error.
    pub(super) fn load(self) -> Feed {
        let Self { time, records: mut file, complete, feed } = self;
        let mut bytes = Vec::new();
        let _ = file.read_to_end(&mut bytes);
        let whole = bytes.strip_suffix(END);
        let mut is_whole = whole.is_some();

        let mut mirror = feed.mirror();
        for record in records(whole.unwrap_or(&bytes)) {
            let Ok(record) = record else {
                is_whole = false;
                break;
            };
            let stored = record.fields();
            let fields = Fields { flags: stored.flags & u32::from(u16::MAX), ..stored };
            mirror.insert(&fields, time, time);
            let translation = Translation::from_flags((stored.flags >> TRANSLATION_SHIFT) as u16);
            if translation != Translation::Unknown {
                mirror.set_translation(&fields, translation);
            }
        }
        // A mirror that was nearly exhausted can refuse the last entries.
        let is_complete = is_whole && !mirror.is_exhausted();
        tracing::debug!(
            entries = mirror.len(),
            is_complete,
            ?complete,
            "loaded the mirror of the previous daemon"
        );
        drop(mirror);
        if is_complete {
            feed.confirm(&complete);
        }
        feed
    }
}

#[cfg(test)]
mod tests {
    use super::super::mirror::tests::listed;
    use super::*;

    const CLOSED: &str = "TCP C6336401 03E7 C0000201 0050 C000020A 0050 FIN_WAIT 120";
    const OPEN: &str = "TCP C6336401 03E8 C0000201 0050 C000020A 0050 ESTABLISHED 900";
    const SIP: &str = "UDP C6336401 0000 C0000201 13C4 C000020A 13C4 NONE 60 sip first";

    fn vip() -> BTreeSet<IpAddr> {
        [IpAddr::from([192, 0, 2, 1])].into()
    }

    /// Saves a mirror, lets `damage` change the file, and loads it.
    async fn restart(room: u64, damage: impl FnOnce(&mut Vec<u8>)) -> Feed {
        let now = BootTime::now();
        let feed = Feed::open(None).unwrap();
        for line in [CLOSED, OPEN, SIP] {
            feed.mirror().insert(&listed(line), now, now);
        }
        feed.mirror().set_translation(&listed(OPEN), Translation::Present);
        let header = Header { time: now.since_origin(), interface: 1, packets: None, complete: vip() };
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let header_size = serde_json::to_vec(&header).unwrap().len() as u64 + 1;
        let _ = write(file.as_file_mut(), header_size + room, &header, &feed).await;

        let mut content = fs::read(&file).unwrap();
        damage(&mut content);
        fs::write(&file, content).unwrap();
        let (header, records) = SnapshotFile(Some(file.path().into())).read_header().unwrap();
        Snapshot { time: now, records, complete: header.complete, feed: Feed::open(None).unwrap() }.load()
    }

    fn has(feed: &Feed) -> [bool; 3] {
        [CLOSED, OPEN, SIP].map(|line| feed.mirror().get(&listed(line), BootTime::now()).is_some())
    }

    #[tokio::test]
    async fn the_next_daemon_gets_all_entries_with_their_translations() {
        let feed = restart(1000, |_| {}).await;
        assert_eq!(has(&feed), [true; 3]);
        assert!(feed.is_confirmed(&vip()));
        let mirror = feed.mirror();
        let open = mirror.get(&listed(OPEN), BootTime::now()).unwrap();
        assert_eq!(open.translation(), Translation::Present);
        assert_eq!(open.fields_at(open.observed()), listed(OPEN));
    }

    #[tokio::test]
    async fn a_part_has_the_open_connections_and_is_not_complete() {
        let without_room = restart(100, |_| {}).await;
        let truncated = restart(1000, |content| content.truncate(content.len() - END.len() - 1)).await;
        let damage_last_record = |content: &mut Vec<u8>| {
            let position = content.len() - END.len() - ipvs::sync::MIN_RECORD;
            content[position] = 7;
        };
        let damaged = restart(1000, damage_last_record).await;
        for feed in [without_room, truncated, damaged] {
            assert_eq!(has(&feed), [false, true, true]);
            assert!(!feed.is_confirmed(&vip()));
        }
    }
}
