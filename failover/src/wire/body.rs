//! The bodies of datagrams. A value has exactly one encoding. Readers refuse any other, but accept what later releases can add:
//! bytes after the known end, and the values marked with `+`.
//!
//! | hello   | bytes | value                                                            |
//! |---------|-------|------------------------------------------------------------------|
//! | `echo`  | 8     | the receiver's session, to which this responds; 0 in a request   |
//! | `token` | 8     | the token that the sender issues to that session; 0 in a request |
//!
//! From format level 4 on, an `echo` without a `token` is [`Hello::Duplicate`].
//!
//! | heartbeat        | bytes      | value                                                                         |
//! |------------------|------------|-------------------------------------------------------------------------------|
//! | `term`           | 8          |                                                                               |
//! | `leader`         | 1          | node, or 15 for none                                                          |
//! | `lease`          | 8          | nanoseconds                                                                   |
//! | `leaving`        | 1          | 0 or 1                                                                        |
//! | `not_ready`      | 1          | 0 ready, 1 `Ipvs`, 2 `Checks`, 3 `Hung`, 4 `Config`, 5 `Leases`, 6+ `Other`   |
//! | `config_digest`  | 8          |                                                                               |
//! | `peers_heard`    | 2          | one bit for each node, the lowest for the first                               |
//! | `pings`          | 1          |                                                                               |
//! | `realservers`    | 1          | 0 to 2                                                                        |
//! | `faults`         | 1+5n       | n; for each VIP (4), fault (1)                                                |
//! | `revision`       | 16         | of the placements: term (8), number (8)                                       |
//! | `placements`     | 1+6n       | n; for each VIP (4), owner or 15 (1), reason and its node or 15 (4 bits each) |
//! | `lease_requests` | 1+4n       | n; VIPs (4)                                                                   |
//! | `election`       | 1, 9 or 10 | kind (1); then, unless it is 0, term (8); then, if it is 2 or 4, node (1)     |
//! | `document`       | 29         | term (8), version (12), digest (8), committed (1)                             |
//! | `fail_count`     | 1 or 7     | 0 none; 1: VIP (4), count (2)                                                 |
//! | `wants_ack`      | 1          | 0 or 1                                                                        |
//! | `ack`            | 1 or 10+4n | 0 none; 1: sequence (8), n (1), VIPs (4)                                      |
//! | `routed_vips`    | 0 or 1+10n | n; for each VIP (4), advertised (1), serving (1), selection (4)               |
//! | `verdicts`       | 0 or 1+7n  | n; for each VIP (4), required (1), failing (1), unknown (1)                   |
//! | `coverage`       | 0 or 1+7n  | n; for each VIP (4), realservers (6 bits), deficits (9 × 2 bits, node 0 last) |
//! | `sightings`      | 0 or 5+5n  | heard (2), duplicates (2), n; for each node (1), boot (4)                     |
//! | `reachability`   | 0 or 2+5n  | usual (1), n; for each VIP (4), network and assignment (4 bits each)          |
//! | addresses        | 0 or 1     | 1 if the sender `lacks_committed_address`, otherwise 0                        |
//! | `is_sync_hung`   | 0 or 1     | 0 or 1; present together with `lacks`                                         |
//! | `lacks`          | 0 or n/4   | 2 bits for each placement, the lowest first: 0 none, 1 to 3 a [`Lack`]        |
//! | evidence         | 0 or 1+n   | of the usual `reachability`, and of each exception: 0 to 5, 6+ none           |
//!
//! | document message | bytes   | value                                                                        |
//! |------------------|---------|------------------------------------------------------------------------------|
//! | kind             | 1       | 0 `Propose`, 1 `FetchChunk`, 2 `Chunk`, 3 `Outcome`, 4+ dropped              |
//! | digest           | 8       | of the document                                                              |
//! | `Propose`        | 12      | base version                                                                 |
//! | `FetchChunk`     | 4       | offset                                                                       |
//! | `Chunk`          | 10+n    | length of the document (4), offset (4), n (2), bytes                         |
//! | `Outcome`        | 1 or 13 | 0 `Committed`; 1 `Conflict`: committed version (12); 2 `Invalid`; 3+ dropped |
//!
//! | fault |                  | reason  |                                                 | election |                  |
//! |-------|------------------|---------|-------------------------------------------------|----------|------------------|
//! | 0     | `LinkDown`       | 0       | `Unowned`                                       | 0        | none             |
//! | 1     | `AddressInUse`   | 1 to 4  | `Dead`, `Left`, `Standby`, `Connectivity`       | 1        | `PreVoteRequest` |
//! | 2     | `FailedTooOften` | 5 to 7  | `Preferred`, `Moved`, `NoCandidate`             | 2        | `PreVote`        |
//! | 3     | `NotConfigured`  | 8 to 15 | 8 + fault: `Fault`                              | 3        | `VoteRequest`    |
//! | 4     | `Monitor`        |         |                                                 | 4        | `Vote`           |
//! | 5     | `Follower`       |         |                                                 |          |                  |
//! | 6     | `NoInterface`    |         |                                                 |          |                  |
//! | 7+    | `Other`          |         |                                                 |          |                  |
//!
//! A network is 0 `Lost`, 1 `Silent`, 2 `Recovering`, 3 or 5+ `Unknown`, or 4 `Reached`. An assignment is 0 `Failed`, 1 `Pending`, or
//! 2+ `Holds`.
//!
//! Reasons 1 to 4 and 8 to 15 have a node. Lists have at most [`MAX_VIPS`] items, and placements are sorted by VIP. A version
//! is three numbers of 4 bytes. A chunk has 1 to [`CHUNK_BYTES`] bytes and lies within its document, which has 1 to
//! [`MAX_BYTES`].
//!
//! Empty lists after `ack` are left out at the end. The first releases refuse a heartbeat with routed VIPs, and any `Other` value.
//! Therefore `Other` is written as the known value with the most similar effect.

use std::time::Duration;

use super::MAX_BODY_BYTES;
use super::reader::{Reader, Result, WireError};
use crate::boot_id::BootId;
use crate::cib::{Digest, DocumentId, MAX_BYTES, Version};
use crate::coverage::{Coverage, Deficit};
use crate::message::{
    Ack, CHUNK_BYTES, DocumentMessage, ElectionMessage, FailCount, Heartbeat, NodeStatus, ProposalOutcome,
    ReplicaStatus, Sightings,
};
use crate::reachability::{Assignment, Evidence, Network, Reachabilities, Reachability};
use crate::types::{
    Connectivity, Lack, MAX_VIPS, NodeId, NotReady, Placement, PlacementReason, PlacementRevision,
    Placements, RoutedVip, Term, VipFault, VipId,
};
use crate::verdicts::Verdicts;

const NO_NODE: u8 = 15;

/// The bytes that one VIP can take in a heartbeat: a fault, a placement, a lease request and an acknowledgement.
const VIP_BYTES: usize = 5 + 6 + 4 + 4;
const ROUTED_VIP_BYTES: usize = 10;
const VERDICTS_BYTES: usize = 7;
const COVERAGE_BYTES: usize = 7;
const SIGHTINGS_BYTES: usize = 5;
const BOOT_BYTES: usize = 5;
const REACHABILITY_BYTES: usize = 2;
const EXCEPTION_BYTES: usize = 5;
const LACKS_PER_BYTE: usize = 4;
/// The fields after `ack` up to `lacks_committed_address`, with empty lists.
const EMPTY_ADDITIONS_BYTES: usize = 3 + SIGHTINGS_BYTES + REACHABILITY_BYTES + 1;
pub(super) const MAX_HEARTBEAT_BYTES: usize = 107 + VIP_BYTES * MAX_VIPS;
// A cluster has at most `MAX_VIPS` VIPs, and a routed one is in no other list. So the longest heartbeat has no routed VIPs.
const _: () = assert!(ROUTED_VIP_BYTES < VIP_BYTES);
pub(super) const MAX_DOCUMENT_MESSAGE_BYTES: usize = 19 + CHUNK_BYTES;

/// A handshake datagram, by which a node gets the anti-replay token for its session from a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hello {
    Request,
    Response {
        /// The peer's session id, echoed from its handshake request or from its message without a valid token. Never 0.
        echo: u64,
        /// The anti-replay token that the peer must put into the messages of its session. Never 0.
        token: u64,
    },
    /// The session `echo` is refused, because another machine runs as the same node.
    Duplicate {
        echo: u64,
    },
}

pub(super) fn write_hello(hello: Hello) -> Vec<u8> {
    let (echo, token) = match hello {
        Hello::Request => (0, 0),
        Hello::Response { echo, token } => (echo, token),
        Hello::Duplicate { echo } => (echo, 0),
    };
    [echo.to_be_bytes(), token.to_be_bytes()].concat()
}

pub(super) fn read_hello(reader: &mut Reader<'_>) -> Result<Hello> {
    match (reader.u64()?, reader.u64()?) {
        (0, 0) => Ok(Hello::Request),
        (0, _) => Err(WireError::Malformed),
        (echo, 0) => Ok(Hello::Duplicate { echo }),
        (echo, token) => Ok(Hello::Response { echo, token }),
    }
}

pub(super) fn write_heartbeat(heartbeat: &Heartbeat) -> Vec<u8> {
    let Heartbeat {
        term,
        leader,
        lease,
        status,
        placements,
        lease_requests,
        election,
        document,
        fail_count,
        wants_ack,
        ack,
    } = heartbeat;
    let mut out = Vec::with_capacity(MAX_HEARTBEAT_BYTES);
    out.extend(term.0.to_be_bytes());
    out.push(optional_node_byte(*leader));
    out.extend(u64::try_from(lease.as_nanos()).unwrap_or(u64::MAX).to_be_bytes());
    write_status(&mut out, status);
    out.extend(placements.revision.term.0.to_be_bytes());
    out.extend(placements.revision.number.to_be_bytes());
    write_list(&mut out, &placements.vips, write_placement);
    write_list(&mut out, lease_requests, write_vip);
    write_election(&mut out, *election);
    write_replica_status(&mut out, document);
    out.push(fail_count.is_some().into());
    if let Some(FailCount { vip, count }) = fail_count {
        write_vip(&mut out, *vip);
        out.extend(count.to_be_bytes());
    }
    out.push((*wants_ack).into());
    out.push(ack.is_some().into());
    if let Some(Ack { sequence, vips }) = ack {
        out.extend(sequence.to_be_bytes());
        write_list(&mut out, vips, write_vip);
    }
    write_additions(&mut out, status, placements);
    out
}

pub(super) fn read_heartbeat(reader: &mut Reader<'_>) -> Result<Heartbeat> {
    let mut heartbeat = Heartbeat {
        term: Term(reader.u64()?),
        leader: optional_node(reader.u8()?)?,
        lease: Duration::from_nanos(reader.u64()?),
        status: read_status(reader)?,
        placements: read_placements(reader)?,
        lease_requests: reader.list(Reader::vip)?,
        election: read_election(reader)?,
        document: read_replica_status(reader)?,
        fail_count: reader.optional(|reader| Ok(FailCount { vip: reader.vip()?, count: reader.u16()? }))?,
        wants_ack: reader.bool()?,
        ack: reader
            .optional(|reader| Ok(Ack { sequence: reader.u64()?, vips: reader.list(Reader::vip)? }))?,
    };

    if !reader.0.is_empty() {
        heartbeat.status.routed_vips = reader.list(read_routed_vip)?;
    }
    if !reader.0.is_empty() {
        heartbeat.status.verdicts = reader.list(read_verdicts)?;
    }
    if !reader.0.is_empty() {
        heartbeat.status.coverage = reader.list(read_coverage)?;
    }
    if !reader.0.is_empty() {
        heartbeat.status.sightings = read_sightings(reader)?;
    }
    if !reader.0.is_empty() {
        heartbeat.status.reachability = read_reachabilities(reader)?;
    }
    if !reader.0.is_empty() {
        heartbeat.status.lacks_committed_address = reader.bool()?;
    }
    if !reader.0.is_empty() {
        heartbeat.status.is_sync_hung = reader.bool()?;
        heartbeat.status.lacks = read_lacks(reader, &heartbeat.placements)?;
    }
    if !reader.0.is_empty() {
        read_evidence(reader, &mut heartbeat.status.reachability)?;
    }
    Ok(heartbeat)
}

fn write_status(out: &mut Vec<u8>, status: &NodeStatus) {
    out.push(status.leaving.into());
    out.push(match status.not_ready {
        None => 0,
        Some(NotReady::Ipvs | NotReady::Other) => 1,
        Some(NotReady::Checks) => 2,
        Some(NotReady::Hung) => 3,
        Some(NotReady::Config) => 4,
        Some(NotReady::Leases) => 5,
    });
    out.extend(status.config_digest.to_be_bytes());
    out.extend(status.peers_heard.bits().to_be_bytes());
    out.extend([status.connectivity.pings, status.connectivity.realservers]);
    write_list(out, &status.faults, |out, (vip, fault)| {
        write_vip(out, vip);
        out.push(fault_byte(fault));
    });
}

fn read_status(reader: &mut Reader<'_>) -> Result<NodeStatus> {
    Ok(NodeStatus {
        leaving: reader.bool()?,
        not_ready: match reader.u8()? {
            0 => None,
            1 => Some(NotReady::Ipvs),
            2 => Some(NotReady::Checks),
            3 => Some(NotReady::Hung),
            4 => Some(NotReady::Config),
            5 => Some(NotReady::Leases),
            _ => Some(NotReady::Other),
        },
        config_digest: reader.u64()?,
        peers_heard: reader.nodes()?,
        connectivity: match (reader.u8()?, reader.u8()?) {
            (pings, realservers @ 0..=2) => Connectivity { pings, realservers },
            _ => return Err(WireError::Malformed),
        },
        faults: reader.list(|reader| Ok((reader.vip()?, fault(reader.u8()?))))?,
        routed_vips: Vec::new(),
        verdicts: Vec::new(),
        coverage: Vec::new(),
        sightings: Sightings::default(),
        lacks_committed_address: false,
        is_sync_hung: false,
        lacks: Vec::new(),
        reachability: Reachabilities::default(),
    })
}

/// Writes the lists after `ack`, as far as they fit into the datagram. They fit except for moments: during a rolling reload that replaces
/// VIPs, a heartbeat can list both the old and the new VIPs. With more than 50 VIPs, verdicts can also displace a part of the coverage.
/// The later fields get the room that is left.
///
/// Room is reserved for `lacks_committed_address`: without that flag, a peer would yield an address that this node does not serve. So is
/// room for `lacks`. The room is missing only if a node reports faults for nearly all of 64 VIPs, and at the same time requests and grants
/// them.
fn write_additions(out: &mut Vec<u8>, status: &NodeStatus, placements: &Placements) {
    fn fitting<T>(list: &[T], start: usize, limit: usize, item_bytes: usize) -> &[T] {
        list.get(..limit.saturating_sub(start + 1) / item_bytes).unwrap_or(list)
    }

    let room = MAX_BODY_BYTES.saturating_sub(out.len());
    let lacks = lack_bytes(&status.lacks, placements);
    let with_lacks = EMPTY_ADDITIONS_BYTES + 1 + lacks.len();
    let has_evidence = status.reachability.has_evidence();
    let has_lacks =
        (has_evidence || status.is_sync_hung || lacks.iter().any(|byte| *byte != 0)) && with_lacks <= room;
    let has_addresses = has_lacks || (status.lacks_committed_address && EMPTY_ADDITIONS_BYTES <= room);
    let limit = match (has_lacks, has_addresses) {
        (true, _) => MAX_BODY_BYTES - with_lacks,
        (false, true) => MAX_BODY_BYTES - EMPTY_ADDITIONS_BYTES,
        (false, false) => MAX_BODY_BYTES,
    };

    let routed = fitting(&status.routed_vips, out.len(), limit, ROUTED_VIP_BYTES);
    let routed_end = out.len() + 1 + routed.len() * ROUTED_VIP_BYTES;
    let verdicts = fitting(&status.verdicts, routed_end, limit, VERDICTS_BYTES);
    let verdicts_end = routed_end + 1 + verdicts.len() * VERDICTS_BYTES;
    let coverage = fitting(&status.coverage, verdicts_end, limit, COVERAGE_BYTES);
    let coverage_end = verdicts_end + 1 + coverage.len() * COVERAGE_BYTES;
    let sightings_end = coverage_end + SIGHTINGS_BYTES + status.sightings.boots.len() * BOOT_BYTES;
    let sightings = if sightings_end <= limit { &status.sightings } else { &Sightings::default() };
    let end = sightings_end + REACHABILITY_BYTES + status.reachability.exceptions.len() * EXCEPTION_BYTES;
    let reachability = if end <= limit { &status.reachability } else { &Reachabilities::default() };

    // The reader knows a field by its position, so an empty field is written if a later one follows.
    let has_reachability = has_addresses || *reachability != Reachabilities::default();
    let has_sightings = has_reachability || *sightings != Sightings::default();
    let has_coverage = has_sightings || !coverage.is_empty();
    let has_verdicts = has_coverage || !verdicts.is_empty();
    let has_routed = has_verdicts || !routed.is_empty();

    if has_routed {
        write_list(out, routed, write_routed_vip);
    }
    if has_verdicts {
        write_list(out, verdicts, write_verdicts);
    }
    if has_coverage {
        write_list(out, coverage, write_coverage);
    }
    if has_sightings {
        write_sightings(out, sightings);
    }
    if has_reachability {
        write_reachabilities(out, reachability);
    }
    if has_addresses {
        out.push(status.lacks_committed_address.into());
    }
    if has_lacks {
        out.push(status.is_sync_hung.into());
        out.extend(lacks);
    }
    if has_lacks && reachability.has_evidence() && out.len() + reachability.values().count() <= MAX_BODY_BYTES
    {
        out.extend(reachability.values().map(|value| value.evidence as u8));
    }
}

fn read_evidence(
    reader: &mut Reader<'_>,
    Reachabilities { usual, exceptions }: &mut Reachabilities,
) -> Result<()> {
    for value in [usual].into_iter().chain(exceptions.iter_mut().map(|(_, value)| value)) {
        value.evidence = Evidence::from_repr(reader.u8()?).unwrap_or_default();
    }
    Ok(())
}

/// Encodes the lack of each placed VIP in two bits. A fault of all VIPs would leave no room for a list with their ids.
fn lack_bytes(lacks: &[(VipId, Lack)], placements: &Placements) -> Vec<u8> {
    let bits = |placement: &Placement| Lack::find(lacks, placement.vip).map_or(0, |lack| lack as u8);
    let byte =
        |placements: &[Placement]| placements.iter().rfold(0, |byte, placement| byte << 2 | bits(placement));
    placements.vips.chunks(LACKS_PER_BYTE).map(byte).collect()
}

fn read_lacks(reader: &mut Reader<'_>, placements: &Placements) -> Result<Vec<(VipId, Lack)>> {
    let mut lacks = Vec::new();
    for placements in placements.vips.chunks(LACKS_PER_BYTE) {
        let mut byte = reader.u8()?;
        for placement in placements {
            lacks.extend(Lack::from_repr(byte & 3).map(|lack| (placement.vip, lack)));
            byte >>= 2;
        }
        if byte != 0 {
            return Err(WireError::Malformed);
        }
    }
    Ok(lacks)
}

fn write_reachabilities(out: &mut Vec<u8>, Reachabilities { usual, exceptions }: &Reachabilities) {
    out.push(reachability_byte(*usual));
    write_list(out, exceptions, |out, (vip, reachability)| {
        write_vip(out, vip);
        out.push(reachability_byte(reachability));
    });
}

fn read_reachabilities(reader: &mut Reader<'_>) -> Result<Reachabilities> {
    Ok(Reachabilities {
        usual: reachability(reader.u8()?),
        exceptions: reader.list(|reader| Ok((reader.vip()?, reachability(reader.u8()?))))?,
    })
}

const fn reachability_byte(Reachability { network, assignment, .. }: Reachability) -> u8 {
    (network as u8) << 4 | assignment as u8
}

fn reachability(byte: u8) -> Reachability {
    Reachability {
        network: Network::from_repr(byte >> 4).unwrap_or_default(),
        assignment: Assignment::from_repr(byte & 15).unwrap_or_default(),
        evidence: Evidence::None,
    }
}

fn write_sightings(out: &mut Vec<u8>, Sightings { heard, duplicates, boots }: &Sightings) {
    out.extend(heard.bits().to_be_bytes());
    out.extend(duplicates.bits().to_be_bytes());
    write_list(out, boots, |out, (node, boot)| {
        out.push(node.byte());
        out.extend(boot.0.to_be_bytes());
    });
}

fn read_sightings(reader: &mut Reader<'_>) -> Result<Sightings> {
    Ok(Sightings {
        heard: reader.nodes()?,
        duplicates: reader.nodes()?,
        boots: reader.list(|reader| Ok((reader.node()?, BootId(reader.u32()?))))?,
    })
}

fn write_verdicts(out: &mut Vec<u8>, Verdicts { vip, required, failing, unknown }: Verdicts) {
    write_vip(out, vip);
    out.extend([required, failing, unknown]);
}

fn read_verdicts(reader: &mut Reader<'_>) -> Result<Verdicts> {
    Ok(Verdicts { vip: reader.vip()?, required: reader.u8()?, failing: reader.u8()?, unknown: reader.u8()? })
}

fn write_coverage(out: &mut Vec<u8>, Coverage { vip, realservers, deficits }: Coverage) {
    write_vip(out, vip);
    let bits = deficits.into_iter().rfold(u32::from(realservers), |bits, deficit| bits << 2 | deficit as u32);
    let [_, bytes @ ..] = bits.to_be_bytes();
    out.extend(bytes);
}

fn read_coverage(reader: &mut Reader<'_>) -> Result<Coverage> {
    let vip = reader.vip()?;
    let mut bits = u32::from(reader.u8()?) << 16 | u32::from(reader.u16()?);
    let deficits = std::array::from_fn(|_| {
        let deficit = Deficit::from_repr((bits & 3) as u8).unwrap_or_default();
        bits >>= 2;
        deficit
    });
    match u8::try_from(bits) {
        Ok(realservers @ 0..=2) => Ok(Coverage { vip, realservers, deficits }),
        _ => Err(WireError::Malformed),
    }
}

fn write_routed_vip(out: &mut Vec<u8>, RoutedVip { vip, advertised, serving, selection }: RoutedVip) {
    write_vip(out, vip);
    out.extend([advertised.into(), serving]);
    out.extend(selection.to_be_bytes());
}

fn read_routed_vip(reader: &mut Reader<'_>) -> Result<RoutedVip> {
    Ok(RoutedVip {
        vip: reader.vip()?,
        advertised: reader.bool()?,
        serving: reader.u8()?,
        selection: reader.u32()?,
    })
}

fn read_placements(reader: &mut Reader<'_>) -> Result<Placements> {
    let revision = PlacementRevision { term: Term(reader.u64()?), number: reader.u64()? };
    let vips = reader.list(read_placement)?;
    let is_sorted = vips.is_sorted_by(|one, next| one.vip < next.vip);
    if is_sorted { Ok(Placements { revision, vips }) } else { Err(WireError::Malformed) }
}

fn write_placement(out: &mut Vec<u8>, placement: Placement) {
    write_vip(out, placement.vip);
    out.push(optional_node_byte(placement.owner));
    let (reason, node) = match placement.reason {
        PlacementReason::Unowned => (0, None),
        PlacementReason::Dead(node) => (1, Some(node)),
        PlacementReason::Left(node) => (2, Some(node)),
        PlacementReason::Standby(node) => (3, Some(node)),
        PlacementReason::Connectivity(node) => (4, Some(node)),
        PlacementReason::Preferred => (5, None),
        PlacementReason::Moved => (6, None),
        PlacementReason::NoCandidate => (7, None),
        PlacementReason::Fault(node, fault) => (8 + fault_byte(fault), Some(node)),
    };
    out.push(reason << 4 | optional_node_byte(node));
}

fn read_placement(reader: &mut Reader<'_>) -> Result<Placement> {
    let vip = reader.vip()?;
    let owner = optional_node(reader.u8()?)?;
    let byte = reader.u8()?;
    let reason = match (byte >> 4, optional_node(byte & 15)?) {
        (0, None) => PlacementReason::Unowned,
        (1, Some(node)) => PlacementReason::Dead(node),
        (2, Some(node)) => PlacementReason::Left(node),
        (3, Some(node)) => PlacementReason::Standby(node),
        (4, Some(node)) => PlacementReason::Connectivity(node),
        (5, None) => PlacementReason::Preferred,
        (6, None) => PlacementReason::Moved,
        (7, None) => PlacementReason::NoCandidate,
        (reason @ 8.., Some(node)) => PlacementReason::Fault(node, fault(reason - 8)),
        _ => return Err(WireError::Malformed),
    };
    Ok(Placement { vip, owner, reason })
}

const fn fault_byte(fault: VipFault) -> u8 {
    match fault {
        VipFault::LinkDown => 0,
        // Nodes relay placements, which can contain a fault of a later release. `Other` is written as `AddressInUse`, which makes the next
        // owner probe the addresses.
        VipFault::AddressInUse | VipFault::Other => 1,
        VipFault::FailedTooOften => 2,
        VipFault::NotConfigured => 3,
        VipFault::Monitor => 4,
        VipFault::Follower => 5,
        VipFault::NoInterface => 6,
    }
}

const fn fault(byte: u8) -> VipFault {
    match byte {
        0 => VipFault::LinkDown,
        1 => VipFault::AddressInUse,
        2 => VipFault::FailedTooOften,
        3 => VipFault::NotConfigured,
        4 => VipFault::Monitor,
        5 => VipFault::Follower,
        6 => VipFault::NoInterface,
        _ => VipFault::Other,
    }
}

fn write_election(out: &mut Vec<u8>, message: Option<ElectionMessage>) {
    let (kind, term, node) = match message {
        None => return out.push(0),
        Some(ElectionMessage::PreVoteRequest(term)) => (1, term, None),
        Some(ElectionMessage::PreVote(term, node)) => (2, term, Some(node)),
        Some(ElectionMessage::VoteRequest(term)) => (3, term, None),
        Some(ElectionMessage::Vote(term, node)) => (4, term, Some(node)),
    };
    out.push(kind);
    out.extend(term.0.to_be_bytes());
    out.extend(node.map(NodeId::byte));
}

fn read_election(reader: &mut Reader<'_>) -> Result<Option<ElectionMessage>> {
    Ok(Some(match reader.u8()? {
        0 => return Ok(None),
        1 => ElectionMessage::PreVoteRequest(Term(reader.u64()?)),
        2 => ElectionMessage::PreVote(Term(reader.u64()?), reader.node()?),
        3 => ElectionMessage::VoteRequest(Term(reader.u64()?)),
        4 => ElectionMessage::Vote(Term(reader.u64()?), reader.node()?),
        _ => return Err(WireError::Malformed),
    }))
}

fn write_replica_status(out: &mut Vec<u8>, status: &ReplicaStatus) {
    out.extend(status.id.term.0.to_be_bytes());
    write_version(out, status.id.version);
    out.extend(status.digest.bits().to_be_bytes());
    out.push(status.committed.into());
}

fn read_replica_status(reader: &mut Reader<'_>) -> Result<ReplicaStatus> {
    let id = DocumentId { term: Term(reader.u64()?), version: read_version(reader)? };
    Ok(ReplicaStatus { id, digest: read_digest(reader)?, committed: reader.bool()? })
}

pub(super) fn write_document_message(message: &DocumentMessage) -> Vec<u8> {
    let mut out = Vec::with_capacity(MAX_DOCUMENT_MESSAGE_BYTES);
    let (kind, digest) = match message {
        DocumentMessage::Propose { digest, .. } => (0, digest),
        DocumentMessage::FetchChunk { digest, .. } => (1, digest),
        DocumentMessage::Chunk { digest, .. } => (2, digest),
        DocumentMessage::Outcome { digest, .. } => (3, digest),
    };
    out.push(kind);
    out.extend(digest.bits().to_be_bytes());
    match message {
        DocumentMessage::Propose { base, .. } => write_version(&mut out, *base),
        DocumentMessage::FetchChunk { offset, .. } => out.extend(offset.to_be_bytes()),
        DocumentMessage::Chunk { length, offset, bytes, .. } => {
            out.extend(length.to_be_bytes());
            out.extend(offset.to_be_bytes());
            out.extend(u16::try_from(bytes.len()).unwrap_or(u16::MAX).to_be_bytes());
            out.extend(bytes);
        }
        DocumentMessage::Outcome { outcome: ProposalOutcome::Committed, .. } => out.push(0),
        DocumentMessage::Outcome { outcome: ProposalOutcome::Conflict(version), .. } => {
            out.push(1);
            write_version(&mut out, *version);
        }
        DocumentMessage::Outcome { outcome: ProposalOutcome::Invalid, .. } => out.push(2),
    }
    out
}

pub(super) fn read_document_message(reader: &mut Reader<'_>) -> Result<DocumentMessage> {
    let kind = reader.u8()?;
    let digest = read_digest(reader)?;
    Ok(match kind {
        0 => DocumentMessage::Propose { base: read_version(reader)?, digest },
        1 => DocumentMessage::FetchChunk { digest, offset: reader.u32()? },
        2 => read_chunk(digest, reader)?,
        3 => {
            let outcome = match reader.u8()? {
                0 => ProposalOutcome::Committed,
                1 => ProposalOutcome::Conflict(read_version(reader)?),
                2 => ProposalOutcome::Invalid,
                later => return Err(WireError::FutureKind(later)),
            };
            DocumentMessage::Outcome { digest, outcome }
        }
        later => return Err(WireError::FutureKind(later)),
    })
}

fn read_chunk(digest: Digest, reader: &mut Reader<'_>) -> Result<DocumentMessage> {
    let length = reader.u32()?;
    let offset = reader.u32()?;
    let count = reader.u16()?;
    let is_valid = length.checked_sub(count.into()).is_some_and(|last| offset <= last)
        && (1..=CHUNK_BYTES).contains(&count.into())
        && usize::try_from(length).is_ok_and(|length| length <= MAX_BYTES);
    if !is_valid {
        return Err(WireError::Malformed);
    }
    let bytes = reader.bytes(count.into())?.to_vec();
    Ok(DocumentMessage::Chunk { digest, length, offset, bytes })
}

fn write_version(out: &mut Vec<u8>, version: Version) {
    let Version { admin_epoch, epoch, num_updates } = version;
    for number in [admin_epoch, epoch, num_updates] {
        out.extend(number.to_be_bytes());
    }
}

fn read_version(reader: &mut Reader<'_>) -> Result<Version> {
    Ok(Version { admin_epoch: reader.u32()?, epoch: reader.u32()?, num_updates: reader.u32()? })
}

fn read_digest(reader: &mut Reader<'_>) -> Result<Digest> {
    reader.u64().map(Digest::from_bits)
}

fn write_list<T: Copy>(out: &mut Vec<u8>, items: &[T], write: impl Fn(&mut Vec<u8>, T)) {
    out.push(u8::try_from(items.len()).unwrap_or(u8::MAX));
    for item in items {
        write(out, *item);
    }
}

fn write_vip(out: &mut Vec<u8>, vip: VipId) {
    out.extend(vip.bits().to_be_bytes());
}

fn optional_node_byte(node: Option<NodeId>) -> u8 {
    node.map_or(NO_NODE, NodeId::byte)
}

fn optional_node(byte: u8) -> Result<Option<NodeId>> {
    match byte {
        NO_NODE => Ok(None),
        index => NodeId::new(index.into()).map(Some).ok_or(WireError::UnknownNode),
    }
}
