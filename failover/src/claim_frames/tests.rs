use std::time::Duration;

use super::*;
use crate::claim::{AddressDigest, Service, Stake, Tenure};
use crate::types::{MAX_VIPS, VipId};

const MAC: [u8; 6] = [2, 0, 0, 0, 0, 21];
const SENDER: SenderTag = SenderTag(0x0102_0304);
/// The Ethernet and IPv6 headers, which a raw socket leaves out.
const HEADERS: usize = 14 + 40;

fn claim(vips: usize) -> Claim {
    let stake = Stake { tenure: Tenure::Held, service: Service::Impaired };
    Claim {
        lease: Duration::from_secs(1),
        addresses: AddressDigest(0x0a0b_0c0d),
        is_unicast: false,
        hears_broadcasts: true,
        is_enforced: true,
        vips: (1..).map(|id| (VipId::from_bits(id), stake)).take(vips).collect(),
    }
}

fn request(source: &str, gateway: &str) -> Request {
    Request { mac: MAC, source: source.parse().unwrap(), gateway: gateway.parse().unwrap() }
}

#[test]
fn the_claim_of_one_vip_fits_into_the_padding_of_an_ordinary_request() {
    let frame = request("192.0.2.21", "192.0.2.1").frame(SENDER, &claim(1), None).unwrap();
    let (arp, padding) = frame.split_at(OFFSET_IN_ARP.into());
    assert_eq!(arp, Arp::request(MAC, [192, 0, 2, 21].into(), [192, 0, 2, 1].into()).broadcast());
    assert_eq!(padding, [1, 2, 3, 4, 3, 232, 10, 11, 12, 13, 6, 1, 0, 0, 0, 1, 6]);
}

#[test]
fn claims_of_both_families_are_read_as_they_were_written() {
    for vips in [0, 1, MAX_VIPS] {
        let expected = Some(Received::Claim { sender: SENDER, mac: MAC, claim: claim(vips) });
        let mut frame = request("192.0.2.21", "192.0.2.1").frame(SENDER, &claim(vips), Some([2; 6])).unwrap();
        assert_eq!(frame[..6], [2; 6]);
        frame.extend([0; 6]);
        assert_eq!(Received::from_arp(&frame), expected);

        let frame = request("fe80::21", "fe80::1").frame(SENDER, &claim(vips), None).unwrap();
        assert_eq!(frame[..6], [0x33, 0x33, 0, 0, 0, 1]);
        assert_eq!(frame[HEADERS + usize::from(OFFSET_IN_SOLICITATION)..][..4], [1, 2, 3, 4]);
        assert_eq!(Received::from_icmpv6(&frame[HEADERS..]), expected);
    }
}

#[test]
fn a_truncated_claim_is_none() {
    let frame = request("192.0.2.21", "192.0.2.1").frame(SENDER, &claim(2), None).unwrap();
    for length in 0..frame.len() {
        assert_eq!(Received::from_arp(&frame[..length]), None, "{length}");
    }
}
