//! Transfers the flows of services with `source_nat` to the next owner of their VIP.
//!
//! Without the conntrack entry of a connection, the new owner does not recognise packets that the realserver sends, and can
//! give the connection another source port.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::ControlFlow;

use netlink_packet_core::parse_u32_be;
use netlink_sys::protocols::NETLINK_NETFILTER;
use nix::libc;

use super::{
    CTA_IP_V4_DST, CTA_IP_V4_SRC, CTA_IP_V6_DST, CTA_IP_V6_SRC, CTA_PROTO_DST_PORT, CTA_PROTO_NUM,
    CTA_PROTO_SRC_PORT, CTA_TUPLE_IP, CTA_TUPLE_ORIG, CTA_TUPLE_PROTO, CTA_TUPLE_REPLY, DELETE, GET, HEADER,
    NESTED, append_attribute, attribute, parse_flow,
};
use crate::config::IpProtocol;
use crate::kernel::netlink::{NetlinkClient, malformed};

/// `NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_NEW`
pub(super) const NEW: u16 = 1 << 8;
/// `NLM_F_CREATE | NLM_F_EXCL`
const CREATE: u16 = 0x600;
/// `NLM_F_ACK`
pub(super) const ACKNOWLEDGE: u16 = 4;

const CTA_STATUS: u16 = 3;
const CTA_PROTOINFO: u16 = 4;
const CTA_NAT_SRC: u16 = 6;
const CTA_TIMEOUT: u16 = 7;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const CTA_PROTOINFO_TCP_FLAGS: [u16; 2] = [4, 5];
const CTA_NAT_V4_MINIP: u16 = 1;
const CTA_NAT_V6_MINIP: u16 = 4;
const CTA_NAT_PROTO: u16 = 3;
const CTA_PROTONAT_PORTS: [u16; 2] = [1, 2];

/// `IPS_SEEN_REPLY | IPS_ASSURED | IPS_CONFIRMED`
const ESTABLISHED_STATUS: u32 = 1 << 1 | 1 << 2 | 1 << 3;
/// `TCP_CONNTRACK_ESTABLISHED`
const TCP_ESTABLISHED: u8 = 3;
/// `IP_CT_TCP_FLAG_BE_LIBERAL`: accepts all sequence numbers. Its value, and a mask with the same bit.
const LIBERAL: [u8; 2] = [8, 8];

/// A flow from a client through a service with `source_nat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceFlow {
    /// The IP protocol number of TCP or UDP.
    pub protocol: u8,
    pub client: SocketAddr,
    /// The address and port of the virtual service.
    pub service: SocketAddr,
    pub realserver: SocketAddr,
    /// The source after SNAT, which the realserver sees instead of the client.
    pub source: SocketAddr,
    /// The remaining lifetime of the conntrack entry, in seconds.
    pub timeout: u32,
}

impl ServiceFlow {
    /// Whether the flow is plausible, and both its service address and its SNAT source are in `vips`. Other sources do not move with the
    /// VIP.
    #[must_use]
    pub fn is_valid(&self, vips: &BTreeSet<IpAddr>) -> bool {
        let Self { protocol, client, service, realserver, source, .. } = self;
        let is_ipv4 = service.is_ipv4();
        [IpProtocol::Tcp, IpProtocol::Udp].iter().any(|it| it.number() == *protocol)
            && [service, source].iter().all(|address| vips.contains(&address.ip()))
            && [client, realserver, source].iter().all(|address| address.is_ipv4() == is_ipv4)
            && client != source
            && realserver != service
    }

    fn parse(body: &[u8]) -> io::Result<Option<Self>> {
        let Some(flow) = parse_flow(body)? else { return Ok(None) };
        let timeout = attribute(body.get(HEADER..).unwrap_or_default(), CTA_TIMEOUT)?;
        Ok(Some(Self {
            protocol: flow.protocol,
            client: flow.original.source,
            service: flow.original.destination,
            realserver: flow.reply.source,
            source: flow.reply.destination,
            timeout: timeout.map(parse_u32_be).transpose().map_err(malformed)?.unwrap_or_default(),
        }))
    }

    /// The attributes of the ctnetlink request that creates this flow.
    fn attributes(&self) -> io::Result<Vec<u8>> {
        // The kernel itself puts the SNAT source into the conntrack entry's reply tuple.
        let mut attributes = tuple(CTA_TUPLE_ORIG, self.protocol, self.client, self.service)?;
        attributes.extend(tuple(CTA_TUPLE_REPLY, self.protocol, self.realserver, self.client)?);
        let port = self.source.port().to_be_bytes();
        let ports = nested(CTA_NAT_PROTO, &CTA_PROTONAT_PORTS.map(|kind| (kind, &port[..])))?;
        let mut source = Vec::new();
        match self.source.ip() {
            IpAddr::V4(address) => append_attribute(&mut source, CTA_NAT_V4_MINIP, &address.octets())?,
            IpAddr::V6(address) => append_attribute(&mut source, CTA_NAT_V6_MINIP, &address.octets())?,
        }
        source.extend(ports);
        append_attribute(&mut attributes, CTA_NAT_SRC | NESTED, &source)?;
        append_attribute(&mut attributes, CTA_TIMEOUT, &self.timeout.to_be_bytes())?;
        append_attribute(&mut attributes, CTA_STATUS, &ESTABLISHED_STATUS.to_be_bytes())?;
        if self.protocol == IpProtocol::Tcp.number() {
            attributes.extend(liberal_tcp(Some(TCP_ESTABLISHED))?);
        }
        Ok(attributes)
    }
}

/// The attribute that makes a TCP entry accept all sequence numbers, and optionally sets its state.
pub(super) fn liberal_tcp(state: Option<u8>) -> io::Result<Vec<u8>> {
    let mut parts = CTA_PROTOINFO_TCP_FLAGS.map(|kind| (kind, &LIBERAL[..])).to_vec();
    parts.extend(state.is_some().then_some((CTA_PROTOINFO_TCP_STATE, state.as_slice())));
    let mut attribute = Vec::new();
    append_attribute(&mut attribute, CTA_PROTOINFO | NESTED, &nested(CTA_PROTOINFO_TCP, &parts)?)?;
    Ok(attribute)
}

fn nested(kind: u16, parts: &[(u16, &[u8])]) -> io::Result<Vec<u8>> {
    let (mut inner, mut attribute) = (Vec::new(), Vec::new());
    for (kind, value) in parts {
        append_attribute(&mut inner, *kind, value)?;
    }
    append_attribute(&mut attribute, kind | NESTED, &inner)?;
    Ok(attribute)
}

fn tuple(kind: u16, protocol: u8, from: SocketAddr, to: SocketAddr) -> io::Result<Vec<u8>> {
    let ip = match (from.ip(), to.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            nested(CTA_TUPLE_IP, &[(CTA_IP_V4_SRC, &from.octets()), (CTA_IP_V4_DST, &to.octets())])
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            nested(CTA_TUPLE_IP, &[(CTA_IP_V6_SRC, &from.octets()), (CTA_IP_V6_DST, &to.octets())])
        }
        _ => Err(malformed("addresses of different families")),
    }?;
    let [source, destination] = [from, to].map(|address| address.port().to_be_bytes());
    let transport = nested(
        CTA_TUPLE_PROTO,
        &[(CTA_PROTO_NUM, &[protocol]), (CTA_PROTO_SRC_PORT, &source), (CTA_PROTO_DST_PORT, &destination)],
    )?;
    let mut attribute = Vec::new();
    append_attribute(&mut attribute, kind | NESTED, &[ip, transport].concat())?;
    Ok(attribute)
}

pub(super) fn header(address: IpAddr) -> [u8; HEADER] {
    let family = if address.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    [u8::try_from(family).unwrap_or_default(), 0, 0, 0]
}

/// Lists the flows whose service address and SNAT source are both in `vips`.
pub fn list(vips: &BTreeSet<IpAddr>) -> io::Result<Vec<ServiceFlow>> {
    let mut requests = NetlinkClient::open(NETLINK_NETFILTER)?;
    let mut flows = Vec::new();
    let headers: BTreeSet<[u8; HEADER]> = vips.iter().copied().map(header).collect();
    for header in headers {
        requests.dump(GET, &header, &mut |body| {
            let flow = ServiceFlow::parse(&body).ok().flatten();
            flows.extend(flow.filter(|flow| flow.is_valid(vips)));
            ControlFlow::Continue(())
        })?;
    }
    Ok(flows)
}

/// Adds flows to the conntrack table. If some cannot be added, adds the others, and returns the last error.
///
/// Replaces conflicting entries from before the VIP moved away: conntrack would refuse newer sequence numbers of the same connection, and
/// another connection may use the port by now.
pub fn add(flows: &[ServiceFlow]) -> io::Result<()> {
    let mut requests = NetlinkClient::open(NETLINK_NETFILTER)?;
    let outcomes = create(&mut requests, flows.iter())?;
    let exists = |outcome: &io::Result<()>| matches!(outcome, Err(error) if error.raw_os_error() == Some(libc::EEXIST));
    let existing =
        || flows.iter().zip(&outcomes).filter(|(_, outcome)| exists(outcome)).map(|(flow, _)| flow);
    let mut former = Vec::new();
    for flow in existing() {
        let header = header(flow.client.ip());
        let original = tuple(CTA_TUPLE_ORIG, flow.protocol, flow.client, flow.service)?;
        let reply = tuple(CTA_TUPLE_REPLY, flow.protocol, flow.realserver, flow.source)?;
        former.extend([original, reply].map(|tuple| [&header[..], &tuple].concat()));
    }
    // Usually only one of the two deletions per flow finds an entry, so their results are ignored.
    requests.request_each(DELETE, ACKNOWLEDGE, &former)?;
    let replaced = create(&mut requests, existing())?;
    outcomes
        .into_iter()
        .filter(|outcome| !exists(outcome))
        .chain(replaced)
        .filter(Result::is_err)
        .last()
        .unwrap_or(Ok(()))
}

fn create<'a>(
    requests: &mut NetlinkClient,
    flows: impl Iterator<Item = &'a ServiceFlow>,
) -> io::Result<Vec<io::Result<()>>> {
    let body = |flow: &ServiceFlow| Ok([&header(flow.client.ip())[..], &flow.attributes()?].concat());
    let bodies = flows.map(body).collect::<io::Result<Vec<_>>>()?;
    let outcomes = requests.request_each(NEW, CREATE | ACKNOWLEDGE, &bodies)?;
    Ok(outcomes.into_iter().map(|outcome| outcome.map(drop)).collect())
}
