//! How services with the scheduler `mh` assign clients to realservers.
//!
//! The kernel's lookup table depends on the order of the realservers, and must be the same on all directors. A plan therefore adds
//! realservers again where that restores their order.

use std::collections::BTreeMap;

use config::Name;
use ipvs::{Maglev, ServiceId, Table};

use super::plan::Plan;
use super::state::HashWeights;

impl Plan {
    /// A line of text for each `mh` service in which the new configuration moves clients to other realservers, with their share.
    #[must_use]
    pub fn moved_clients(&self) -> Vec<String> {
        let mut services: BTreeMap<&Name, Vec<usize>> = BTreeMap::new();
        for (&id, info) in &self.desired.services {
            if self.before.table.get(&id) == self.desired.table.get(&id)
                && self.state.hash_weights.get(&id) == self.desired.hash_weights.get(&id)
            {
                continue;
            }
            let before = maglev(id, &self.before.table, &self.state.hash_weights);
            let after = maglev(id, &self.desired.table, &self.desired.hash_weights);
            if let (Some(before), Some(after)) = (before, after) {
                services.entry(&info.name).or_default().push(before.moved_clients(&after));
            }
        }

        let mut lines = Vec::new();
        for (name, shares) in services {
            // The average over the IPVS services, converted from ten-thousandths and rounded up.
            let per_mille = shares.iter().sum::<usize>().div_ceil(10 * shares.len());
            if per_mille > 0 {
                let percent = format!("{}.{}", per_mille / 10, per_mille % 10);
                lines.push(format!("service {name}: {percent} % of clients get another realserver"));
            }
        }
        lines
    }
}

fn maglev(id: ServiceId, table: &Table, hash_weights: &HashWeights) -> Option<Maglev> {
    let entry = table.get(&id).filter(|entry| entry.service.uses_maglev())?;
    Some(Maglev::new(id, entry, hash_weights.get(&id).unwrap_or(&BTreeMap::new())))
}
