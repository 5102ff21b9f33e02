//! Remembers which other hosts use the addresses of VIPs on this machine.

use std::collections::BTreeMap;
use std::net::IpAddr;

use jiff::Timestamp;

use crate::kernel::neighbour::MacAddr;

#[derive(Debug, Default)]
pub struct Conflicts(BTreeMap<IpAddr, Conflict>);

#[derive(Clone, Copy, Debug)]
struct Conflict {
    /// The MAC address of the conflicting host and the start of the conflict, while the conflict lasts.
    current: Option<(MacAddr, Timestamp)>,
    /// How often a conflict has begun.
    count: u64,
}

impl Conflicts {
    /// Records the observed address conflicts, and returns the new conflicts among them.
    pub(super) fn update(
        &mut self,
        observed: &BTreeMap<IpAddr, MacAddr>,
        now: Timestamp,
    ) -> BTreeMap<IpAddr, MacAddr> {
        for (address, conflict) in &mut self.0 {
            conflict.current = conflict.current.filter(|(mac, _)| observed.get(address) == Some(mac));
        }
        let mut new = BTreeMap::new();
        for (&address, &mac) in observed {
            let conflict = self.0.entry(address).or_insert(Conflict { current: None, count: 0 });
            if conflict.current.is_none() {
                *conflict = Conflict { current: Some((mac, now)), count: conflict.count + 1 };
                new.insert(address, mac);
            }
        }
        new
    }

    /// The other host that uses this address now, and since when.
    #[must_use]
    pub fn current(&self, address: IpAddr) -> Option<(MacAddr, Timestamp)> {
        self.0.get(&address)?.current
    }

    #[must_use]
    pub fn count(&self, address: IpAddr) -> u64 {
        self.0.get(&address).map_or(0, |conflict| conflict.count)
    }
}
