//! Transfers the flows of services with `source_nat` or `ftp` to the next owner of their VIP.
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

use super::ftp::FtpFlow;
use super::{
    CTA_TUPLE_ORIG, CTA_TUPLE_REPLY, DELETE, GET, HEADER, NESTED, append_attribute, attribute, nested,
    parse_flow, tuple,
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
const CTA_NAT_DST: u16 = 13;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const CTA_PROTOINFO_TCP_FLAGS: [u16; 2] = [4, 5];
const CTA_NAT_V4_MINIP: u16 = 1;
const CTA_NAT_V6_MINIP: u16 = 4;
const CTA_NAT_PROTO: u16 = 3;
const CTA_PROTONAT_PORTS: [u16; 2] = [1, 2];

/// `IPS_SEEN_REPLY | IPS_ASSURED | IPS_CONFIRMED`
const ESTABLISHED_STATUS: u32 = 1 << 1 | 1 << 2 | 1 << 3;
/// Without `IPS_ASSURED`, a full table evicts the entry for a new flow. The next packets of the connection set that flag.
const EVICTABLE_STATUS: u32 = 1 << 1 | 1 << 3;
/// `TCP_CONNTRACK_SYN_SENT` and `TCP_CONNTRACK_ESTABLISHED`
const TCP_SYN_SENT: u8 = 1;
const TCP_ESTABLISHED: u8 = 3;
/// `TCP_CONNTRACK_TIME_WAIT` and `TCP_CONNTRACK_CLOSE`
const TCP_TIME_WAIT: u8 = 7;
const TCP_CLOSE: u8 = 8;
/// `IP_CT_TCP_FLAG_CLOSE_INIT`: lets a SYN replace an entry in `TIME_WAIT`.
const CLOSE_INIT: u8 = 4;
/// `IP_CT_TCP_FLAG_BE_LIBERAL`: accepts all sequence numbers.
const LIBERAL: u8 = 8;

/// A flow from a client through a service with NAT. In an active transfer of FTP, client and realserver change roles.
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
    /// Whether a TCP connection has ended. Its entry still reserves the source port, but must give way if the client uses its port again:
    /// otherwise IPVS drops the first SYN.
    pub is_closed: bool,
    pub ftp: Option<FtpFlow>,
}

impl ServiceFlow {
    /// Whether the flow is plausible, and this director's addresses in it are in `vips`. Other addresses do not move with the VIP.
    #[must_use]
    pub fn is_valid(&self, vips: &BTreeSet<IpAddr>) -> bool {
        let Self { protocol, client, service, realserver, source, ftp, .. } = *self;
        let is_vip = |address: SocketAddr| vips.contains(&address.ip());
        let has_source = is_vip(source) || ftp.is_some() && source.ip() == client.ip();
        let is_of_service = match self.control_connection() {
            Some((from, to)) => {
                is_vip(to) && from.is_ipv4() == to.is_ipv4() && (is_vip(service) || is_vip(source))
            }
            None => is_vip(service) && client != source && realserver != service,
        };
        [IpProtocol::Tcp, IpProtocol::Udp].iter().any(|it| it.number() == protocol)
            && [client, realserver, source].iter().all(|address| address.is_ipv4() == service.is_ipv4())
            && has_source
            && is_of_service
    }

    /// For a transfer of FTP, the client and the service of its control connection.
    const fn control_connection(&self) -> Option<(SocketAddr, SocketAddr)> {
        match self.ftp {
            Some(FtpFlow::Data { client, service }) => Some((client, service)),
            _ => None,
        }
    }

    /// `None` if the entry is not to be transferred.
    fn parse(body: &[u8]) -> io::Result<Option<Self>> {
        let Some(flow) = parse_flow(body)? else { return Ok(None) };
        let attributes = body.get(HEADER..).unwrap_or_default();
        let timeout = attribute(attributes, CTA_TIMEOUT)?;
        let tcp = attribute(attribute(attributes, CTA_PROTOINFO)?.unwrap_or_default(), CTA_PROTOINFO_TCP)?;
        let state = attribute(tcp.unwrap_or_default(), CTA_PROTOINFO_TCP_STATE)?;
        let ftp = FtpFlow::parse(attributes)?;
        // The answer to such a SYN is usually lost in the move, and the repeated SYN may get any realserver. An answer that is slower than
        // the move then also costs a repetition. A transfer of FTP has used up its expectation, and needs its entry.
        if matches!(state, Some([TCP_SYN_SENT])) && !matches!(ftp, Some(FtpFlow::Data { .. })) {
            return Ok(None);
        }
        Ok(Some(Self {
            is_closed: matches!(state, Some([TCP_TIME_WAIT | TCP_CLOSE])),
            protocol: flow.protocol,
            ftp,
            client: flow.original.source,
            service: flow.original.destination,
            realserver: flow.reply.source,
            source: flow.reply.destination,
            timeout: timeout.map(parse_u32_be).transpose().map_err(malformed)?.unwrap_or_default(),
        }))
    }

    /// The attributes of the ctnetlink request that creates this flow.
    fn attributes(&self, status: u32) -> io::Result<Vec<u8>> {
        // The kernel itself puts the translated addresses into the conntrack entry's reply tuple.
        let mut attributes = tuple(CTA_TUPLE_ORIG, self.protocol, self.client, self.service)?;
        if self.control_connection().is_some() {
            attributes.extend(tuple(CTA_TUPLE_REPLY, self.protocol, self.service, self.client)?);
            attributes.extend(nat(CTA_NAT_DST, self.realserver)?);
        } else {
            attributes.extend(tuple(CTA_TUPLE_REPLY, self.protocol, self.realserver, self.client)?);
        }
        attributes.extend(nat(CTA_NAT_SRC, self.source)?);
        attributes.extend(self.ftp.map(FtpFlow::attributes).transpose()?.unwrap_or_default());
        append_attribute(&mut attributes, CTA_STATUS, &status.to_be_bytes())?;
        attributes.extend(self.state()?);
        Ok(attributes)
    }

    /// The attributes that can also change in an existing entry.
    fn state(&self) -> io::Result<Vec<u8>> {
        let mut attributes = Vec::new();
        append_attribute(&mut attributes, CTA_TIMEOUT, &self.timeout.to_be_bytes())?;
        if self.protocol == IpProtocol::Tcp.number() {
            attributes.extend(liberal_tcp(Some(if self.is_closed {
                TCP_TIME_WAIT
            } else {
                TCP_ESTABLISHED
            }))?);
        }
        Ok(attributes)
    }
}

/// The attribute that translates the source or the destination of a flow to this address.
fn nat(kind: u16, to: SocketAddr) -> io::Result<Vec<u8>> {
    let (mut parts, mut attribute, port) = (Vec::new(), Vec::new(), to.port().to_be_bytes());
    match to.ip() {
        IpAddr::V4(address) => append_attribute(&mut parts, CTA_NAT_V4_MINIP, &address.octets())?,
        IpAddr::V6(address) => append_attribute(&mut parts, CTA_NAT_V6_MINIP, &address.octets())?,
    }
    parts.extend(nested(CTA_NAT_PROTO, &CTA_PROTONAT_PORTS.map(|kind| (kind, &port[..])))?);
    append_attribute(&mut attribute, kind | NESTED, &parts)?;
    Ok(attribute)
}

/// The attribute that makes a TCP entry accept all sequence numbers, and optionally sets its state.
pub(super) fn liberal_tcp(state: Option<u8>) -> io::Result<Vec<u8>> {
    // The value of the flags, and a mask with the same bits.
    let flags = [if state == Some(TCP_TIME_WAIT) { LIBERAL | CLOSE_INIT } else { LIBERAL }; 2];
    let mut parts = CTA_PROTOINFO_TCP_FLAGS.map(|kind| (kind, &flags[..])).to_vec();
    parts.extend(state.is_some().then_some((CTA_PROTOINFO_TCP_STATE, state.as_slice())));
    let mut attribute = Vec::new();
    append_attribute(&mut attribute, CTA_PROTOINFO | NESTED, &nested(CTA_PROTOINFO_TCP, &parts)?)?;
    Ok(attribute)
}

pub(super) fn header(address: IpAddr) -> [u8; HEADER] {
    let family = if address.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    [u8::try_from(family).unwrap_or_default(), 0, 0, 0]
}

/// Lists the [valid](ServiceFlow::is_valid) flows of `vips`. The transfers of FTP come last.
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
    let controls = flows.iter().filter(|it| matches!(it.ftp, Some(FtpFlow::Control(_))));
    let controls: BTreeSet<_> = controls.map(|it| (it.client, it.service)).collect();
    flows.retain(|it| it.control_connection().is_none_or(|control| controls.contains(&control)));
    // Closed flows are sent last or not at all, but the kernel adds a transfer only after its control connection.
    let needed: BTreeSet<_> =
        flows.iter().filter(|it| !it.is_closed).filter_map(ServiceFlow::control_connection).collect();
    for flow in &mut flows {
        flow.is_closed &= !needed.contains(&(flow.client, flow.service));
    }
    flows.sort_by_key(|it| it.control_connection().is_some());
    Ok(flows)
}

/// Adds flows to the conntrack table. If some cannot be added, adds the others, and returns the last error.
///
/// Entries from before the VIP moved away are refreshed, since conntrack would refuse newer sequence numbers. They are replaced if another
/// connection uses the port by now.
pub fn add(flows: &[ServiceFlow]) -> io::Result<()> {
    let mut requests = NetlinkClient::open(NETLINK_NETFILTER)?;
    let outcomes = create(&mut requests, flows.iter(), ESTABLISHED_STATUS)?;
    let existing = flows.iter().zip(&outcomes).filter(|(_, outcome)| exists(outcome)).map(|(flow, _)| flow);
    let conflicting = refresh(&mut requests, &existing.collect::<Vec<_>>())?;
    let mut former = Vec::new();
    for flow in &conflicting {
        let header = header(flow.client.ip());
        let original = tuple(CTA_TUPLE_ORIG, flow.protocol, flow.client, flow.service)?;
        let reply = tuple(CTA_TUPLE_REPLY, flow.protocol, flow.realserver, flow.source)?;
        former.extend([original, reply].map(|tuple| [&header[..], &tuple].concat()));
    }
    // Usually only one of the two deletions per flow finds an entry, so their results are ignored.
    requests.request_each(DELETE, ACKNOWLEDGE, &former)?;
    let replaced = create(&mut requests, conflicting.into_iter(), ESTABLISHED_STATUS)?;
    outcomes
        .into_iter()
        .filter(|outcome| !exists(outcome))
        .chain(replaced)
        .filter(Result::is_err)
        .last()
        .unwrap_or(Ok(()))
}

/// Adds the flows that have no entry yet, and changes no entry. If some cannot be added, adds the others, and returns the first error.
pub fn add_missing(flows: &[ServiceFlow]) -> io::Result<()> {
    let mut requests = NetlinkClient::open(NETLINK_NETFILTER)?;
    let outcomes = create(&mut requests, flows.iter(), EVICTABLE_STATUS)?;
    outcomes.into_iter().filter(|outcome| !exists(outcome)).collect()
}

fn exists(outcome: &io::Result<()>) -> bool {
    matches!(outcome, Err(error) if error.raw_os_error() == Some(libc::EEXIST))
}

/// Updates the entries that translate as their flows do, and returns the other flows in their order. After a late handover, such entries
/// are in use, and a packet between deletion and creation would end its connection.
fn refresh<'a>(requests: &mut NetlinkClient, flows: &[&'a ServiceFlow]) -> io::Result<Vec<&'a ServiceFlow>> {
    let key = |it: &&ServiceFlow| {
        Ok([&header(it.client.ip())[..], &tuple(CTA_TUPLE_ORIG, it.protocol, it.client, it.service)?]
            .concat())
    };
    let keys = flows.iter().map(key).collect::<io::Result<Vec<_>>>()?;
    let entries = requests.request_each(GET, 0, &keys)?;
    let (mut positions, mut updates) = (Vec::new(), Vec::new());
    for (position, ((flow, mut update), entry)) in flows.iter().zip(keys).zip(entries).enumerate() {
        let entry = entry.and_then(|it| ServiceFlow::parse(&it)).ok().flatten();
        // The helper of FTP remembers sequence numbers that no request can update.
        if flow.ftp.is_none() && entry.is_some_and(|it| ServiceFlow { timeout: flow.timeout, ..it } == **flow)
        {
            update.extend(flow.state()?);
            positions.push(position);
            updates.push(update);
        }
    }
    let done = positions.into_iter().zip(requests.request_each(NEW, ACKNOWLEDGE, &updates)?);
    let done: BTreeSet<_> = done.filter_map(|(position, it)| it.is_ok().then_some(position)).collect();
    Ok(flows.iter().enumerate().filter(|(it, _)| !done.contains(it)).map(|(_, flow)| *flow).collect())
}

fn create<'a>(
    requests: &mut NetlinkClient,
    flows: impl Iterator<Item = &'a ServiceFlow>,
    status: u32,
) -> io::Result<Vec<io::Result<()>>> {
    let body = |flow: &ServiceFlow| Ok([&header(flow.client.ip())[..], &flow.attributes(status)?].concat());
    let bodies = flows.map(body).collect::<io::Result<Vec<_>>>()?;
    let outcomes = requests.request_each(NEW, CREATE | ACKNOWLEDGE, &bodies)?;
    Ok(outcomes.into_iter().map(|outcome| outcome.map(drop)).collect())
}
