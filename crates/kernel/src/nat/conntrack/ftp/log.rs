//! Receives the new transfers of FTP, whose SYNs a rule logs (`linux/netfilter/nfnetlink_log.h`).
//!
//! Unlike conntrack's events, the log costs other connections nothing. Unlike a listing, it does not grow with the table.

use std::io;
use std::time::Instant;

use nix::libc::NETLINK_NETFILTER;
use nix::sys::socket::{setsockopt, sockopt};

use crate::nat::conntrack::{
    CTA_TUPLE_MASTER, CTA_TUPLE_ORIG, FlowKey, HEADER, append_attribute, attribute, parse_tuple,
};
use crate::nat::rules::FTP_LOG_GROUP;
use crate::netlink::{NetlinkClient, Subscription, messages};
use crate::optional_module::OptionalModule;

/// `NFNL_SUBSYS_ULOG << 8 | NFULNL_MSG_CONFIG`
const CONFIGURE: u16 = 4 << 8 | 1;
const NFULA_CFG_CMD: u16 = 1;
const NFULA_CFG_MODE: u16 = 2;
const NFULA_CFG_QTHRESH: u16 = 5;
const NFULA_CFG_FLAGS: u16 = 6;
const NFULA_CT: u16 = 18;
const NFULNL_CFG_CMD_BIND: u8 = 1;
const NFULNL_CFG_F_CONNTRACK: u16 = 4;
/// `struct nfulnl_msg_config_mode` with `NFULNL_COPY_META`.
const WITHOUT_PAYLOAD: [u8; 6] = [0, 0, 0, 0, 1, 0];

/// The receive buffer in bytes, which the kernel doubles. It holds about 10,000 messages.
const BUFFER: usize = 8 << 20;
/// More calls of [`Subscription::drain`] than a full buffer needs.
const MAX_BATCHES: usize = 32;

#[derive(Clone, Copy, Debug)]
pub struct Transfer {
    pub control: FlowKey,
    pub data: FlowKey,
}

static MODULE: OptionalModule = OptionalModule::new("nfnetlink_log");

#[derive(Debug)]
pub struct TransferLog(Subscription);

impl TransferLog {
    /// Fails if another socket has the group.
    pub fn open() -> io::Result<Self> {
        let [high, low] = FTP_LOG_GROUP.to_be_bytes();
        let mut body = vec![0, 0, high, low];
        append_attribute(&mut body, NFULA_CFG_CMD, &[NFULNL_CFG_CMD_BIND])?;
        append_attribute(&mut body, NFULA_CFG_MODE, &WITHOUT_PAYLOAD)?;
        // By default, the kernel collects messages for up to a second.
        append_attribute(&mut body, NFULA_CFG_QTHRESH, &1_u32.to_be_bytes())?;
        append_attribute(&mut body, NFULA_CFG_FLAGS, &NFULNL_CFG_F_CONNTRACK.to_be_bytes())?;
        let subscribe = || NetlinkClient::open(NETLINK_NETFILTER)?.subscribe(CONFIGURE, &body);
        let subscription = MODULE.request(Instant::now(), subscribe)?;
        let _ = setsockopt(&subscription.socket, sockopt::RcvBufForce, &BUFFER);
        Ok(Self(subscription))
    }

    /// Passes the transfers since the last call to `take`. Returns `false` if some may be missing.
    pub fn read(&mut self, mut take: impl FnMut(Transfer)) -> bool {
        let mut is_complete = true;
        for _ in 0..MAX_BATCHES {
            let mut is_empty = true;
            let result = self.0.drain(|datagram| {
                is_empty = false;
                is_complete &= datagram.is_some();
                let messages = messages(datagram.unwrap_or_default()).flatten();
                messages.filter_map(|message| parse(message.payload())).for_each(&mut take);
            });
            is_complete &= result.is_ok();
            if is_empty {
                return is_complete;
            }
        }
        false
    }
}

fn parse(body: &[u8]) -> Option<Transfer> {
    let entry = attribute(body.get(HEADER..)?, NFULA_CT).ok()??;
    let key = |kind| {
        let (protocol, tuple) = parse_tuple(attribute(entry, kind).ok()??).ok()??;
        Some(FlowKey { protocol, client: tuple.source, service: tuple.destination })
    };
    Some(Transfer { control: key(CTA_TUPLE_MASTER)?, data: key(CTA_TUPLE_ORIG)? })
}
