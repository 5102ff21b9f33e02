//! Where clients reach a service, and the IPVS services that this needs.

use std::net::IpAddr;
use std::num::NonZeroU32;

use ipvs::{Endpoint, Family, Protocol, ServiceId};
use toml::de::DeValue;

use super::ports::{self, Collision, Marks, PortGroup, Ports, TakenPorts};
use crate::diagnostic::Span;
use crate::reading::section::{At, Section, Unique};
use crate::reading::value::{self, wrong_type};
use crate::report::{Fault, Reported};
use crate::tables::vip::VipIndex;

const FAMILIES: [(&str, Family); 2] = [("ipv4", Family::V4), ("ipv6", Family::V6)];

/// The fields of the same names in [`VirtualService`](super::VirtualService).
#[derive(Default)]
pub(super) struct Addresses {
    pub(super) ids: Vec<ServiceId>,
    pub(super) first_ids: Vec<ServiceId>,
    pub(super) ports: Ports,
    pub(super) marks: Marks,
}

/// Reads the addresses of services, and checks that no two services share a port or a mark.
pub(super) struct AddressReader {
    marks: Unique<ServiceId>,
    ports: TakenPorts,
}

impl AddressReader {
    pub(super) fn new() -> Self {
        Self { marks: Unique::new(), ports: TakenPorts::default() }
    }

    pub(super) fn read(
        &mut self,
        section: &Section<'_>,
        vips: &VipIndex<'_>,
        protocols: Result<Vec<Protocol>, Reported>,
    ) -> Result<Addresses, Reported> {
        let target = target(section, vips);
        let has_address = section.raw_text("address") != Some(NO_ADDRESS);
        let ranges = ports::ranges(section, has_address);

        let At { value: target, span } = target?;
        let addresses = match target {
            Target::Mark { mark, family } => {
                let id = ServiceId::Mark { mark, family };
                self.marks
                    .claim(id, span)
                    .map_err(|earlier| report_collision(section, span, Collision { id, earlier }))?;
                return Ok(Addresses { ids: vec![id], first_ids: vec![id], ..Addresses::default() });
            }
            Target::Addresses(addresses) => addresses,
        };

        let ports = Ports { ranges: ranges?, protocols: protocols? };
        let takes_all_ports = ports.first() == 0;
        if takes_all_ports && ports.protocols.len() > 1 && !addresses.is_empty() {
            let what = "a service for several protocols must name its ports";
            return Err(section.problems.add(
                section.key_or_table_span("protocol"),
                what,
                "write port = \"1-65535\" for all ports",
            ));
        }
        self.claim_ports(section, span, &addresses, &ports)
    }

    /// Claims `ports` at each address, and derives the IPVS services.
    fn claim_ports(
        &mut self,
        section: &Section<'_>,
        span: Span,
        addresses: &[IpAddr],
        ports: &Ports,
    ) -> Result<Addresses, Reported> {
        let is_persistent = section.get("persistent").is_some();
        let needs_mark = ports.needs_mark(is_persistent);
        let mut claimed = Addresses::default();
        let mut outcome = Ok(());
        for &address in addresses {
            if let Err(invalid) = Endpoint::new(address, 0) {
                outcome = Err(section.problems.add(span, invalid.to_string(), "use the IPv4 address"));
                continue;
            }
            let group = PortGroup { address, ports: ports.clone() };
            if let Err(collision) = self.ports.claim(&group, span) {
                outcome = Err(report_collision(section, span, collision));
                continue;
            }

            claimed.first_ids.extend(group.starts().next());
            // A service without addresses has no ports.
            claimed.ports.clone_from(ports);
            if !needs_mark {
                claimed.ids.extend(group.at(ports.each()));
            } else if let Some(id) = self.claim_free_mark(&group, span) {
                claimed.ids.push(id);
                claimed.marks.insert(id, group);
            }
        }
        outcome?;
        Ok(claimed)
    }

    fn claim_free_mark(&mut self, group: &PortGroup, span: Span) -> Option<ServiceId> {
        group.marks().find(|id| self.marks.claim(*id, span).is_ok())
    }
}

fn report_collision(section: &Section<'_>, span: Span, collision: Collision) -> Reported {
    let what = format!("there is already a service for {}", collision.id);
    let help = "use another address, port, protocol or mark, or merge the two services";
    section.problems.add_collision(span, collision.earlier, what, help)
}

fn target(section: &Section<'_>, vips: &VipIndex<'_>) -> Result<At<Target>, Reported> {
    let mut key_spans: Vec<Span> =
        ["vip", "address", "fwmark"].into_iter().filter_map(|key| section.key_span(key)).collect();
    key_spans.sort_unstable();
    match *key_spans.as_slice() {
        [] => {
            let what = "[[service]] has no address";
            let help = "add vip = \"NAME\" with the name of a [[vip]], or `address`, or `fwmark`";
            return Err(section.missing_one_of(&["vip", "address", "fwmark"], what, help));
        }
        [_] => {}
        [first, .., last] => {
            let what = "a service can have only one of `vip`, `address` and `fwmark`";
            return Err(section.problems.add_collision(last, first, what, "keep one of them"));
        }
    }

    let mark = section.optional_at("fwmark", mark);
    let family = section.optional_at("family", value::word(&FAMILIES));
    if let Some(At { value: mark, span }) = mark? {
        let family = family?.map_or(Family::V4, |at| at.value);
        let value = Target::Mark { mark, family };
        return Ok(At { value, span });
    }
    if let Some(family) = family? {
        let what = "only a service with `fwmark` needs a family";
        return Err(section.problems.add(
            family.span,
            what,
            "remove it, because the address determines the family",
        ));
    }

    let address = |value: &DeValue<'_>| match value.as_str() {
        Some(NO_ADDRESS) => Ok(Target::Addresses(Vec::new())),
        _ => value::address(value).map(|address| Target::Addresses(vec![address])),
    };
    if let Some(target) = section.optional_at("address", address)? {
        return Ok(target);
    }
    let vip = section.required_at("vip", "", |value| value::text(value, "write the name of a [[vip]]"))?;
    let addresses = vips.addresses_of(section, vip)?;
    Ok(At { value: Target::Addresses(addresses), span: vip.span })
}

/// The value of `address` if lvsd only checks the realservers.
pub(super) const NO_ADDRESS: &str = "none";

/// What a service matches: destination addresses or a firewall mark.
enum Target {
    /// The service's addresses; empty if lvsd only checks the realservers.
    Addresses(Vec<IpAddr>),
    Mark {
        mark: NonZeroU32,
        family: Family,
    },
}

fn mark(value: &DeValue<'_>) -> Result<NonZeroU32, Fault> {
    const HELP: &str = "use a number from 1 to 4294967295, or one like 0x10";
    let number = match value {
        DeValue::Integer(number) => u32::from_str_radix(number.as_str(), number.radix()),
        DeValue::String(text) => match text.strip_prefix("0x") {
            Some(digits) => u32::from_str_radix(digits, 16),
            None => text.parse(),
        },
        other => return Err(Fault::new(wrong_type("an integer", other), HELP)),
    };
    let mark = number.ok().and_then(NonZeroU32::new);
    mark.ok_or_else(|| Fault::new("this is not a valid firewall mark", HELP))
}
