//! What conntrack knows about FTP.
//!
//! IPVS schedules only the control connection. Netfilter's helper reads the addresses in its commands, replaces them, and translates the
//! data connections. Unlike the module `ip_vs_ftp`, this works with source NAT, at any port, and for single services.

pub mod expectations;
pub mod log;

use std::io;
use std::net::SocketAddr;

use config::IpProtocol;
use netlink_packet_core::parse_u32_be;

use super::{CTA_TUPLE_MASTER, attribute, nested, parse_tuple, tuple};
use crate::netlink::malformed;
use expectations::Expectation;

const CTA_HELP: u16 = 5;
const CTA_HELP_NAME: u16 = 1;
/// `CTA_SEQ_ADJ_ORIG` and `CTA_SEQ_ADJ_REPLY`
const CTA_SEQ_ADJ: [u16; 2] = [15, 16];
const HELPER: &[u8] = b"ftp\0";

/// The role of a connection in an FTP session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FtpFlow {
    Control {
        /// A replaced address can have another length, which shifts all later sequence numbers. For each direction: the sequence number
        /// of the last replacement, and the offsets before and after it.
        offsets: [[u32; 3]; 2],
        /// The helper keeps only the latest expectation of a session.
        expectation: Option<Expectation>,
    },
    /// A transfer of the control connection between these addresses.
    Data { client: SocketAddr, service: SocketAddr },
}

impl FtpFlow {
    /// Reads the attributes of a conntrack entry. The expected connections of other helpers also count as `Data`.
    pub(super) fn parse(attributes: &[u8]) -> io::Result<Option<Self>> {
        if let Some(master) = attribute(attributes, CTA_TUPLE_MASTER)? {
            return Ok(parse_tuple(master)?
                .map(|(_, control)| Self::Data { client: control.source, service: control.destination }));
        }
        let helper = attribute(attributes, CTA_HELP)?.unwrap_or_default();
        if attribute(helper, CTA_HELP_NAME)? != Some(HELPER) {
            return Ok(None);
        }
        let mut directions = [[0; 3]; 2];
        for (kind, values) in CTA_SEQ_ADJ.into_iter().zip(&mut directions) {
            let parts = attribute(attributes, kind)?.unwrap_or_default();
            for (kind, value) in (1..).zip(values) {
                *value = attribute(parts, kind)?.map_or(Ok(0), parse_u32_be).map_err(malformed)?;
            }
        }
        Ok(Some(Self::Control { offsets: directions, expectation: None }))
    }

    /// The further attributes of the request that creates the entry. The control connection must exist before its transfers.
    pub(super) fn attributes(self) -> io::Result<Vec<u8>> {
        match self {
            Self::Data { client, service } => {
                tuple(CTA_TUPLE_MASTER, IpProtocol::Tcp.number(), client, service)
            }
            Self::Control { offsets: directions, .. } => {
                let mut attributes = nested(CTA_HELP, &[(CTA_HELP_NAME, HELPER)])?;
                for (kind, values) in CTA_SEQ_ADJ.into_iter().zip(directions) {
                    attributes.extend(offsets(kind, values)?);
                }
                Ok(attributes)
            }
        }
    }

    /// The attributes that update `known` in each direction in which this control connection has a later replacement.
    pub(super) fn later_offsets(self, known: Self) -> io::Result<Vec<u8>> {
        let mut attributes = Vec::new();
        let Self::Control { offsets: directions, .. } = self else { return Ok(attributes) };
        let Self::Control { offsets: known, .. } = known else { return Ok(attributes) };
        for ((kind, values), known) in CTA_SEQ_ADJ.into_iter().zip(directions).zip(known) {
            let Some(position) = last_replacement(values) else { continue };
            if last_replacement(known).is_none_or(|former| position.wrapping_sub(former).cast_signed() > 0) {
                attributes.extend(offsets(kind, values)?);
            }
        }
        Ok(attributes)
    }
}

/// Equal offsets mean that nothing has shifted the sequence numbers, as in the kernel's `nf_ct_seqadj_set`.
fn last_replacement([position, before, after]: [u32; 3]) -> Option<u32> {
    (before != after).then_some(position)
}

fn offsets(kind: u16, values: [u32; 3]) -> io::Result<Vec<u8>> {
    let [position, before, after] = values.map(u32::to_be_bytes);
    nested(kind, &[(1, &position), (2, &before), (3, &after)])
}
