//! Decides which routed VIPs this director advertises.
//!
//! A director withdraws a VIP if it cannot serve all of the VIP's services and another director can serve more, or if it is cut off from
//! the other directors and from its realservers. Heartbeats carry each director's count. If no director can serve any service, all
//! directors advertise the VIP: refusing clients is better than letting them time out.
//!
//! For an advertised VIP, the reconciler adds a local route, by which the kernel accepts the VIP's packets, and an address on the interface
//! `lvsd-vips`, which BIRD or FRR advertises. It extends the address's lifetime every 10 seconds. To withdraw the VIP, it removes the
//! address first, and the local route after `withdraw_delay`.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use strum::IntoStaticStr;

use crate::config::{Config, Name, VirtualService};
use crate::kernel::Routes;

/// How long another director must be able to serve more of a VIP's services before this one withdraws its route, since directors notice
/// failures at different times. After a start, a director waits as long for the reports of the others, unless it can serve everything.
const DAMPEN: Duration = Duration::from_secs(5);
/// The longest time for which routes wait for new checks after this director hung or was cut off.
const MAX_OUTDATED: Duration = Duration::from_secs(60);

/// The routed VIPs of the configuration.
#[derive(Clone, Debug, Default)]
pub struct RoutedVips(BTreeMap<Name, RoutedVip>);

#[derive(Clone, Debug)]
pub struct RoutedVip {
    addresses: Vec<IpAddr>,
    withdraw_delay: Duration,
    pub state: RouteState,
    /// When the VIP was last advertised or withdrawn.
    pub since: Instant,
    /// When a pending decision about the VIP's route takes effect, if it must first last for [`DAMPEN`].
    dampened_until: Option<Instant>,
    /// After the kernel has withdrawn the route, the time by which the checks have caught up.
    outdated_until: Option<Instant>,
    /// When this director was last cut off, until its checks have caught up.
    cut_off_at: Option<Instant>,
    /// How long the checks of the VIP's realservers take to catch up.
    catch_up: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum RouteState {
    /// This director has not been able to serve the VIP since its start, or since it hung.
    Starting,
    Advertised,
    /// The VIP's route is withdrawn. Routers may still send packets, which this director accepts until this time.
    Withdrawing(Instant),
    Withdrawn,
}

/// The inputs to the decision whether to advertise a routed VIP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouteInputs {
    /// The number of services of the VIP that have a server here. `None` before the first checks.
    pub serving: Option<u8>,
    /// The total number of the VIP's services.
    pub services: u8,
    /// The highest number of the VIP's services that another advertising director serves. `None` if no other director advertises the VIP.
    pub elsewhere: Option<u8>,
    pub realservers: Realservers,
    /// Whether the checks of any realserver of the VIP fail here.
    pub has_failures: bool,
    /// Whether this director reaches none of the realservers that it checks, and hears no majority of its cluster. One silent heartbeat
    /// link suffices while another director serves more.
    pub cut_off: bool,
    /// Whether an operator has put this director into standby.
    pub standby: bool,
}

/// Where the services of a routed VIP have working realservers. [`RouteInputs::serving`] also counts fallbacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Realservers {
    /// This director has a realserver for each service, or cannot compare its checks with other directors.
    #[default]
    Here,
    Missing,
    /// Another advertising director serves as many services, and more of them by realservers.
    Elsewhere,
}

/// A VIP that was advertised or withdrawn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub vip: Name,
    pub advertised: bool,
    pub inputs: RouteInputs,
}

/// Whether a VIP's route should be advertised or withdrawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    Keep,
    Advertise,
    /// This director cannot serve all of the VIP's services, but no other director can serve more.
    AdvertiseAnyway,
    /// Another director can serve more of the VIP's services.
    Inferior,
    Withdraw,
}

impl RouteInputs {
    fn decision(self) -> Decision {
        match self.serving {
            _ if self.standby => Decision::Withdraw,
            None => Decision::Keep,
            // Withdraw the route while isolated: when connectivity returns, routers could otherwise send traffic before the checks pass.
            Some(_) if self.cut_off => Decision::Withdraw,
            Some(_) if self.realservers == Realservers::Elsewhere => Decision::Inferior,
            Some(serving) if serving == self.services && self.realservers == Realservers::Here => {
                Decision::Advertise
            }
            Some(serving) if serving < self.services && Some(serving) < self.elsewhere => Decision::Inferior,
            Some(_) => Decision::AdvertiseAnyway,
        }
    }
}

/// Explains why the VIP's route is advertised or withdrawn.
impl fmt::Display for RouteInputs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.serving, self.elsewhere) {
            _ if self.standby => f.write_str("this director is in standby"),
            (None, _) => f.write_str("the first checks have not finished"),
            (_, Some(_)) if self.cut_off => {
                f.write_str("this director has lost heartbeats of its cluster, and reaches no realserver")
            }
            _ if self.cut_off => {
                f.write_str("this director hears no majority of its cluster, and reaches no realserver")
            }
            (Some(serving), Some(elsewhere)) if serving < self.services && serving < elsewhere => write!(
                f,
                "{serving} of {} services have a realserver here, and {elsewhere} at another director",
                self.services
            ),
            _ if self.realservers == Realservers::Elsewhere => {
                f.write_str("a service has a working realserver only at another director")
            }
            (Some(0), _) if self.services > 0 => {
                f.write_str("no other director has a realserver for it either, so clients are refused")
            }
            (Some(serving), _) => write!(f, "{serving} of {} services have a realserver", self.services),
        }
    }
}

impl RoutedVips {
    /// Applies a new configuration. VIPs that the kernel already advertises stay advertised. `standby` is the saved state of a
    /// standalone director.
    pub fn configure(&mut self, config: &Config, advertised: &BTreeSet<IpAddr>, standby: bool, now: Instant) {
        let mut former = std::mem::take(&mut self.0);
        self.0.extend(config.routed_vips.iter().map(|vip| {
            let is_advertised = vip.addresses.iter().any(|address| advertised.contains(address));
            let state = match (is_advertised, standby) {
                (true, _) => RouteState::Advertised,
                (false, true) => RouteState::Withdrawn,
                (false, false) => RouteState::Starting,
            };
            let (state, since, outdated_until, cut_off_at) =
                former.remove(&vip.name).map_or((state, now, None, None), |it| {
                    (it.state, it.since, it.outdated_until, it.cut_off_at)
                });
            let monitors = config
                .services
                .iter()
                .filter(|it| vip.has_service(it))
                .flat_map(VirtualService::all_monitors);
            let detection = monitors.map(|it| {
                (it.pace.interval + it.timeout).saturating_mul(it.pace.fall.max(it.pace.rise).get())
            });
            let catch_up = detection.max().unwrap_or_default().clamp(DAMPEN, MAX_OUTDATED);
            let (addresses, withdraw_delay) = (vip.addresses.clone(), vip.withdraw_delay);
            (
                vip.name.clone(),
                RoutedVip {
                    addresses,
                    withdraw_delay,
                    state,
                    since,
                    dampened_until: None,
                    outdated_until,
                    cut_off_at,
                    catch_up,
                },
            )
        }));
    }

    /// Notes that the kernel has withdrawn all routes while this director hung. Its verdicts may be as old, and the routes wait until a
    /// realserver that has died meanwhile has failed its checks.
    pub fn expire(&mut self, config: &Config, now: Instant) -> Vec<Change> {
        let mut changes = Vec::new();
        for configured in &config.routed_vips {
            let Some(vip) = self.0.get_mut(&configured.name).filter(|it| it.state == RouteState::Advertised)
            else {
                continue;
            };

            (vip.state, vip.since, vip.outdated_until) =
                (RouteState::Starting, now, Some(now + vip.catch_up));
            changes.push(Change {
                vip: configured.name.clone(),
                advertised: false,
                inputs: RouteInputs::default(),
            });
        }
        changes
    }

    /// Re-evaluates each routed VIP. Returns the VIPs that were advertised or withdrawn.
    pub fn update(&mut self, now: Instant, inputs: impl Fn(&Name) -> RouteInputs) -> Vec<Change> {
        let mut changes = Vec::new();
        for (name, vip) in &mut self.0 {
            let inputs = inputs(name);
            // Without another director that serves, clients wait only until the heartbeats can have shown one.
            let is_alone = inputs.elsewhere.is_none_or(|serving| serving == 0);
            let current_from =
                vip.outdated_until.map(|until| if is_alone { vip.since + DAMPEN } else { until });
            // The failures of a director that was cut off are outdated. With them, `mh` would send open connections to other realservers.
            let wait = if is_alone { DAMPEN } else { vip.catch_up };
            vip.cut_off_at = if inputs.cut_off {
                Some(now)
            } else {
                vip.cut_off_at.filter(|at| inputs.has_failures && now < *at + wait)
            };
            let decision = match inputs.decision() {
                Decision::Advertise | Decision::AdvertiseAnyway if vip.cut_off_at.is_some() => Decision::Keep,
                decision => decision,
            };
            if let Some(advertised) = vip.update(now, decision, current_from) {
                changes.push(Change { vip: name.clone(), advertised, inputs });
            }
        }
        changes
    }

    /// Before this director stops, withdraws the VIPs that another director can serve, or `all` VIPs. The remaining VIPs stay advertised
    /// until their addresses expire, so that a restart does not interrupt their traffic.
    pub fn leave(&mut self, now: Instant, all: bool, inputs: impl Fn(&Name) -> RouteInputs) -> Vec<Change> {
        self.update(now, |name| {
            let inputs = inputs(name);
            let can_leave = all || inputs.elsewhere.is_some_and(|serving| serving > 0);
            RouteInputs { serving: None, standby: can_leave || inputs.standby, ..inputs }
        })
    }

    #[must_use]
    pub fn routes(&self) -> Routes {
        let mut routes = Routes::default();
        for vip in self.0.values() {
            if vip.state != RouteState::Withdrawn {
                routes.accepted.extend(&vip.addresses);
            }
            if vip.state == RouteState::Advertised {
                routes.advertised.extend(&vip.addresses);
            }
        }
        routes
    }

    /// When a timer of a routed VIP next expires, so that [`update`](Self::update) must be called.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        let timeout = |vip: &RoutedVip| match vip.state {
            RouteState::Withdrawing(until) => Some(until),
            _ => vip.dampened_until,
        };
        self.0.values().filter_map(timeout).min()
    }

    #[must_use]
    pub fn get(&self, name: &Name) -> Option<&RoutedVip> {
        self.0.get(name)
    }
}

impl RoutedVip {
    /// Applies a decision about the VIP's route. Returns `Some(true)` if the VIP becomes advertised, and `Some(false)` if it ceases to be.
    /// A route that the kernel has withdrawn is not advertised before `current_from`.
    fn update(&mut self, now: Instant, decision: Decision, current_from: Option<Instant>) -> Option<bool> {
        let due = match (self.state, decision) {
            (RouteState::Starting, Decision::Advertise) => current_from.unwrap_or(now),
            (RouteState::Advertised, Decision::Inferior) => self.dampened_until.unwrap_or(now + DAMPEN),
            (RouteState::Starting, Decision::AdvertiseAnyway) => current_from.unwrap_or(self.since + DAMPEN),
            _ => now,
        };
        self.dampened_until = (now < due).then_some(due);
        let state = match (self.state, decision) {
            _ if now < due => return None,
            (RouteState::Advertised, Decision::Inferior | Decision::Withdraw) => {
                RouteState::Withdrawing(now + self.withdraw_delay)
            }
            (RouteState::Advertised, _) => return None,
            (_, Decision::Advertise | Decision::AdvertiseAnyway) => RouteState::Advertised,
            (RouteState::Withdrawing(until), _) if until <= now => RouteState::Withdrawn,
            (RouteState::Starting, Decision::Withdraw) => RouteState::Withdrawn,
            _ => return None,
        };
        let was_advertised = std::mem::replace(&mut self.state, state) == RouteState::Advertised;
        let is_advertised = state == RouteState::Advertised;
        (was_advertised != is_advertised).then(|| {
            self.since = now;
            is_advertised
        })
    }
}
