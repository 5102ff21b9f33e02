//! Reads and creates expectations: the transfers that a command of FTP has announced, and whose SYN has not arrived yet.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::ControlFlow;

use netlink_packet_core::parse_u32_be;

use super::HELPER;
use crate::ctnetlink;
use crate::nat::conntrack::{
    CREATE, FlowKey, HEADER, Tuple, append_attribute, append_nested, attribute, header, parse_tuple, tuple,
};

/// `NFNL_SUBSYS_CTNETLINK_EXP << 8 | IPCTNL_MSG_EXP_*`
const NEW: u16 = 2 << 8;
const GET: u16 = 2 << 8 | 1;
const DELETE: u16 = 2 << 8 | 2;

const CTA_EXPECT_MASTER: u16 = 1;
const CTA_EXPECT_TUPLE: u16 = 2;
const CTA_EXPECT_MASK: u16 = 3;
const CTA_EXPECT_TIMEOUT: u16 = 4;
const CTA_EXPECT_HELP_NAME: u16 = 6;
const CTA_EXPECT_NAT: u16 = 10;
const CTA_EXPECT_FN: u16 = 11;
const CTA_EXPECT_NAT_DIR: u16 = 1;
const CTA_EXPECT_NAT_TUPLE: u16 = 2;

/// The kernel's function that translates a transfer like its control connection.
const FOLLOW_MASTER: &[u8] = b"nat-follow-master\0";
/// The lifetime in seconds that the helper gives its expectations.
const TIMEOUT: u32 = 300;

/// An announced transfer. Its addresses are those of the control connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expectation {
    /// Whether the realserver connects (`PORT`) instead of the client (`PASV`).
    pub is_active: bool,
    /// The port in the rewritten command.
    pub announced_port: u16,
    /// The port in the original command.
    pub listening_port: u16,
}

/// The expectation of each translated control connection that has one. The kernel keeps expectations in a small table of their own.
pub fn list() -> io::Result<HashMap<FlowKey, Expectation>> {
    let mut expectations = HashMap::new();
    ctnetlink::open()?.dump(GET, &[0; HEADER], &mut |body| {
        expectations.extend(parse(&body));
        ControlFlow::Continue(())
    })?;
    Ok(expectations)
}

fn parse(body: &[u8]) -> Option<(FlowKey, Expectation)> {
    let find = |attributes, kind| attribute(attributes, kind).ok().flatten();
    let find_tuple = |attributes, kind| parse_tuple(find(attributes, kind)?).ok().flatten();
    let attributes = body.get(HEADER..)?;
    if find(attributes, CTA_EXPECT_HELP_NAME)? != HELPER {
        return None;
    }
    let nat = find(attributes, CTA_EXPECT_NAT)?;
    let (protocol, Tuple { source: client, destination: service }) =
        find_tuple(attributes, CTA_EXPECT_MASTER)?;
    let (_, announced) = find_tuple(attributes, CTA_EXPECT_TUPLE)?;
    let (_, listening) = find_tuple(nat, CTA_EXPECT_NAT_TUPLE)?;
    let expectation = Expectation {
        is_active: parse_u32_be(find(nat, CTA_EXPECT_NAT_DIR)?).ok()? != 0,
        announced_port: announced.destination.port(),
        listening_port: listening.source.port(),
    };
    Some((FlowKey { protocol, client, service }, expectation))
}

impl Expectation {
    /// Creates the expectation for the existing control connection with these two tuples.
    pub(in crate::nat::conntrack) fn create(self, original: FlowKey, reply: FlowKey) -> io::Result<()> {
        let FlowKey { protocol, client: from, service: to } = if self.is_active { reply } else { original };
        let any_port = SocketAddr::new(from.ip(), 0);
        let mut body = header(from.ip()).to_vec();
        body.extend(tuple(
            CTA_EXPECT_TUPLE,
            protocol,
            any_port,
            SocketAddr::new(to.ip(), self.announced_port),
        )?);

        // The outdated copy of another session can still expect the same port. Usually, there is nothing to delete.
        let mut netlink = ctnetlink::open()?;
        let _ = netlink.request(DELETE, 0, &body);

        let all_bits: IpAddr =
            if from.is_ipv4() { Ipv4Addr::BROADCAST.into() } else { Ipv6Addr::from_bits(u128::MAX).into() };
        body.extend(tuple(
            CTA_EXPECT_MASK,
            protocol,
            SocketAddr::new(all_bits, 0),
            SocketAddr::new(all_bits, u16::MAX),
        )?);
        body.extend(tuple(CTA_EXPECT_MASTER, protocol, original.client, original.service)?);
        append_attribute(&mut body, CTA_EXPECT_TIMEOUT, &TIMEOUT.to_be_bytes())?;
        append_attribute(&mut body, CTA_EXPECT_FN, FOLLOW_MASTER)?;
        append_nested(&mut body, CTA_EXPECT_NAT, |nat| {
            // Of this tuple, `nat-follow-master` uses only the source port.
            let listening = SocketAddr::new(to.ip(), self.listening_port);
            nat.extend(tuple(CTA_EXPECT_NAT_TUPLE, protocol, listening, any_port)?);
            append_attribute(nat, CTA_EXPECT_NAT_DIR, &u32::from(self.is_active).to_be_bytes())
        })?;
        netlink.request(NEW, CREATE, &body).map(drop)
    }
}
