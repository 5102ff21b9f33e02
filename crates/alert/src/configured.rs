//! What deliveries need of the configuration.

use std::collections::HashMap;
use std::sync::Arc;

use config::{Config, Name};

use super::message::Origin;
use super::recipient::Recipient;

#[derive(Debug, Default)]
pub(super) struct Configured {
    cluster: Option<Name>,
    pub(super) recipients: Vec<Recipient>,
    /// The mon hostgroup of each service, by service name.
    pub(super) groups: HashMap<Name, Name>,
}

impl Configured {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            cluster: config.cluster.as_ref().map(|cluster| cluster.name.clone()),
            recipients: config
                .alerts
                .iter()
                .flat_map(|alert| Recipient::all(&Arc::new(alert.clone())))
                .collect(),
            groups: config
                .services
                .iter()
                .map(|service| (service.name.clone(), service.group.clone()))
                .collect(),
        }
    }

    pub(super) fn origin<'a>(&'a self, node: &'a str) -> Origin<'a> {
        Origin { node, cluster: self.cluster.as_ref().map(Name::as_str) }
    }

    /// Looks up the recipient of a queued message in this configuration. `None` if a reload has removed the recipient.
    pub(super) fn current(&self, former: &Recipient) -> Option<Recipient> {
        former.successor(&self.recipients).cloned()
    }
}
