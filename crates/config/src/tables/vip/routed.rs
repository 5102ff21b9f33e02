//! `[[vip]]` with `routed = true`: virtual addresses that all directors serve at the same time.

use std::net::IpAddr;
use std::time::Duration;

use toml::de::DeValue;

use crate::reading::name::Name;
use crate::reading::section::Section;
use crate::reading::value;
use crate::report::{Fault, Reported, quoted};

/// The keys of `[[vip]]` that a routed VIP accepts. All other keys apply only to failover VIPs.
const KEYS: [&str; 5] = ["name", "addresses", "routed", "withdraw_delay", "redundancy_timeout"];

/// The default time in which routers learn that a route was withdrawn.
const DEFAULT_WITHDRAW_DELAY: Duration = Duration::from_secs(5);

/// Virtual addresses to which each director advertises a route. Routers distribute the packets over the directors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutedVip {
    /// The VIP's name, unique among routed and failover VIPs.
    pub name: Name,
    /// The VIP's addresses; never empty. No VIP address appears twice in a file.
    pub addresses: Vec<IpAddr>,
    /// How long a director accepts packets after it has withdrawn the routes.
    pub withdraw_delay: Duration,
    /// How long absent nodes may leave the VIP without redundancy before the status has a problem.
    pub redundancy_timeout: Option<Duration>,
}

/// Reads the keys of a routed VIP except for `name` and `addresses`.
pub(crate) fn routed_vip(
    section: &Section<'_>,
    name: Result<Name, Reported>,
    addresses: Result<Vec<IpAddr>, Reported>,
) -> Result<RoutedVip, Reported> {
    let mut outcome = Ok(());
    for key in section.schema.keys.iter().filter(|key| !KEYS.contains(key)) {
        if let Some(span) = section.key_span(key) {
            let what = format!(
                "`{key}` applies only to a VIP with one owner, but with routed = true all directors \
                 serve it and announce it to routers"
            );
            outcome = Err(section.problems.add(span, what, "remove it, or remove `routed`"));
        }
    }
    let redundancy_timeout = section.optional("redundancy_timeout", value::duration_or_never);
    let withdraw_delay = section.optional("withdraw_delay", value::duration_between("0s", "60s"));
    let withdraw_delay = withdraw_delay?.unwrap_or(DEFAULT_WITHDRAW_DELAY);
    outcome?;
    Ok(RoutedVip {
        name: name?,
        addresses: addresses?,
        withdraw_delay,
        redundancy_timeout: redundancy_timeout?.flatten(),
    })
}

/// Reads an address of a routed VIP, optionally with the host prefix /32 or /128.
pub(crate) fn host_address(value: &DeValue<'_>) -> Result<IpAddr, Fault> {
    const HELP: &str = "write \"192.0.2.1/32\" or \"2001:db8::1/128\"";
    let text = value::text(value, HELP)?;
    let address = match text.split_once('/') {
        None => text,
        Some((address, "32")) if !address.contains(':') => address,
        Some((address, "128")) if address.contains(':') => address,
        Some((address, _)) => {
            let what = format!("{} is a network, but a routed VIP needs single addresses", quoted(text));
            let length = if address.contains(':') { 128 } else { 32 };
            return Err(Fault::new(what, format!("write \"{address}/{length}\"")));
        }
    };
    value::client_address(value::parse_address(address)?)
}
