//! The frames with the claims of a pair, which any host in the network can send.

use failover::claim_frames::Received;
use failover::wire::{decode_claim, encode_claim};

/// Reads `frame` as ARP and as neighbour discovery. A claim must survive being written again. Returns whether the frame has a claim.
pub fn check(frame: &[u8]) -> bool {
    let received = Received::from_arp(frame).or_else(|| Received::from_icmpv6(frame));
    let Some(Received::Claim { sender, claim, .. }) = received else { return false };
    assert_eq!(decode_claim(&encode_claim(sender, &claim)), Ok((sender, claim)), "{frame:?}");
    true
}
