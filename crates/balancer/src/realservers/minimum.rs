//! `lvsd realserver drain --keep`: refuses an override that would leave a service with too few realservers.

use std::time::Instant;

use config::text::operand;
use config::{Config, Name, VirtualService};
use jiff::Timestamp;

use super::capacity::Capacity;
use super::health::HealthTracker;
use super::overrides::{Override, Overrides};

#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "service {service}: {left} of its realservers would serve, but --keep needs {minimum}; nothing was changed. Try again when \
     more are up and enabled; `lvsd explain service {}` lists them",
    operand(.service)
)]
pub struct TooFew {
    service: Name,
    left: usize,
    minimum: usize,
}

/// The condition of one command. It owns its data, so that it can be tested again with each version of the cluster's document.
pub struct Minimum {
    count: usize,
    new: Overrides,
    /// The services that the command affects.
    services: Vec<VirtualService>,
    health: HealthTracker,
    /// The overrides that only this director has.
    local: Overrides,
}

impl Minimum {
    #[must_use]
    pub fn new(
        count: usize,
        new: &[Override],
        config: &Config,
        health: &HealthTracker,
        local: Overrides,
    ) -> Self {
        let new: Overrides = new.iter().cloned().collect();
        let services: Vec<_> =
            config.services.iter().filter(|service| new.affects(service)).cloned().collect();
        Self { count, new, health: health.restricted_to(&services), services, local }
    }

    /// Tests the condition with these overrides of the cluster.
    pub fn check(&self, shared: &Overrides) -> Result<(), TooFew> {
        let mut overrides = self.local.with(shared, Timestamp::now());
        // The command follows all overrides that the cluster has stored meanwhile.
        let at = Some(overrides.next_time(Timestamp::now()));
        for new in self.new.iter() {
            overrides.set(Override { at, ..new.clone() });
        }
        let mut health = self.health.clone();
        health.update(Instant::now(), &self.services, &overrides);
        for service in &self.services {
            for left in Capacity::of(service, &self.new, &health).map(|capacity| capacity.others_up) {
                if left < self.count {
                    return Err(TooFew { service: service.name.clone(), left, minimum: self.count });
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_counts_if_it_would_serve() {
        for (min_serving, expected) in [(0, Err(1)), (2, Ok(()))] {
            let text = format!(
                "[[service]]\nname = 'web'\naddress = '192.0.2.1'\nport = 80\nforward = 'nat'\nmonitor = 'none'\n\
                 min_serving = {min_serving}\nrealservers = ['10.0.0.1', '10.0.0.2', '10.0.0.3']"
            );
            let mut config = Config::parse("lvsd.toml".as_ref(), text.as_bytes()).unwrap();
            config.services[0].realservers[2].priority = 1;
            let drain = r#"{ "realserver": "10.0.0.1", "action": "drain", "is_local": false }"#;
            let drain = serde_json::from_str(drain).unwrap();
            let health = HealthTracker::default();
            let minimum = Minimum::new(2, &[drain], &config, &health, Overrides::default());
            assert_eq!(minimum.check(&Overrides::default()).map_err(|it| it.left), expected);
        }
    }
}
