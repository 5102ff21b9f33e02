//! Converts primitives and groups of IP address resources to VIPs.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use failover::Score;
use failover::cib::Resource;
use ipnet::{IpNet, ip_mask_to_prefix};

use super::{Reader, name, only, score};
use crate::xml::parse::{Element, Fault, RESOURCES, tag};
use crate::xml::settings::Settings;

const ADDRESS_AGENTS: &[&str] = &["IPaddr", "IPaddr2", "IPv6addr"];

/// The parameters of an IP address resource. The resource agent derives a missing prefix length or interface from the routing table.
pub(crate) struct Address {
    /// The byte offset of the IP address resource in `cib.xml`.
    pub(crate) offset: usize,
    pub(crate) ip: IpAddr,
    pub(crate) prefix: Option<u8>,
    pub(crate) interface: Option<String>,
}

/// The resource meta attributes that have an equivalent in lvsd.
#[derive(Clone, Copy, Default)]
pub(super) struct Meta {
    pub(super) stickiness: Option<Score>,
    migration_threshold: Option<u32>,
    failure_timeout: Option<Duration>,
}

impl Reader {
    pub(super) fn resource_defaults(&mut self, element: Element<'_>) -> Result<(), Fault> {
        let mut settings = Settings::of(element);
        self.take(&mut settings, "target_role", only("started"))?;
        self.defaults = self.meta(&mut settings, self.defaults)?;
        self.finish(settings);
        Ok(())
    }

    fn meta(&mut self, settings: &mut Settings<'_>, defaults: Meta) -> Result<Meta, Fault> {
        self.take(settings, "is_managed", only("true"))?;
        let stickiness = self.take(settings, "resource_stickiness", score)?.or(defaults.stickiness);
        if !self.is_lenient {
            // `lvsd cib` takes `migration_threshold` and `failure_timeout` from `lvsd.toml`.
            return Ok(Meta { stickiness, ..defaults });
        }
        // Values outside lvsd's ranges stay unconsumed, so that `finish` reports them.
        let threshold = settings.take_if("migration_threshold", |text| {
            text.parse().ok().filter(|count| (1..=1000).contains(count))
        });
        Ok(Meta {
            stickiness,
            migration_threshold: threshold.or(defaults.migration_threshold),
            failure_timeout: settings.take_if("failure_timeout", time).or(defaults.failure_timeout),
        })
    }

    pub(super) fn resource(&mut self, resource: Element<'_>) -> Result<(), Fault> {
        let mut settings = Settings::of(resource);
        let name = settings.require("id", name)?;
        let parts: Vec<_> = resource.descendants().filter(|part| RESOURCES.contains(&tag(*part))).collect();
        let ids = parts
            .iter()
            .map(|part| Settings::of(*part).require("id", self::name))
            .collect::<Result<Vec<_>, _>>()?;
        // `None` marks a known resource that is not a VIP. The entries are replaced below if the resource has an address.
        self.vips.extend(ids.iter().map(|id| (id.clone(), None)));

        let mut addresses = Vec::new();
        let mut members = 0;
        for (&part, id) in parts.iter().zip(&ids).filter(|(part, _)| part.has_tag_name("primitive")) {
            members += 1;
            let kind = part.attribute("type").unwrap_or_default();
            // Only address agents in a primitive or group become VIPs. A clone cannot, because it is active on several nodes.
            if !["primitive", "group"].contains(&tag(resource)) || !ADDRESS_AGENTS.contains(&kind) {
                let advice = if kind == "ldirectord" {
                    "import its ldirectord.cf together with this file"
                } else {
                    "lvsd moves only addresses"
                };
                self.ignore(part, format!("resource {id} is ignored"), advice);
                continue;
            }
            let has_operations = |child: &Element<'_>| {
                child.has_tag_name("operations") && child.children().any(|operation| operation.is_element())
            };
            if let Some(operations) = part.children().find(has_operations) {
                let advice = "left out: lvsd restores an address at once, and moves it after `migration_threshold` failures";
                self.lose(operations, format!("operations of {id}"), advice);
            }
            if part == resource {
                addresses.push(address(&mut settings)?);
            } else {
                let mut member_settings = Settings::of(part);
                addresses.push(address(&mut member_settings)?);
                self.finish(member_settings);
            }
        }
        let Some(first) = addresses.first() else { return Ok(()) };

        self.take(&mut settings, "collocated", only("true"))?;
        settings.take("target_role", only("started"))?;
        let meta = self.meta(&mut settings, self.defaults)?;
        let member_stickiness = meta.stickiness.unwrap_or_default();
        let total_stickiness =
            Score::new(member_stickiness.get().saturating_mul(self.dialect.stickiness_factor(members)));
        let net = |address: &Address| {
            address
                .prefix
                .and_then(|prefix| IpNet::new(address.ip, prefix).ok())
                .unwrap_or_else(|| address.ip.into())
        };
        self.imported.cib.declaration.vips.push(Resource {
            name: name.clone(),
            interface: first.interface.clone().unwrap_or_else(|| "eth0".to_owned()),
            addresses: addresses.iter().map(|address| net(address).to_string()).collect(),
            prefer: BTreeMap::new(),
            stickiness: settings.take("lvsd_stickiness", score)?.unwrap_or(total_stickiness),
            // 3 failures and 600 s are the defaults of `lvsd.toml`.
            migration_threshold: meta.migration_threshold.unwrap_or(3),
            failure_timeout: meta.failure_timeout.unwrap_or(Duration::from_secs(600)),
            preempt_delay: Duration::ZERO,
            ..Resource::default()
        });
        self.finish(settings);
        self.vips.extend(ids.into_iter().map(|id| (id, Some(name.clone()))));
        self.places.insert(name.clone(), resource.range().start);
        self.addresses.insert(name, addresses);
        Ok(())
    }
}

/// Reads a time of Pacemaker, such as `60`, `60s` or `5min`.
fn time(text: &str) -> Option<Duration> {
    let text = text.replace("min", "m").replace("sec", "s");
    let time = text.parse().map(Duration::from_secs).ok().or_else(|| config::parse_duration(&text))?;
    (Duration::from_secs(1)..=Duration::from_hours(31 * 24)).contains(&time).then_some(time)
}

/// Reads a netmask of the agent `IPaddr`: `24` or `255.255.255.0`.
pub(crate) fn prefix_length(mask: &str) -> Option<u8> {
    mask.parse().ok().or_else(|| ip_mask_to_prefix(mask.parse().ok()?).ok())
}

fn address(settings: &mut Settings<'_>) -> Result<Address, Fault> {
    // Consume the attributes that name the agent, so that `finish` does not report them.
    for name in ["class", "provider", "type"] {
        settings.take(name, Some)?;
    }
    let mask = settings.take("cidr_netmask", prefix_length)?.or(settings.take("netmask", prefix_length)?);
    let parse = |text: &str| {
        if let Some(net) = config::address::network(text) {
            return Some((net.addr(), Some(net.prefix_len())));
        }
        let address = text.parse().ok()?;
        let is_valid = IpNet::new(address, mask.unwrap_or(0)).is_ok();
        is_valid.then_some((address, mask))
    };
    let (address, prefix) =
        settings.require(if settings.has("ipv6addr") { "ipv6addr" } else { "ip" }, parse)?;
    // An interface may have a label: eth0:1.
    let interface = settings.take("nic", |nic| nic.split(':').next())?.map(str::to_owned);
    Ok(Address { offset: settings.element.range().start, ip: address, prefix, interface })
}
