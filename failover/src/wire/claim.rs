//! The encoding of a [`Claim`]. With one VIP, it fits into the padding of an ARP frame.
//!
//! | field       | bytes | value                                                             |
//! |-------------|-------|-------------------------------------------------------------------|
//! | sender      | 4     | the [`SenderTag`]                                                 |
//! | `lease`     | 2     | milliseconds, rounded up                                          |
//! | `addresses` | 4     |                                                                   |
//! | flags       | 1     | 1 `is_unicast`, 2 `hears_broadcasts`, 4 `is_enforced`             |
//! | `vips`      | 1+5n  | n; for each VIP (4), a byte: service × 4 + tenure, each 0 to 2    |
//!
//! Readers ignore other flags, and bytes after the list. Claims are not signed: any host can forge ARP for a VIP anyway.

use std::time::Duration;

use super::reader::{Reader, Result, WireError};
use crate::claim::{AddressDigest, Claim, SenderTag, Service, Stake, Tenure};
use crate::types::MAX_VIPS;

const IS_UNICAST: u8 = 1;
const HEARS_BROADCASTS: u8 = 2;
const IS_ENFORCED: u8 = 4;

#[must_use]
pub fn encode_claim(sender: SenderTag, claim: &Claim) -> Vec<u8> {
    let flag = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    // The longest `deadtime` is 60 s.
    let lease = u16::try_from(claim.lease.as_micros().div_ceil(1000)).unwrap_or(u16::MAX);
    let vips = claim.vips.get(..MAX_VIPS).unwrap_or(&claim.vips);

    let mut out = Vec::new();
    out.extend(sender.0.to_be_bytes());
    out.extend(lease.to_be_bytes());
    out.extend(claim.addresses.0.to_be_bytes());
    out.push(
        flag(claim.is_unicast, IS_UNICAST)
            | flag(claim.hears_broadcasts, HEARS_BROADCASTS)
            | flag(claim.is_enforced, IS_ENFORCED),
    );
    out.push(u8::try_from(vips.len()).unwrap_or(u8::MAX));
    for (vip, stake) in vips {
        out.extend(vip.bits().to_be_bytes());
        out.push((stake.service as u8) << 2 | stake.tenure as u8);
    }
    out
}

pub fn decode_claim(bytes: &[u8]) -> Result<(SenderTag, Claim)> {
    let mut reader = Reader(bytes);
    let sender = SenderTag(reader.u32()?);
    let lease = Duration::from_millis(reader.u16()?.into());
    let addresses = AddressDigest(reader.u32()?);
    let flags = reader.u8()?;
    let claim = Claim {
        lease,
        addresses,
        is_unicast: flags & IS_UNICAST != 0,
        hears_broadcasts: flags & HEARS_BROADCASTS != 0,
        is_enforced: flags & IS_ENFORCED != 0,
        vips: reader.list(|reader| Ok((reader.vip()?, read_stake(reader.u8()?)?)))?,
    };
    Ok((sender, claim))
}

fn read_stake(byte: u8) -> Result<Stake> {
    let tenure = Tenure::from_repr(byte & 3).ok_or(WireError::Malformed)?;
    let service = Service::from_repr(byte >> 2 & 3).ok_or(WireError::Malformed)?;
    Ok(Stake { tenure, service })
}
