//! `source_addresses`: the addresses that realservers see with `source_nat`.

use std::net::IpAddr;

use ipvs::ServiceId;
use toml::de::DeValue;

use super::has_address;
use crate::reading::section::{self, Section, collect_all, one_or_many};
use crate::reading::value;
use crate::report::{Fault, Reported};
use crate::tables::vip::VipIndex;

/// Reads `source_addresses` of a service. Only addresses that move with the service bring the replies to its director.
pub(super) fn read(
    section: &Section<'_>,
    source_nat: bool,
    ids: &[ServiceId],
    vips: &VipIndex<'_>,
) -> Result<Vec<IpAddr>, Reported> {
    let endpoint = ids.first().and_then(|id| id.endpoint());
    let moves_along = |address| endpoint.is_some_and(|own| vips.are_together(own.address(), address));
    let source = |value: &DeValue<'_>| match value::address(value)? {
        _ if !source_nat => Err(Fault::new("`source_addresses` needs source NAT", "add source_nat = true")),
        address if moves_along(address) || has_address(ids, address) => Ok(address),
        address => Err(Fault::new(
            format!("{address} is not an address of this service"),
            "add it to `addresses` of the service's [[vip]], or of a [[vip]] that is `with` that one",
        )),
    };
    let values = section.get("source_addresses").map(one_or_many).unwrap_or_default();
    collect_all(values.iter().map(|value| section::read(section.problems, value, source).map(|at| at.value)))
}
