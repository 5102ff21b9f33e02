//! A node obeys the monitors of its VIPs by itself, because the DC learns their results later, or not at all.

use super::Core;
use crate::guard::Guard;
use crate::types::VipId;
use crate::verdicts::Verdicts;

impl Core {
    /// The VIPs that this node must not have because of their monitors, or of those of their leaders.
    pub(super) fn barred_by_monitors(&self) -> impl Iterator<Item = VipId> {
        let vips = &self.env.settings.declaration.vips;
        let leaders = vips.iter().filter(|vip| !vip.monitors.is_empty() && self.env.guards(Guard::Monitors));
        leaders.flat_map(move |leader| {
            let id = VipId::of(&leader.name);
            let verdicts = Verdicts::find(&self.status.verdicts, id, leader);
            let followers = vips.iter().filter(|vip| vip.with.as_ref() == Some(&leader.name));
            let group = followers.map(|vip| VipId::of(&vip.name)).chain([id]);
            group.filter(move |vip| !verdicts.permit(self.leases.is_held(*vip)))
        })
    }
}
