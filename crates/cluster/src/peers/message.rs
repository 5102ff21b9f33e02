//! The messages between directors, as the bodies of [`failover::stream`]. Numbers are big-endian.
//!
//! Later releases can send further kinds, which this one skips, and add fields at the end of messages of fixed length. The first releases
//! end the stream in both cases, so such messages are only for nodes with [format level](failover::wire) 1.
//!
//! | kind | message        | fields                                                        |
//! |------|----------------|---------------------------------------------------------------|
//! | 0    | `Subscribe`    |                                                               |
//! | 1    | `Records`      | records                                                       |
//! | 2    | `CopyComplete` |                                                               |
//! | 3    | `Owned`        | total (8), VIPs (4 each)                                      |
//! | 4    | `Synced`       | connections (8)                                               |
//! | 5    | `HandOver`     | VIP (4)                                                       |
//! | 6    | `HandedOver`   | VIP (4)                                                       |
//! | 7    | `Received`     | VIP (4), connections (8)                                      |
//! | 8    | `Moved`        | VIP (4), new owner (1), connections that continue (8), all (8), whether that is only a lower bound (1, optional) |
//! | 9    | `Remaining`    | records                                                       |
//! | 10   | `Flows`        | flows of [`FLOW_BYTES`] each                                  |
//! | 11   | `SubscribeSummaries` |                                                         |
//! | 12   | `Part`         | whether it is the last part (1), part                         |
//! | 13   | `Call`         |                                                               |
//! | 14   | `SubscribeReports` |                                                           |
//! | 15   | `ReportPart`   | whether it is the last part (1), part                         |
//! | 16   | `Inventory`    | records                                                       |
//! | 17   | `Compare`      | VIPs (4 each)                                                 |
//! | 18   | `Active`       | connections (8)                                               |
//! | 19   | `DetailedFlows` | flows, each followed by [`DETAIL_BYTES`]                     |
//! | 20   | `UsageCall`    |                                                               |
//! | 21   | `KeyCall`      |                                                               |
//! | 22   | `EncryptedCall` |                                                              |
//! | 23   | `OfferPoly1305` |                                                              |
//! | 24   | `UsePoly1305`  |                                                               |
//! | 25   | `CopyIncomplete` |                                                             |
//! | 26   | `Recall`       | VIPs (4 each)                                                 |
//! | 27   | `Recalled`     | records                                                       |
//! | 28   | `Translations` | as `DetailedFlows`                                            |
//! | 29   | `Local`        | connections (8)                                               |
//! | 30   | `Ended`        | connections of [`ENDED_BYTES`] each                           |
//! | 31   | `EndedCall`    |                                                               |

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use failover::stream::MAX_BODY;
use failover::{MAX_VIPS, NodeId, VipId};
use ipvs::Endpoint;
use kernel::mirror::Established;
use kernel::nat::conntrack::ftp::FtpFlow;
use kernel::nat::conntrack::ftp::expectations::Expectation;
use kernel::nat::conntrack::transfer::ServiceFlow;

/// The size of an encoded conntrack entry in bytes: protocol (1), client, service, realserver and source (IPv6 or mapped IPv4 address,
/// port), timeout (4).
const FLOW_BYTES: usize = 1 + 4 * (16 + 2) + 4;
/// The size of a flow's details: whether it is closed (1), its role in FTP (1), and data padded with zeros. Role 1 is a control connection,
/// with six offsets (4 each) and its expectation: none, passive or active (1), and the announced and the listening port.
/// Role 2 is a transfer, with the client and the service of its control connection.
const DETAIL_BYTES: usize = 2 + 2 * (16 + 2);
/// How many bytes of a JSON text fit into one message between directors.
pub(crate) const MAX_PART: usize = MAX_BODY - 2;
/// The number of message kinds that this release knows.
const KINDS: u8 = 32;
/// The size of an ended connection: its client and its end at the VIP, encoded as in a flow.
const ENDED_BYTES: usize = 2 * (16 + 2);
pub(crate) const MAX_ENDED: usize = (MAX_BODY - 1) / ENDED_BYTES;
/// How many conntrack entries fit into one message between directors.
pub(crate) const MAX_FLOWS: usize = (MAX_BODY - 1) / (FLOW_BYTES + DETAIL_BYTES);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Message {
    /// Requests all IPVS connections of a director. The receiving director sends this as its first message.
    Subscribe,
    /// IPVS connections, as sync records in the format of [`ipvs::sync`].
    Records(Vec<u8>),
    /// Marks the end of a full copy of the IPVS connection table.
    CopyComplete,
    /// The receiving director may lack connections until the next `CopyComplete`. Needs format level 5.
    CopyIncomplete,
    /// The receiving director owns these VIPs, and asks for the copies of their connections to fill its mirror. Needs format level 5.
    Recall(Vec<VipId>),
    /// A part of the answer to `Recall`.
    Recalled(Vec<u8>),
    /// The VIPs that the sending director owns, and the number of their connections.
    Owned { total: u64, vips: Vec<VipId> },
    /// How many connections of the sending director's VIPs the receiving director has.
    Synced(u64),
    /// How many connections of the following `Synced` are active, unless all are. Needs format level 4.
    Active(u64),
    /// How many connections of the following `Synced` cannot continue, because the receiving director is their realserver. Needs format level 5.
    Local(u64),
    /// The sending director has stopped serving a VIP, and all its connections were sent.
    HandOver(VipId),
    /// Acknowledges a handover: the next owner's kernel has the connections of the VIP.
    HandedOver(VipId),
    /// The number of connections that the next owner has received in a VIP handover.
    Received { vip: VipId, connections: u64 },
    /// Connections that the master sync daemon had not sent when the sending director stopped serving their VIP. The receiver may own the
    /// VIP already.
    Remaining(Vec<u8>),
    /// A part of all connections of VIPs that were handed over. An empty part follows each `HandOver`. Needs format level 4.
    Inventory(Vec<u8>),
    /// Ends the inventory of these VIPs. The receiver adds the connections that it lacks, and answers with a `Moved` for each VIP.
    Compare(Vec<VipId>),
    /// The conntrack entries of services with `source_nat`. They belong to a VIP that the sending director does not serve any more.
    Flows(Vec<ServiceFlow>),
    /// The same for entries that are closed, or have a role in FTP. Needs format level 4.
    DetailedFlows(Vec<ServiceFlow>),
    /// Conntrack entries of the sending director's connections, also those whose source cannot move. Needs format level 5.
    Translations(Vec<ServiceFlow>),
    /// TCP connections of the sending director's own programs, whose VIP has left. Needs format level 5.
    Ended(Vec<Established>),
    /// Requests summaries of the other director's status instead of its IPVS connections.
    SubscribeSummaries,
    /// Follows `SubscribeSummaries`, and requests peer reports on the same stream. Earlier releases never read a second message.
    SubscribeReports,
    /// One fragment of a JSON-encoded [`PeerReport`](model::PeerReport).
    ReportPart { is_last: bool, part: Vec<u8> },
    /// Announces a request, to which the other director sends one answer.
    Call,
    /// The same for a question about the use of a realserver. Earlier releases would take a `Call` for an alert; this one ends the stream.
    UsageCall,
    /// The same for a request that is an encoded `Ended` of any length. Needs format level 6.
    EndedCall,
    /// Requests the public key of a node. Earlier releases end the stream.
    KeyCall,
    /// Announces a call that continues with TLS. Earlier releases end the stream.
    EncryptedCall,
    /// The receiving director understands `UsePoly1305`. Needs format level 4.
    OfferPoly1305,
    /// All further messages in this direction have the cheaper MAC of [`failover::stream`].
    UsePoly1305,
    /// One fragment of a status summary, or of a remote call's request or answer.
    Part { is_last: bool, part: Vec<u8> },
    /// Tells all directors how many connections survived a VIP handover.
    Moved { vip: VipId, to: NodeId, synced: u64, total: u64, is_lower_bound: bool },
}

/// The first byte of each message.
mod kind {
    pub(super) const SUBSCRIBE: u8 = 0;
    pub(super) const RECORDS: u8 = 1;
    pub(super) const COPY_COMPLETE: u8 = 2;
    pub(super) const OWNED: u8 = 3;
    pub(super) const SYNCED: u8 = 4;
    pub(super) const HAND_OVER: u8 = 5;
    pub(super) const HANDED_OVER: u8 = 6;
    pub(super) const RECEIVED: u8 = 7;
    pub(super) const MOVED: u8 = 8;
    pub(super) const REMAINING: u8 = 9;
    pub(super) const FLOWS: u8 = 10;
    pub(super) const SUBSCRIBE_SUMMARIES: u8 = 11;
    pub(super) const PART: u8 = 12;
    pub(super) const CALL: u8 = 13;
    pub(super) const SUBSCRIBE_REPORTS: u8 = 14;
    pub(super) const REPORT_PART: u8 = 15;
    pub(super) const INVENTORY: u8 = 16;
    pub(super) const COMPARE: u8 = 17;
    pub(super) const ACTIVE: u8 = 18;
    pub(super) const DETAILED_FLOWS: u8 = 19;
    pub(super) const USAGE_CALL: u8 = 20;
    pub(super) const KEY_CALL: u8 = 21;
    pub(super) const ENCRYPTED_CALL: u8 = 22;
    pub(super) const OFFER_POLY1305: u8 = 23;
    pub(super) const USE_POLY1305: u8 = 24;
    pub(super) const COPY_INCOMPLETE: u8 = 25;
    pub(super) const RECALL: u8 = 26;
    pub(super) const RECALLED: u8 = 27;
    pub(super) const TRANSLATIONS: u8 = 28;
    pub(super) const LOCAL: u8 = 29;
    pub(super) const ENDED: u8 = 30;
    pub(super) const ENDED_CALL: u8 = 31;
}

// The role of a flow in FTP.
const NO_FTP: u8 = 0;
const FTP_CONTROL: u8 = 1;
const FTP_DATA: u8 = 2;

// The mode of the transfer that an FTP control connection expects.
const FTP_PASSIVE: u8 = 1;
const FTP_ACTIVE: u8 = 2;

impl Message {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let vip_bytes = |vip: &VipId| vip.bits().to_be_bytes();
        match self {
            Self::Subscribe => vec![kind::SUBSCRIBE],
            Self::Records(records) => [&[kind::RECORDS], &records[..]].concat(),
            Self::Remaining(records) => [&[kind::REMAINING], &records[..]].concat(),
            Self::Inventory(records) => [&[kind::INVENTORY], &records[..]].concat(),
            Self::Compare(vips) => [vec![kind::COMPARE], vips.iter().flat_map(vip_bytes).collect()].concat(),
            Self::Flows(flows) => encode_list(kind::FLOWS, flows, append_flow),
            Self::DetailedFlows(flows) => encode_list(kind::DETAILED_FLOWS, flows, append_detailed_flow),
            Self::Translations(flows) => encode_list(kind::TRANSLATIONS, flows, append_detailed_flow),
            Self::Ended(connections) => encode_list(kind::ENDED, connections, append_ended),
            Self::SubscribeSummaries => vec![kind::SUBSCRIBE_SUMMARIES],
            Self::Call => vec![kind::CALL],
            Self::UsageCall => vec![kind::USAGE_CALL],
            Self::EndedCall => vec![kind::ENDED_CALL],
            Self::KeyCall => vec![kind::KEY_CALL],
            Self::EncryptedCall => vec![kind::ENCRYPTED_CALL],
            Self::OfferPoly1305 => vec![kind::OFFER_POLY1305],
            Self::UsePoly1305 => vec![kind::USE_POLY1305],
            Self::SubscribeReports => vec![kind::SUBSCRIBE_REPORTS],
            Self::ReportPart { is_last, part } => {
                [&[kind::REPORT_PART, u8::from(*is_last)], &part[..]].concat()
            }
            Self::Part { is_last, part } => [&[kind::PART, u8::from(*is_last)], &part[..]].concat(),
            Self::CopyComplete => vec![kind::COPY_COMPLETE],
            Self::CopyIncomplete => vec![kind::COPY_INCOMPLETE],
            Self::Recall(vips) => [vec![kind::RECALL], vips.iter().flat_map(vip_bytes).collect()].concat(),
            Self::Recalled(records) => [&[kind::RECALLED], &records[..]].concat(),
            Self::Owned { total, vips } => {
                let vips: Vec<u8> = vips.iter().flat_map(vip_bytes).collect();
                [&[kind::OWNED], &total.to_be_bytes()[..], &vips].concat()
            }
            Self::Synced(connections) => [&[kind::SYNCED], &connections.to_be_bytes()[..]].concat(),
            Self::Active(connections) => [&[kind::ACTIVE], &connections.to_be_bytes()[..]].concat(),
            Self::Local(connections) => [&[kind::LOCAL], &connections.to_be_bytes()[..]].concat(),
            Self::HandOver(vip) => [&[kind::HAND_OVER], &vip_bytes(vip)[..]].concat(),
            Self::HandedOver(vip) => [&[kind::HANDED_OVER], &vip_bytes(vip)[..]].concat(),
            Self::Received { vip, connections } => {
                [&[kind::RECEIVED], &vip_bytes(vip)[..], &connections.to_be_bytes()].concat()
            }
            Self::Moved { vip, to, synced, total, is_lower_bound } => {
                let to = u8::try_from(to.index()).unwrap_or(u8::MAX);
                let flag: &[u8] = if *is_lower_bound { &[1] } else { &[] };
                [
                    &[kind::MOVED],
                    &vip_bytes(vip)[..],
                    &[to],
                    &synced.to_be_bytes(),
                    &total.to_be_bytes(),
                    flag,
                ]
                .concat()
            }
        }
    }

    /// Whether only a later release knows this kind of message.
    pub(crate) fn is_unknown(body: &[u8]) -> bool {
        body.first().is_some_and(|kind| *kind >= KINDS)
    }

    /// Decodes a message from another director. Returns `None` if the body is malformed.
    pub(crate) fn decode(mut body: Vec<u8>) -> Option<Self> {
        let (kind, fields) = body.split_first()?;
        let mut reader = Reader { unread: fields };
        let message = match *kind {
            kind::SUBSCRIBE => Self::Subscribe,
            kind::RECORDS => return Some(Self::Records(body.split_off(1))),
            kind::REMAINING => return Some(Self::Remaining(body.split_off(1))),
            kind::INVENTORY => return Some(Self::Inventory(body.split_off(1))),
            kind::COPY_COMPLETE => Self::CopyComplete,
            kind::COPY_INCOMPLETE => Self::CopyIncomplete,
            kind::RECALL => Self::Recall(reader.vips()?),
            kind::RECALLED => return Some(Self::Recalled(body.split_off(1))),
            kind::OWNED => Self::Owned { total: reader.u64()?, vips: reader.vips()? },
            kind::SYNCED => Self::Synced(reader.u64()?),
            kind::HAND_OVER => Self::HandOver(reader.vip()?),
            kind::HANDED_OVER => Self::HandedOver(reader.vip()?),
            kind::RECEIVED => Self::Received { vip: reader.vip()?, connections: reader.u64()? },
            kind::MOVED => {
                let vip = reader.vip()?;
                let [to] = reader.array()?;
                let to = NodeId::new(to.into())?;
                Self::Moved {
                    vip,
                    to,
                    synced: reader.u64()?,
                    total: reader.u64()?,
                    is_lower_bound: reader.array() == Some([1]),
                }
            }
            kind::FLOWS => Self::Flows(reader.list(FLOW_BYTES, Reader::flow)?),
            kind::SUBSCRIBE_SUMMARIES => Self::SubscribeSummaries,
            kind::PART => Self::Part { is_last: reader.flag()?, part: reader.unread.to_vec() },
            kind::REPORT_PART => Self::ReportPart { is_last: reader.flag()?, part: reader.unread.to_vec() },
            kind::CALL => Self::Call,
            kind::USAGE_CALL => Self::UsageCall,
            kind::ENDED_CALL => Self::EndedCall,
            kind::KEY_CALL => Self::KeyCall,
            kind::ENCRYPTED_CALL => Self::EncryptedCall,
            kind::OFFER_POLY1305 => Self::OfferPoly1305,
            kind::USE_POLY1305 => Self::UsePoly1305,
            kind::SUBSCRIBE_REPORTS => Self::SubscribeReports,
            kind::COMPARE => Self::Compare(reader.vips()?),
            kind::ACTIVE => Self::Active(reader.u64()?),
            kind::DETAILED_FLOWS => Self::DetailedFlows(reader.detailed_flows()?),
            kind::ENDED => Self::Ended(reader.list(ENDED_BYTES, Reader::ended)?),
            kind::LOCAL => Self::Local(reader.u64()?),
            kind::TRANSLATIONS => Self::Translations(reader.detailed_flows()?),
            _ => return None,
        };

        // Later releases may append fields to a message of fixed length. After a list, remaining bytes are an error.
        let is_list = matches!(
            message,
            Self::Owned { .. }
                | Self::Flows(_)
                | Self::DetailedFlows(_)
                | Self::Translations(_)
                | Self::Ended(_)
                | Self::Compare(_)
                | Self::Recall(_)
        );
        (reader.unread.is_empty() || !is_list).then_some(message)
    }
}

fn encode_list<T>(kind: u8, items: &[T], append: fn(&mut Vec<u8>, &T)) -> Vec<u8> {
    let mut bytes = vec![kind];
    for item in items {
        append(&mut bytes, item);
    }
    bytes
}

fn append_ended(bytes: &mut Vec<u8>, connection: &Established) {
    for end in [connection.client, connection.virtual_] {
        append_address(bytes, SocketAddr::new(end.address(), end.port()));
    }
}

fn append_flow(bytes: &mut Vec<u8>, flow: &ServiceFlow) {
    bytes.push(flow.protocol);
    for address in [flow.client, flow.service, flow.realserver, flow.source] {
        append_address(bytes, address);
    }
    bytes.extend(flow.timeout.to_be_bytes());
}

fn append_detailed_flow(bytes: &mut Vec<u8>, flow: &ServiceFlow) {
    append_flow(bytes, flow);
    let end = bytes.len() + DETAIL_BYTES;
    bytes.push(flow.is_closed.into());
    match flow.ftp {
        Some(FtpFlow::Control { offsets, expectation }) => {
            bytes.push(FTP_CONTROL);
            bytes.extend(offsets.into_iter().flatten().flat_map(u32::to_be_bytes));
            if let Some(expectation) = expectation {
                bytes.push(if expectation.is_active { FTP_ACTIVE } else { FTP_PASSIVE });
                bytes.extend(expectation.announced_port.to_be_bytes());
                bytes.extend(expectation.listening_port.to_be_bytes());
            }
        }
        Some(FtpFlow::Data { client, service }) => {
            bytes.push(FTP_DATA);
            append_address(bytes, client);
            append_address(bytes, service);
        }
        None => {}
    }
    // The padding also encodes `NO_FTP`, and the lack of an expectation.
    bytes.resize(end, 0);
}

fn append_address(bytes: &mut Vec<u8>, address: SocketAddr) {
    let ip = match address.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    bytes.extend(ip.octets());
    bytes.extend(address.port().to_be_bytes());
}

struct Reader<'a> {
    unread: &'a [u8],
}

impl Reader<'_> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (field, rest) = self.unread.split_first_chunk()?;
        self.unread = rest;
        Some(*field)
    }

    fn flag(&mut self) -> Option<bool> {
        let [byte] = self.array()?;
        Some(byte != 0)
    }

    /// Reads as many whole items as remain.
    fn list<T>(&mut self, item_bytes: usize, read: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = self.unread.len() / item_bytes;
        (0..count).map(|_| read(self)).collect()
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    fn flow(&mut self) -> Option<ServiceFlow> {
        let [protocol] = self.array()?;
        Some(ServiceFlow {
            protocol,
            client: self.socket_address()?,
            service: self.socket_address()?,
            realserver: self.socket_address()?,
            source: self.socket_address()?,
            timeout: self.array().map(u32::from_be_bytes)?,
            is_closed: false,
            ftp: None,
        })
    }

    fn detailed_flows(&mut self) -> Option<Vec<ServiceFlow>> {
        self.list(FLOW_BYTES + DETAIL_BYTES, Self::detailed_flow)
    }

    fn detailed_flow(&mut self) -> Option<ServiceFlow> {
        let flow = self.flow()?;
        let detail_bytes = self.array::<DETAIL_BYTES>()?;
        let mut details = Reader { unread: &detail_bytes };
        let [is_closed, role] = details.array()?;
        let ftp = match role {
            NO_FTP => None,
            FTP_CONTROL => {
                let mut offsets = [[0; 3]; 2];
                for offset in offsets.as_flattened_mut() {
                    *offset = u32::from_be_bytes(details.array()?);
                }
                Some(FtpFlow::Control { offsets, expectation: details.expectation() })
            }
            FTP_DATA => {
                Some(FtpFlow::Data { client: details.socket_address()?, service: details.socket_address()? })
            }
            _ => return None,
        };
        Some(ServiceFlow { is_closed: is_closed != 0, ftp, ..flow })
    }

    fn ended(&mut self) -> Option<Established> {
        let mut endpoint = || self.socket_address().and_then(|end| Endpoint::new(end.ip(), end.port()).ok());
        let client = endpoint()?;
        let virtual_ = endpoint()?;
        Some(Established { client, virtual_, realserver: virtual_ })
    }

    fn expectation(&mut self) -> Option<Expectation> {
        let [mode @ (FTP_PASSIVE | FTP_ACTIVE)] = self.array()? else { return None };
        Some(Expectation {
            is_active: mode == FTP_ACTIVE,
            announced_port: self.array().map(u16::from_be_bytes)?,
            listening_port: self.array().map(u16::from_be_bytes)?,
        })
    }

    fn socket_address(&mut self) -> Option<SocketAddr> {
        let ip = Ipv6Addr::from(self.array::<16>()?).to_canonical();
        Some(SocketAddr::new(ip, self.array().map(u16::from_be_bytes)?))
    }

    fn vips(&mut self) -> Option<Vec<VipId>> {
        let count = self.unread.len() / size_of::<u32>();
        (0..count.min(MAX_VIPS)).map(|_| self.vip()).collect()
    }

    fn vip(&mut self) -> Option<VipId> {
        self.array().map(u32::from_be_bytes).map(VipId::from_bits)
    }
}

#[cfg(test)]
mod tests {
    mod properties;

    use super::*;

    const EXPECTATION: Expectation =
        Expectation { is_active: true, announced_port: 2001, listening_port: 2000 };

    fn control(flow: ServiceFlow, expectation: Option<Expectation>) -> ServiceFlow {
        ServiceFlow {
            ftp: Some(FtpFlow::Control { offsets: [[1, 2, 3], [4, 5, u32::MAX]], expectation }),
            ..flow
        }
    }

    #[test]
    fn messages_are_read_as_they_were_written() {
        let vip = VipId::of("web");
        let to = NodeId::new(2).unwrap();
        let flow = |addresses: [&str; 4]| {
            let [client, service, realserver, source] = addresses.map(|address| address.parse().unwrap());
            ServiceFlow {
                protocol: 6,
                client,
                service,
                realserver,
                source,
                timeout: 900,
                is_closed: false,
                ftp: None,
            }
        };
        let flows = vec![
            flow(["192.0.2.1:1000", "192.0.2.2:80", "192.0.2.3:8080", "192.0.2.2:1001"]),
            flow(["[2001:db8::1]:1000", "[2001:db8::2]:80", "[2001:db8::3]:80", "[2001:db8::2]:1000"]),
        ];
        for message in [
            Message::Subscribe,
            Message::Records(vec![1, 2, 3]),
            Message::Records(Vec::new()),
            Message::Remaining(vec![1, 2, 3]),
            Message::Inventory(vec![1, 2, 3]),
            Message::Compare(vec![vip]),
            Message::CopyComplete,
            Message::CopyIncomplete,
            Message::Recall(vec![vip]),
            Message::Recalled(vec![1, 2, 3]),
            Message::Owned { total: 1204, vips: vec![vip, VipId::of("mail")] },
            Message::Owned { total: 0, vips: Vec::new() },
            Message::Synced(u64::MAX),
            Message::Active(7),
            Message::Local(7),
            Message::HandOver(vip),
            Message::HandedOver(vip),
            Message::Received { vip, connections: 7 },
            Message::Moved { vip, to, synced: 6, total: 7, is_lower_bound: false },
            Message::DetailedFlows(vec![
                ServiceFlow { is_closed: true, ..flows[0] },
                control(flows[0], None),
                control(flows[0], Some(EXPECTATION)),
                ServiceFlow {
                    ftp: Some(FtpFlow::Data { client: flows[1].client, service: flows[1].service }),
                    ..flows[1]
                },
            ]),
            Message::Translations(flows.clone()),
            Message::Flows(flows),
            Message::SubscribeSummaries,
            Message::Call,
            Message::UsageCall,
            Message::EndedCall,
            Message::KeyCall,
            Message::EncryptedCall,
            Message::OfferPoly1305,
            Message::UsePoly1305,
            Message::SubscribeReports,
            Message::ReportPart { is_last: true, part: vec![1] },
            Message::Part { is_last: true, part: vec![1, 2, 3] },
            Message::Part { is_last: false, part: Vec::new() },
        ] {
            let body = message.encode();
            assert_eq!(Message::decode(body.clone()), Some(message.clone()));
            let is_open = matches!(
                message,
                Message::Records(_)
                    | Message::Remaining(_)
                    | Message::Inventory(_)
                    | Message::Recalled(_)
                    | Message::Part { .. }
                    | Message::ReportPart { .. }
            );
            if !is_open {
                let is_list = matches!(
                    message,
                    Message::Owned { .. }
                        | Message::Flows(_)
                        | Message::DetailedFlows(_)
                        | Message::Translations(_)
                        | Message::Compare(_)
                        | Message::Recall(_)
                );
                assert_eq!(
                    Message::decode([&body[..], &[0]].concat()),
                    (!is_list).then(|| message.clone()),
                    "{message:?} with another byte"
                );
            }
            assert!(!Message::is_unknown(&body), "{message:?}");
            if body.len() > 1 && !is_open {
                assert_eq!(
                    Message::decode(body[..body.len() - 1].to_vec()),
                    None,
                    "{message:?} without its end"
                );
            }
        }
    }

    #[test]
    fn an_ended_connection_has_two_ends() {
        let client = "192.0.2.1:1000".parse().unwrap();
        let virtual_ = "192.0.2.2:80".parse().unwrap();
        let message = Message::Ended(vec![Established { client, virtual_, realserver: virtual_ }]);
        assert_eq!(Message::decode(message.encode()[..ENDED_BYTES].to_vec()), None);
        assert_eq!(Message::decode(message.encode()), Some(message));
    }

    #[test]
    fn a_lower_bound_is_a_field_at_the_end() {
        let moved = |is_lower_bound| Message::Moved {
            vip: VipId::of("web"),
            to: NodeId::new(2).unwrap(),
            synced: 6,
            total: 7,
            is_lower_bound,
        };
        assert!(moved(true).encode().starts_with(&moved(false).encode()));
        assert_eq!(Message::decode(moved(true).encode()), Some(moved(true)));
    }

    #[test]
    fn empty_and_unknown_messages_are_not_decoded() {
        assert_eq!(Message::decode(Vec::new()), None);
        assert_eq!(Message::decode(vec![KINDS]), None);
        assert!(Message::is_unknown(&[KINDS]));
    }
}
