//! Attaches programs to interfaces, as `tc filter add dev INTERFACE ingress bpf direct-action` does.

use std::io;

use netlink_packet_core::{NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, Parseable};
use netlink_packet_route::tc::{
    TcAttribute, TcBpfFlags, TcFilterBpf, TcFilterBpfOption, TcHandle, TcHeader, TcMessage, TcOption,
};
use nix::libc;

use super::super::netlink::{NetlinkClient, malformed};
use super::super::rtnetlink::bytes;
use crate::bpf::Program;

/// The `tc` filters of an interface run in the order of their priorities, from 1 on.
const PRIORITY: u32 = 1;
/// The `tc` handle that distinguishes lvsd's filter from other programs' filters of the same priority: "lvsd" in ASCII.
const HANDLE: u32 = 0x6c76_7364;

/// The `tc` hook at which a filter runs: ingress or egress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub(super) enum Hook {
    Ingress,
    Egress,
}

impl Hook {
    pub(super) const BOTH: [Self; 2] = [Self::Ingress, Self::Egress];

    fn foreign_filter(self) -> String {
        format!(
            "another program has a tc filter with priority {PRIORITY} for {self}; `tc filter show dev INTERFACE {self}` lists it; \
             give it `prio 2` or more"
        )
    }
}

#[derive(Debug)]
pub(super) struct Tc(NetlinkClient);

impl Tc {
    /// Opens an rtnetlink socket in the network namespace of the calling thread.
    pub(super) fn open() -> io::Result<Self> {
        NetlinkClient::open(libc::NETLINK_ROUTE).map(Self)
    }

    /// Adds a `clsact` qdisc to an interface unless it has one. The qdisc is never removed, since other programs may come to use it.
    ///
    /// Returns the available hooks: only ingress if another program has created the older `ingress` qdisc.
    pub(super) fn hooks(&mut self, interface: u32) -> io::Result<&'static [Hook]> {
        let clsact = clsact_handle(0);
        let mut qdisc = message(interface, TcHandle::CLSACT, clsact, 0, "clsact");
        match self.0.request(libc::RTM_NEWQDISC, NLM_F_CREATE | NLM_F_EXCL, &bytes(&qdisc)) {
            Err(error) if error.raw_os_error() == Some(libc::EEXIST) => {}
            created => return created.map(|_| &[Hook::Ingress, Hook::Egress][..]),
        }
        // The query fails if the existing qdisc is not `clsact`.
        qdisc.header.parent = TcHandle::UNSPEC;
        match self.0.request(libc::RTM_GETQDISC, 0, &bytes(&qdisc)) {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(&[Hook::Ingress]),
            found => found.map(|_| &[Hook::Ingress, Hook::Egress][..]),
        }
    }

    /// Attaches an eBPF program to a `tc` hook, in place of one that an earlier call attached. Packets are never without a filter
    /// meanwhile.
    pub(super) fn attach(&mut self, interface: u32, hook: Hook, program: &Program) -> io::Result<()> {
        let mut filter = filter(interface, hook);
        let options = [
            TcFilterBpfOption::ProgFd(program.number()),
            TcFilterBpfOption::ProgName("lvsd_lease".to_owned()),
            TcFilterBpfOption::Flags(TcBpfFlags::DirectAction),
        ];
        filter.attributes.push(TcAttribute::Options(options.map(TcOption::Bpf).into()));
        match self.0.request(libc::RTM_NEWTFILTER, NLM_F_CREATE, &bytes(&filter)) {
            // All `tc` filters of a priority must have the same kind and protocol.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) && self.is_preceded(interface, hook) => {
                Err(io::Error::other(hook.foreign_filter()))
            }
            attached => attached.map(drop),
        }
    }

    /// Describes a foreign `tc` filter that runs first and can let packets bypass the lease filter, with the remedy.
    pub(super) fn predecessor(&mut self, interface: u32, hook: Hook) -> Option<String> {
        self.is_preceded(interface, hook).then(|| hook.foreign_filter())
    }

    /// Whether the first `tc` filter with lvsd's priority is that of another program. The kernel lists filters in the order in which they
    /// run.
    fn is_preceded(&mut self, interface: u32, hook: Hook) -> bool {
        let mut query = filter(interface, hook);
        query.header.info = PRIORITY << 16;
        query.attributes = vec![TcAttribute::Chain(0)];
        let filters = self.0.request(libc::RTM_GETTFILTER, NLM_F_DUMP, &bytes(&query)).unwrap_or_default();
        // Parse only the headers, since the options of other kinds of `tc` filters may not be readable. An entry without a handle stands
        // for the priority itself, not for a filter.
        let mut handles =
            filters.iter().filter_map(|body| Some(u32::from(TcHeader::parse(body).ok()?.handle)));
        handles.find(|handle| *handle != 0).is_some_and(|handle| handle != HANDLE)
    }

    /// The ID of the eBPF program that lvsd has attached to this `tc` hook, if any.
    pub(super) fn attached(&mut self, interface: u32, hook: Hook) -> io::Result<Option<u32>> {
        let bodies = match self.0.request(libc::RTM_GETTFILTER, 0, &bytes(&filter(interface, hook))) {
            Err(error) if is_missing(&error) => return Ok(None),
            bodies => bodies?,
        };
        let Some(body) = bodies.first() else { return Ok(None) };
        let filter = TcMessage::parse(body).map_err(malformed)?;
        let options = filter.attributes.iter().filter_map(|attribute| match attribute {
            TcAttribute::Options(options) => Some(options),
            _ => None,
        });
        Ok(options.flatten().find_map(|option| match option {
            TcOption::Bpf(TcFilterBpfOption::ProgId(id)) => Some(*id),
            _ => None,
        }))
    }

    /// Removes lvsd's eBPF program from this `tc` hook, if it is attached.
    pub(super) fn detach(&mut self, interface: u32, hook: Hook) -> io::Result<()> {
        match self.0.request(libc::RTM_DELTFILTER, 0, &bytes(&filter(interface, hook))) {
            Err(error) if is_missing(&error) => Ok(()),
            removed => removed.map(drop),
        }
    }
}

/// Whether the `tc` filter, its hook or the interface does not exist, or the kernel has no filters.
fn is_missing(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOENT | libc::EINVAL | libc::ENODEV | libc::EOPNOTSUPP))
}

fn filter(interface: u32, hook: Hook) -> TcMessage {
    let minor = match hook {
        Hook::Ingress => TcHandle::MIN_INGRESS,
        Hook::Egress => TcHandle::MIN_EGRESS,
    };
    let parent = clsact_handle(minor);
    let all_protocols = u16::try_from(libc::ETH_P_ALL).unwrap_or_default().to_be();
    message(interface, parent, HANDLE.into(), PRIORITY << 16 | u32::from(all_protocols), TcFilterBpf::KIND)
}

/// The handle of the `clsact` qdisc (`minor` 0), or of one of its hooks.
fn clsact_handle(minor: u16) -> TcHandle {
    let mut handle = TcHandle::CLSACT;
    handle.minor = minor;
    handle
}

fn message(interface: u32, parent: TcHandle, handle: TcHandle, info: u32, kind: &str) -> TcMessage {
    let mut header = TcHeader::default();
    header.index = interface.cast_signed();
    header.handle = handle;
    header.parent = parent;
    header.info = info;
    TcMessage::from_parts(header, vec![TcAttribute::Kind(kind.to_owned())])
}
