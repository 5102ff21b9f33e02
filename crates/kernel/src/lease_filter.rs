//! Makes the kernel enforce leases: it drops traffic for an address after its lease has expired, even if this process was killed
//! or hangs.
//!
//! The end of a [`Lease`] is an absolute boot time in memory that this process shares with the kernel. So renewing it needs no
//! system call, and a process that was delayed cannot renew an expired lease by mistake.
//!
//! `LeaseFilter` loads two eBPF programs of `bpf/lease_filter.c`, and `attachments` keeps them on the VIPs' interfaces.
//! The `cluster` module moves the end of a lease whenever a majority has granted it again. The maps of addresses and leases are pinned in
//! the BPF file system, so leases survive a restart of the daemon. `local_node` has the exceptions for a director that is also a
//! realserver.

mod address_map;
mod answering;
mod attachments;
mod local_node;
mod syn_log;
mod tc;
mod tcx;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, io};

use aya::maps::{Array, HashMap, MapData};
use failover::BootTime;
use healthcheck::ProbeMark;
use support::format::error_text;

use super::address::Addresses;
use super::bpf::{self, GLOBALS, Object, Program};
use super::rtnetlink::Link;

use address_map::AddressMap;
use attachments::{Attachments, detach};
use local_node::{Forwarders, NO_LEASE, NOBODY};
use tc::{Hook, Tc};

pub use answering::Answering;
pub(crate) use local_node::FOR_LOCAL_NODE;
pub use local_node::Served;
pub use syn_log::{Syn, SynLog};

const _: () = assert!(
    *ProbeMark::MARKS.start() == 0x6c76_0000 && *ProbeMark::MARKS.end() == 0x6c76_1f7f,
    "change FIRST_CHECK_MARK and LAST_CHECK_MARK in lease_filter.c, too"
);

/// The length of the BPF array of leases. Its first half has their expiry times, its second half the times until which TCP resets are
/// dropped.
const SLOTS: u32 = 1024;
/// The names of the maps in `lease_filter.c`. The first three are pinned under these names.
/// How long outgoing TCP resets are dropped after a planned move, because half-open connections are synchronised later than the VIP moves.
pub const DROP_RESETS: Duration = Duration::from_secs(3);

const ADDRESSES: &str = "addresses";
const LEASES: &str = "leases";
const FORWARDERS: &str = "forwarders";
const PARENTS: &str = "parents";
const SYNS: &str = "syns";
/// The directory for pinned maps in the BPF file system, which all network namespaces share. The systemd unit can write to it, but not
/// create it.
const PINS: &str = "/sys/fs/bpf/lvsd";

type Programs = [(Hook, Program); 2];

/// A failed operation on the lease filter.
#[derive(Debug, thiserror::Error)]
#[error("cannot {operation}")]
pub struct Error {
    operation: &'static str,
    #[source]
    cause: io::Error,
}

impl Error {
    fn new(operation: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self { operation, cause }
    }
}

/// A time-limited right to use VIP addresses. All copies refer to the same lease.
#[derive(Clone, Copy, Debug)]
pub struct Lease {
    slot: u32,
    /// The boot time in nanoseconds at which the lease expires.
    end: &'static AtomicU64,
    /// The boot time until which this machine sends no TCP resets from the leased addresses.
    resets: &'static AtomicU64,
    syn_log: Option<&'static SynLog>,
}

impl PartialEq for Lease {
    fn eq(&self, other: &Self) -> bool {
        self.slot == other.slot
    }
}

impl Lease {
    /// Changes when the lease expires.
    pub fn set_end(&self, end: BootTime) {
        let end = u64::try_from(end.since_origin().as_nanos()).unwrap_or(u64::MAX);
        self.end.store(end, Ordering::Relaxed);
    }

    /// Drops locally generated TCP resets from the leased addresses until `until`. Clients then retransmit the packets of
    /// connections that IPVS does not know yet. Forwarded resets pass, and so do the resets of checks through a VIP.
    pub fn drop_resets(&self, until: BootTime) {
        let until = u64::try_from(until.since_origin().as_nanos()).unwrap_or(u64::MAX);
        self.resets.store(until, Ordering::Relaxed);
    }

    /// Ends the time of [`Self::drop_resets`].
    pub fn pass_resets(&self) {
        self.drop_resets(BootTime::default());
    }

    /// Whether the time of [`Self::drop_resets`] has not ended yet.
    #[must_use]
    pub fn drops_resets(&self, now: BootTime) -> bool {
        now.since_origin().as_nanos() < u128::from(self.resets.load(Ordering::Relaxed))
    }

    /// The latest SYNs for the addresses of all leases. `None` if the kernel does not enforce leases.
    #[must_use]
    pub const fn syn_log(&self) -> Option<&'static SynLog> {
        self.syn_log
    }

    #[must_use]
    pub fn end(&self) -> BootTime {
        boot_time(self.end.load(Ordering::Relaxed))
    }
}

fn boot_time(nanoseconds: u64) -> BootTime {
    match nanoseconds {
        u64::MAX => BootTime::MAX,
        nanoseconds => BootTime::from_origin(Duration::from_nanos(nanoseconds)),
    }
}

/// All VIP leases of this process.
#[derive(Clone, Copy, Debug)]
pub struct Leases {
    times: &'static [AtomicU64],
    syn_log: Option<&'static SynLog>,
}

impl Leases {
    /// Leases that the kernel does not enforce. The memory is never freed.
    #[must_use]
    pub fn unenforced() -> Self {
        Self { times: (0..SLOTS).map(|_| AtomicU64::new(0)).collect::<Vec<_>>().leak(), syn_log: None }
    }

    /// All VIP leases, in a fixed order.
    pub fn iter(&self) -> impl Iterator<Item = Lease> + Clone {
        let (ends, resets) = self.times.split_at(self.times.len() / 2);
        (0..).zip(ends.iter().zip(resets)).map(|(slot, (end, resets))| Lease {
            slot,
            end,
            resets,
            syn_log: self.syn_log,
        })
    }
}

/// The eBPF filters that drop a VIP's traffic after its lease has expired, on the interfaces of one network namespace.
#[derive(Debug)]
pub struct LeaseFilter {
    attachments: Attachments,
    addresses: AddressMap,
    forwarders: Forwarders,
    /// The map of the previous process, until [`serve`](Self::serve) has continued its restrictions.
    former_forwarders: Option<Forwarders>,
    leases: Leases,
    served: Served,
    /// The VIP addresses with leases, and the indices of their present and former interfaces. A former interface keeps its filter until
    /// the address is released, since neighbours can still send packets there.
    leased: BTreeMap<IpAddr, BTreeSet<u32>>,
    /// The indices of the interfaces on which a takeover can need the filter.
    prepared: BTreeSet<u32>,
    answering: BTreeSet<Answering>,
    parents: HashMap<MapData, u32, [u8; 8]>,
}

impl LeaseFilter {
    /// Loads the lease filter's eBPF programs. [`insert`](Self::insert) attaches them to interfaces.
    ///
    /// The leases of the previous process in this network namespace stay as they are, if there is a BPF file system.
    pub fn open() -> Result<Self, Error> {
        let mut object = object()?;
        let (addresses, leases) = open_pinned(&object).or_else(|_| create_pinned(&object))?;
        let former_forwarders = open_pinned_forwarders(&object).ok();
        let OwnMaps { forwarders, parents, syns, globals } = link(&mut object, &addresses, &leases)?;
        // This fails only where `create_pinned` has warned.
        let _ = pin_forwarders(&forwarders);
        let addresses = AddressMap::new(addresses, &globals)
            .map_err(Error::new("read the leases of the previous process"))?;
        // The first call of `serve` replaces or removes the previous process's local-node addresses. No interface has the index 0.
        let slots = addresses.slots().unwrap_or_default();
        let unleased = slots.into_iter().filter(|(_, slot)| *slot == NO_LEASE);
        let served =
            Served { addresses: unleased.map(|(address, _)| (address, 0)).collect(), ..Served::default() };

        Ok(Self {
            leases: Leases {
                times: bpf::share(&leases).map_err(Error::new("map the memory of a BPF map"))?,
                syn_log: Some(SynLog::leak(syns).map_err(Error::new("create a BPF map"))?),
            },
            addresses,
            forwarders: bpf::typed(forwarders).map_err(Error::new("create a BPF map"))?,
            former_forwarders,
            served,
            leased: BTreeMap::new(),
            attachments: Attachments::new(object, [leases, globals])?,
            answering: BTreeSet::new(),
            parents: bpf::typed(parents).map_err(Error::new("create a BPF map"))?,
            prepared: BTreeSet::new(),
        })
    }

    #[must_use]
    pub const fn leases(&self) -> Leases {
        self.leases
    }

    /// All VIP addresses that have a lease, including those left by the previous process.
    pub fn addresses(&self) -> Result<BTreeMap<IpAddr, Lease>, Error> {
        let slots = self.addresses.slots().map_err(Error::new("read the leases of the previous process"))?;
        let lease = |slot| self.leases.iter().find(|lease| lease.slot == slot);
        Ok(slots.into_iter().filter_map(|(address, slot)| Some((address, lease(slot)?))).collect())
    }

    /// Sets `tcx` of `[host]`. Attached programs follow after [`forget_lost`](Self::forget_lost).
    pub fn set_tcx(&mut self, tcx: Option<bool>) {
        self.attachments.set_tcx(tcx);
    }

    /// Adds the filter's qdisc, or with tcx the filter itself, before a takeover needs it. The kernel waits for a grace period of RCU
    /// meanwhile, which can take hundreds of milliseconds while it walks a large conntrack table.
    pub fn prepare(&mut self, interfaces: &BTreeSet<u32>) {
        let former = std::mem::replace(&mut self.prepared, interfaces.clone());
        for interface in interfaces {
            self.attachments.prepare(*interface);
        }
        for interface in former {
            self.detach_unused(interface);
        }
    }

    /// The programs at the tcx hooks of all relevant interfaces, whose changes the kernel does not announce. Empty without tcx.
    #[must_use]
    pub fn tcx_programs(&self) -> Vec<Vec<u32>> {
        let interfaces = self.prepared.union(&self.served.interfaces);
        interfaces
            .flat_map(|interface| Hook::BOTH.map(|hook| tcx::programs(*interface, hook)))
            .flatten()
            .collect()
    }

    /// Whether a filter by tcx would end with this process, because its pin was removed.
    #[must_use]
    pub fn lacks_pin(&self) -> bool {
        self.attachments.lacks_pin()
    }

    /// Makes the kernel drop traffic for an address on this interface unless the lease is valid. Returns an error if packets can bypass the
    /// filters, or if another program's qdisc has no egress hook; in the latter case, only ingress packets are filtered.
    pub fn insert(&mut self, link: &Link, address: IpAddr, lease: Lease) -> Result<(), Error> {
        if link.mac.is_none() {
            let cause = io::Error::other("it is not an Ethernet interface");
            return Err(Error { operation: "attach the filter that enforces leases", cause });
        }
        let inserted = self.addresses.insert(address, lease.slot);
        inserted.map_err(Error::new("add an address to the leases"))?;
        let is_new = !self.leased.contains_key(&address);
        self.leased.entry(address).or_default().insert(link.index);
        if is_new {
            self.set_forwarder(address, NOBODY)?;
        }
        // Remove the address if the filter cannot be attached, or a later process would believe that the kernel enforces this lease.
        if let Err(error) = self.attachments.attach(link.index) {
            self.remove(address);
            return Err(error);
        }
        let further = if address.is_ipv4() { self.attach_answering(link.index) } else { Ok(()) };
        self.attachments.check(link.index).and(further)
    }

    /// Stops enforcing the lease of an address, which must not be on an interface any more. Removes the filters of the interface after its
    /// last address.
    pub fn remove(&mut self, address: IpAddr) {
        // The BPF map operations fail only if the map is full, or lacks the address.
        let _ = if self.served.addresses.contains_key(&address) {
            self.addresses.insert(address, NO_LEASE)
        } else {
            self.addresses.remove(address)
        };
        if let Some(interfaces) = self.leased.remove(&address) {
            for interface in interfaces {
                self.detach_unused(interface);
            }
            for further in self.answering.clone() {
                self.detach_unused(further.interface);
            }
        }
    }

    /// Forgets the lease filters that another program removed, so that [`insert`](Self::insert) attaches them again. Returns whether any
    /// filter was lost.
    pub fn forget_lost(&mut self) -> bool {
        self.attachments.forget_lost()
    }

    /// Removes the lease filters from the interface with this index, also those of an earlier process, unless an address needs them.
    pub fn detach_unused(&mut self, interface: u32) {
        let has_lease = |index| self.leased.values().any(|interfaces| interfaces.contains(&index));
        let answers_for_lease =
            |further: &Answering| further.interface == interface && has_lease(further.for_interface);
        let is_needed = self.served.interfaces.contains(&interface)
            || has_lease(interface)
            || self.answering.iter().any(answers_for_lease)
            || (self.prepared.contains(&interface) && self.attachments.wants_tcx(interface));
        if is_needed {
            return;
        }
        if let Err(error) = self.attachments.detach(interface) {
            tracing::warn!(error = error_text(&error), "a filter stays on interface {interface}");
        }
    }
}

/// Fails if the kernel cannot enforce leases, or if this process lacks the privileges for that. Changes nothing.
pub fn check_support() -> Result<(), Error> {
    let mut object = object()?;
    let (addresses, leases) = create_maps(&object)?;
    let _maps = link(&mut object, &addresses, &leases)?;
    load_programs(&object).map(drop)
}

fn object() -> Result<Object, Error> {
    Object::parse(aya::include_bytes_aligned!("bpf/lease_filter.o"))
        .map_err(Error::new("read the BPF programs"))
}

/// Creates and pins the address and lease maps. If pinning in [`PINS`] fails, the next process cannot take the leases over.
fn create_pinned(object: &Object) -> Result<(MapData, MapData), Error> {
    let (addresses, leases) = create_maps(object)?;
    if let Err(error) = pin(&addresses, &leases) {
        tracing::warn!(
            error = error_text(&error),
            "a restart of lvsd will lose its leases, because it cannot create maps in {PINS}; mount a BPF file system at \
             /sys/fs/bpf if there is none, run `systemd-tmpfiles --create`, and restart lvsd"
        );
    }
    Ok((addresses, leases))
}

fn create_maps(object: &Object) -> Result<(MapData, MapData), Error> {
    Ok((create_map(object, ADDRESSES)?, create_map(object, LEASES)?))
}

fn create_map(object: &Object, name: &str) -> Result<MapData, Error> {
    let operation =
        "create a BPF map (this needs Linux 5.8 and CAP_BPF; before Linux 5.11, also `ulimit -l unlimited`)";
    object.create_map(name).map_err(Error::new(operation))
}

/// The maps that each process creates for itself.
struct OwnMaps {
    forwarders: MapData,
    parents: MapData,
    syns: MapData,
    globals: MapData,
}

/// Links the programs to their maps.
fn link(object: &mut Object, addresses: &MapData, leases: &MapData) -> Result<OwnMaps, Error> {
    let forwarders = create_map(object, FORWARDERS)?;
    let parents = create_map(object, PARENTS)?;
    let syns = create_map(object, SYNS)?;
    let globals = create_map(object, GLOBALS)?;
    let maps = [
        (ADDRESSES, addresses),
        (LEASES, leases),
        (FORWARDERS, &forwarders),
        (PARENTS, &parents),
        (SYNS, &syns),
        (GLOBALS, &globals),
    ];
    object.link(&maps).map_err(Error::new("link the BPF programs"))?;
    Ok(OwnMaps { forwarders, parents, syns, globals })
}

/// Loads the ingress and egress programs, with their fast path if the kernel accepts it.
fn load_programs(object: &Object) -> Result<Programs, Error> {
    let load = |hook: Hook| {
        let operation = "load a BPF program (this needs Linux 5.8, CAP_BPF and CAP_NET_ADMIN; before Linux 5.11, also \
                         `ulimit -l unlimited`)";
        let program = object.load(&format!("fast_{hook}")).or_else(|error| {
            tracing::debug!(
                error = error_text(&error),
                "the kernel refuses the lease filter's fast path for {hook}"
            );
            object.load(&format!("plain_{hook}"))
        });
        Ok((hook, program.map_err(Error::new(operation))?))
    };
    Ok([load(Hook::Ingress)?, load(Hook::Egress)?])
}

/// Removes the filters and the leases of an earlier process in this network namespace.
pub fn remove_all() -> Result<(), Error> {
    let mut tc = Tc::open().map_err(Error::new("open a netlink socket"))?;
    let links = Addresses::open().and_then(|mut addresses| addresses.links());
    let links = links.map_err(io::Error::other).map_err(Error::new("list the interfaces"))?;
    let detached = links.values().map(|link| detach(&mut tc, link.index)).fold(Ok(()), Result::and);
    // Ignore errors: the directory of pinned BPF maps may not exist.
    let _ = directory().and_then(fs::remove_dir_all);
    detached
}

/// The expiry times of the leases that the last process in this network namespace has left. Fails if there are no pinned maps.
pub fn last_leases() -> io::Result<BTreeMap<IpAddr, BootTime>> {
    let (addresses, leases) = open_pinned(&object().map_err(io::Error::other)?)?;
    let leases: Array<_, u64> = bpf::typed(leases)?;
    let slots = address_map::slots(&bpf::typed(addresses)?)?.into_iter().filter(|(_, slot)| *slot < SLOTS);
    slots
        .map(|(address, slot)| Ok((address, boot_time(leases.get(&slot, 0).map_err(bpf::io_error)?))))
        .collect()
}

/// Opens the BPF maps that the previous process in this network namespace has pinned.
fn open_pinned(object: &Object) -> io::Result<(MapData, MapData)> {
    let directory = directory()?;
    Ok((object.open_map(&directory, ADDRESSES)?, object.open_map(&directory, LEASES)?))
}

/// Pins the BPF maps, so that the next process finds them.
fn pin(addresses: &MapData, leases: &MapData) -> io::Result<()> {
    let directory = directory()?;
    // The removal fails harmlessly if the directory does not exist.
    let _ = fs::remove_dir_all(&directory);
    fs::create_dir_all(&directory)?;
    addresses.pin(directory.join(ADDRESSES)).map_err(io::Error::other)?;
    leases.pin(directory.join(LEASES)).map_err(io::Error::other)
}

/// Opens the previous process's map of forwarders. Releases up to 0.4.0 do not pin that map.
fn open_pinned_forwarders(object: &Object) -> io::Result<Forwarders> {
    bpf::typed(object.open_map(&directory()?, FORWARDERS)?)
}

/// Pins this process's map of forwarders in place of the previous one.
fn pin_forwarders(forwarders: &MapData) -> io::Result<()> {
    let path = directory()?.join(FORWARDERS);
    // The removal fails harmlessly if there is no such pin.
    let _ = fs::remove_file(&path);
    forwarders.pin(path).map_err(io::Error::other)
}

fn directory() -> io::Result<PathBuf> {
    let namespace = fs::metadata("/proc/thread-self/ns/net")?.ino();
    Ok(Path::new(PINS).join(namespace.to_string()))
}

#[cfg(test)]
mod tests {
    mod kernel;
}
