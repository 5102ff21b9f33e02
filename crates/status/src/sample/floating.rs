//! States of a floating address for HAProxy on a pair with the gateway as its witness, as `lb2` sees them.

use strum::{IntoStaticStr, VariantArray};

use super::before;
use super::scenario::{Scenario, kill, place};
use crate::cluster::Pair;
use crate::{Status, VipMonitor};

#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum Floating {
    Healthy,
    /// HAProxy has died on lb1, and the VIP has moved to lb2.
    DeadOnOwner,
    DeadEverywhere,
    PartnerDead,
    HeartbeatsLost,
    /// HAProxy has died on a director without a cluster.
    SingleMachine,
}

impl Floating {
    #[must_use]
    pub fn status(self) -> Status {
        Scenario::Healthy.with(|status| {
            into_pair(status);
            self.apply(status);
        })
    }

    fn apply(self, status: &mut Status) {
        match self {
            Self::Healthy => set_results(status, &["lb1", "lb2"], &[]),
            Self::DeadOnOwner => {
                set_results(status, &["lb2"], &["lb1"]);
                place(
                    &mut status.vips[0],
                    Some("lb2"),
                    before(25),
                    "the monitor systemd haproxy failed on lb1",
                );
            }
            Self::DeadEverywhere => set_results(status, &[], &["lb1", "lb2"]),
            Self::PartnerDead => {
                set_results(status, &["lb2"], &[]);
                kill(status, 0, 25);
            }
            Self::HeartbeatsLost => {
                set_results(status, &["lb2"], &[]);
                let vips = status.vips.clone();
                kill(status, 0, 25);
                status.vips = vips;
                status.cluster.as_mut().unwrap().pair.as_mut().unwrap().divided = true;
            }
            Self::SingleMachine => {
                set_results(status, &[], &["lb2"]);
                status.cluster = None;
                let vip = &mut status.vips[0];
                place(vip, Some("lb2"), vip.since, "this director is standalone");
                vip.previous_owner = None;
            }
        }
    }
}

fn into_pair(status: &mut Status) {
    status.version = "1.0.0".into();
    status.services.clear();
    status.vips.truncate(1);
    status.vips[0].name = "proxy".into();
    let cluster = status.cluster.as_mut().unwrap();
    cluster.nodes.truncate(2);
    cluster.voters = Some(2);
    cluster.votes = 2;
    cluster.votes_needed = 1;
    cluster.tie_break = Some("gateway".into());
    cluster.pair =
        Some(Pair { partner: "lb1".into(), gateway: Some([192, 0, 2, 1].into()), ..Pair::default() });
}

fn set_results(status: &mut Status, passes_on: &[&str], fails_on: &[&str]) {
    status.vips[0].monitors = vec![VipMonitor {
        name: "systemd haproxy".into(),
        unit: Some("haproxy".into()),
        passes_on: passes_on.iter().map(ToString::to_string).collect(),
        fails_on: fails_on.iter().map(ToString::to_string).collect(),
        ..VipMonitor::default()
    }];
}
