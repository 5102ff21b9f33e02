//! The order of services and destinations in listings.
//!
//! ipvsadm compares 32-bit numbers by subtraction and ignores overflows. So 192.168.0.1 comes before 10.0.0.1, and
//! the order is not transitive. Only the same comparison with the same algorithm, glibc's merge sort, gives the same
//! result.

use std::net::IpAddr;

use ipvs::{DestinationListing, Endpoint, Family, ServiceId, ServiceListing};
use itertools::Itertools;

pub(super) fn services(services: &[ServiceListing]) -> Vec<&ServiceListing> {
    sorted(&services.iter().collect::<Vec<_>>(), &|left, right| service_difference(left.id, right.id))
}

pub(super) fn destinations(destinations: &[DestinationListing]) -> Vec<&DestinationListing> {
    sorted(&destinations.iter().collect::<Vec<_>>(), &|left, right| {
        endpoint_difference(left.endpoint, right.endpoint)
    })
}

fn service_difference(left: ServiceId, right: ServiceId) -> i32 {
    let mark = |id| match id {
        ServiceId::Mark { mark, .. } => mark.get(),
        ServiceId::Address { .. } => 0,
    };
    let family = |id: ServiceId| i32::from(id.family() == Family::V6);
    let difference =
        first_nonzero([wrapping_difference(mark(left), mark(right)), family(left) - family(right)]);
    match (left, right) {
        (
            ServiceId::Address { protocol, endpoint },
            ServiceId::Address { protocol: other_protocol, endpoint: other_endpoint },
        ) => first_nonzero([
            difference,
            i32::from(protocol.number()) - i32::from(other_protocol.number()),
            endpoint_difference(endpoint, other_endpoint),
        ]),
        _ => difference,
    }
}

/// Compares addresses, then ports. The family of `left` decides how many words of the addresses count.
fn endpoint_difference(left: Endpoint, right: Endpoint) -> i32 {
    let left_words = words(left.address());
    let right_words = words(right.address());
    let significant = match left.family() {
        Family::V4 => 1,
        Family::V6 => 4,
    };
    let address = left_words
        .into_iter()
        .zip(right_words)
        .take(significant)
        .map(|(left, right)| wrapping_difference(left, right));
    let port = i32::from(left.port()) - i32::from(right.port());
    first_nonzero(address.chain([port]))
}

fn first_nonzero(differences: impl IntoIterator<Item = i32>) -> i32 {
    differences.into_iter().find(|&difference| difference != 0).unwrap_or(0)
}

fn wrapping_difference(left: u32, right: u32) -> i32 {
    left.wrapping_sub(right).cast_signed()
}

fn words(address: IpAddr) -> [u32; 4] {
    match address {
        IpAddr::V4(v4) => [v4.to_bits(), 0, 0, 0],
        IpAddr::V6(v6) =>
        {
            #[expect(clippy::cast_possible_truncation, reason = "one word of four is meant")]
            [96, 64, 32, 0].map(|shift| (v6.to_bits() >> shift) as u32)
        }
    }
}

/// A stable top-down merge sort like glibc's. With an odd length, the left half is the shorter half.
fn sorted<'a, T>(items: &[&'a T], difference: &impl Fn(&T, &T) -> i32) -> Vec<&'a T> {
    if items.len() < 2 {
        return items.to_vec();
    }
    let (left, right) = items.split_at(items.len() / 2);
    let left = sorted(left, difference);
    let right = sorted(right, difference);
    left.into_iter().merge_by(right, |first, second| difference(first, second) <= 0).collect()
}
