//! Announces the VIPs again to realservers that were unreachable when a VIP arrived. With NAT, their gateway is a VIP, and they would send
//! their replies to its former owner.

use std::time::Duration;

use failover::core::LeaseState;

use super::ClusterMember;
use super::forwarding::uses_nat;
use crate::cluster::{Command, now};
use crate::config::Config;

/// A new owner announces a VIP for so long. A realserver that fails later has heard an announcement.
const SERIES: Duration = Duration::from_secs(10);

impl ClusterMember {
    /// Call this when a realserver passes its checks after an `outage`.
    pub(in crate::director) fn announce_after(&self, outage: Duration, config: &Config) {
        let report = self.handle.report.borrow();
        let was_missed =
            |lease| matches!(lease, LeaseState::Held { since, .. } if now() < since + SERIES + outage);
        if report.view.vips.iter().any(|vip| was_missed(vip.lease)) && config.services.iter().any(uses_nat) {
            self.handle.send(Command::Announce);
        }
    }
}
