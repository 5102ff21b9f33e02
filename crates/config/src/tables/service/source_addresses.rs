//! `source_addresses`: the addresses that realservers see with `source_nat`.

use std::net::IpAddr;

use ipvs::ServiceId;
use toml::de::DeValue;

use super::has_address;
use crate::reading::section::{Section, one_or_many, read_all};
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
    let moves_with_service =
        |address| endpoint.is_some_and(|endpoint| vips.are_together(endpoint.address(), address));
    let source = |value: &DeValue<'_>| {
        let address = value::address(value)?;
        if !source_nat {
            return Err(Fault::new("`source_addresses` needs source NAT", "add source_nat = true"));
        }
        if moves_with_service(address) || has_address(ids, address) {
            return Ok(address);
        }
        let help = "add it to `addresses` of the service's [[vip]], or of a [[vip]] that is `with` that one";
        Err(Fault::new(format!("{address} is not an address of this service"), help))
    };
    let values = section.get("source_addresses").map_or_default(one_or_many);
    read_all(section.problems, values, source)
}
