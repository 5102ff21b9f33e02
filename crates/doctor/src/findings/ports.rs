//! Reports the services whose source NAT runs out of ports.

use config::{Config, SOURCE_PORTS};
use kernel::nat::conntrack::ports::{EXHAUSTED, SCARCE};
use status::{Code, Finding, Service};
use support::object::Object;

use super::edit;

/// The early warning, which changes no exit status.
pub(crate) fn scarce(config: &Config, service: &Service) -> Option<Finding> {
    finding(config, service, |used| (SCARCE..EXHAUSTED).contains(&used))
}

#[must_use]
pub fn exhausted(config: &Config, service: &Service) -> Option<Finding> {
    finding(config, service, |used| used >= EXHAUSTED)
}

fn finding(config: &Config, service: &Service, is_reported: fn(u32) -> bool) -> Option<Finding> {
    let fullest = service.realservers.iter().max_by_key(|realserver| realserver.source_ports_used)?;
    let used = fullest.source_ports_used.filter(|used| is_reported(*used))?;
    let what = format!(
        "source NAT uses {}% of its ports towards {}; add addresses to the VIP and to source_addresses, \
         as in docs/runbooks/source-ports.md",
        used.saturating_mul(100) / SOURCE_PORTS,
        fullest.name
    );
    Some(Code::SourcePorts.finding(Object::Service(service.name.clone()), what, edit(config)))
}

#[cfg(test)]
mod tests {
    use status::sample::rich;

    use super::*;

    #[test]
    fn a_warning_precedes_the_problem() {
        let config = Config::default();
        let mut service = rich().services.remove(0);
        for (used, is_scarce, is_exhausted) in
            [(51_000, false, false), (52_000, true, false), (SOURCE_PORTS, false, true)]
        {
            service.realservers[0].source_ports_used = Some(used);
            assert_eq!(scarce(&config, &service).is_some(), is_scarce, "{used}");
            assert_eq!(exhausted(&config, &service).is_some(), is_exhausted, "{used}");
        }
    }
}
