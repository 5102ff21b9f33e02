//! Opens sockets to ctnetlink, the netlink interface of conntrack, which is a kernel module of its own.

use std::io;
use std::time::Instant;

use netlink_packet_core::NLM_F_DUMP;
use nix::libc::NETLINK_NETFILTER;

use super::netlink::NetlinkClient;
use super::optional_module::OptionalModule;

/// `NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_GET_STATS_CPU`
const GET_STATISTICS: u16 = 1 << 8 | 4;
/// `struct nfgenmsg` with `AF_UNSPEC`.
const ANY_FAMILY: [u8; 4] = [0; 4];

static MODULE: OptionalModule = OptionalModule::new("nf_conntrack_netlink");

/// Fails if the kernel lacks the module.
pub(super) fn open() -> io::Result<NetlinkClient> {
    // Other requests cannot detect a missing module, since an invalid entry gets the same error.
    if !MODULE.is_present() {
        statistics()?;
    }
    NetlinkClient::open(NETLINK_NETFILTER)
}

/// Returns a message with conntrack's counters for each processor.
pub(super) fn statistics() -> io::Result<Vec<Vec<u8>>> {
    let dump = || NetlinkClient::open(NETLINK_NETFILTER)?.request(GET_STATISTICS, NLM_F_DUMP, &ANY_FAMILY);
    MODULE.request(Instant::now(), dump)
}
