//! Which programs of a VIP are due. The occasions correspond to the states of keepalived: MASTER, BACKUP, FAULT and STOP.

use failover::VipId;

use crate::config::{Vip, VipHook, VipProgram};

/// What this director knows about its VIPs.
#[derive(Clone, Copy, Default)]
pub(in crate::director) struct Situation<'a> {
    pub(in crate::director) owned: &'a [VipId],
    /// The VIPs that this director cannot own.
    pub(in crate::director) faulty: &'a [VipId],
    /// The VIPs for which this daemon stops.
    pub(in crate::director) stopped: &'a [VipId],
}

impl Situation<'_> {
    pub(super) fn occasion(&self, vip: &Vip) -> Occasion {
        let id = VipId::of(vip.name.as_str());
        if self.owned.contains(&id) {
            Occasion::Acquired
        } else if self.stopped.contains(&id) && vip.on_stop != VipHook::AsRelease {
            Occasion::Stop
        } else if self.faulty.contains(&id) && vip.on_fault != VipHook::AsRelease {
            Occasion::Fault
        } else {
            Occasion::Released
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occasion {
    Acquired,
    Released,
    Fault,
    Stop,
}

impl Occasion {
    pub(super) const fn key(self) -> &'static str {
        match self {
            Self::Acquired => "on_acquire",
            Self::Released => "on_release",
            Self::Fault => "on_fault",
            Self::Stop => "on_stop",
        }
    }

    pub(super) fn programs(self, vip: &Vip) -> &[VipProgram] {
        match self {
            Self::Acquired => &vip.on_acquire,
            Self::Released => &vip.on_release,
            Self::Fault => vip.on_fault.programs(),
            Self::Stop => vip.on_stop.programs(),
        }
    }

    /// The variables of a program. All values come from this director's file, since the program may run outside the sandbox.
    pub(super) fn environment(self, vip: &Vip) -> Vec<(String, String)> {
        let occasion = match self {
            Self::Acquired => "vip_acquired",
            Self::Released => "vip_released",
            Self::Fault => "vip_fault",
            Self::Stop => "stop",
        };
        let addresses: Vec<String> = vip.addresses.iter().map(ToString::to_string).collect();
        let variables = [
            ("LVSD_OCCASION", occasion.to_owned()),
            ("LVSD_VIP", vip.name.to_string()),
            ("LVSD_ADDRESSES", addresses.join(" ")),
            ("LVSD_INTERFACE", vip.interface.to_string()),
        ];
        variables.map(|(name, value)| (name.to_owned(), value)).into()
    }
}
