//! Decides which routed VIPs this director advertises.
//!
//! A director withdraws a VIP if it cannot serve all of the VIP's services and another director can serve more, or if it is cut off from
//! the other directors and from its realservers. Heartbeats carry each director's count. If no director can serve any service, all
//! directors advertise the VIP: refusing clients is better than letting them time out.
//!
//! For an advertised VIP, the reconciler adds a local route, by which the kernel accepts the VIP's packets, and an address on the interface
//! `lvsd-vips`, which BIRD or FRR advertises. It extends the address's lifetime every 10 seconds. To withdraw the VIP, it removes the
//! address first, and the local route after `withdraw_delay`.
//!
//! lvsd speaks no routing protocol itself. BIRD and FRR are proven, and the kernel removes the address when its lifetime ends, even if lvsd
//! hangs.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use config::{Config, Name, VirtualService};
use kernel::Routes;
use strum::IntoStaticStr;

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
    /// Whether the kernel has ever withdrawn the route because this director hung.
    has_expired: bool,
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
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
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
    /// Whether some checks have not been repeated since this director joined its cluster. Their results can be those of the previous daemon.
    pub has_former_results: bool,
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
        if self.standby {
            return Decision::Withdraw;
        }
        let Some(serving) = self.serving else { return Decision::Keep };
        // Withdraw the route while isolated: when connectivity returns, routers could otherwise send traffic before the checks pass.
        if self.cut_off {
            return Decision::Withdraw;
        }

        let another_serves_more =
            serving < self.services && self.elsewhere.is_some_and(|elsewhere| serving < elsewhere);
        if another_serves_more || self.realservers == Realservers::Elsewhere {
            Decision::Inferior
        } else if serving == self.services && self.realservers == Realservers::Here {
            Decision::Advertise
        } else {
            Decision::AdvertiseAnyway
        }
    }
}

/// Explains why the VIP's route is advertised or withdrawn.
impl fmt::Display for RouteInputs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.standby {
            return f.write_str("this director is in standby");
        }
        let Some(serving) = self.serving else { return f.write_str("the first checks have not finished") };
        let services = self.services;

        if self.cut_off && self.elsewhere.is_some() {
            f.write_str("this director has lost heartbeats of its cluster, and reaches no realserver")
        } else if self.cut_off {
            f.write_str("this director hears no majority of its cluster, and reaches no realserver")
        } else if let Some(elsewhere) = self.elsewhere
            && serving < services
            && serving < elsewhere
        {
            write!(
                f,
                "{serving} of {services} services have a working realserver here, but {elsewhere} at \
                 another director"
            )
        } else if self.realservers == Realservers::Elsewhere {
            f.write_str("a service has a working realserver only at another director")
        } else if serving == 0 && services > 0 {
            f.write_str("no director is known to have a working realserver for it, so clients are refused")
        } else {
            write!(f, "{serving} of {services} services have a working realserver")
        }
    }
}

/// How long the slowest monitor of these services takes to change a verdict, within [`DAMPEN`] and [`MAX_OUTDATED`].
fn catch_up_time<'a>(services: impl Iterator<Item = &'a VirtualService>) -> Duration {
    let detection_times = services.flat_map(VirtualService::all_monitors).map(|monitor| {
        let checks = monitor.pace.fall.max(monitor.pace.rise).get();
        (monitor.pace.interval + monitor.timeout).saturating_mul(checks)
    });
    detection_times.max().unwrap_or_default().clamp(DAMPEN, MAX_OUTDATED)
}

impl RoutedVips {
    /// Applies a new configuration. VIPs that the kernel already advertises stay advertised. `standby` is the saved state of a
    /// standalone director.
    pub fn configure(&mut self, config: &Config, advertised: &BTreeSet<IpAddr>, standby: bool, now: Instant) {
        let mut former_vips = std::mem::take(&mut self.0);
        for configured in &config.routed_vips {
            let is_advertised = configured.addresses.iter().any(|address| advertised.contains(address));
            let state = if is_advertised {
                RouteState::Advertised
            } else if standby {
                RouteState::Withdrawn
            } else {
                RouteState::Starting
            };
            let services = config.services.iter().filter(|service| configured.has_service(service));
            let mut vip = RoutedVip {
                addresses: configured.addresses.clone(),
                withdraw_delay: configured.withdraw_delay,
                state,
                since: now,
                dampened_until: None,
                has_expired: false,
                cut_off_at: None,
                catch_up: catch_up_time(services),
            };

            if let Some(former) = former_vips.remove(&configured.name) {
                vip.state = former.state;
                vip.since = former.since;
                vip.has_expired = former.has_expired;
                vip.cut_off_at = former.cut_off_at;
            }
            self.0.insert(configured.name.clone(), vip);
        }
    }

    /// Notes that the kernel has withdrawn all routes while this director hung. Its verdicts may be as old, and the routes wait until a
    /// realserver that has died meanwhile has failed its checks.
    pub fn expire(&mut self, config: &Config, now: Instant) -> Vec<Change> {
        let mut changes = Vec::new();
        for configured in &config.routed_vips {
            let Some(vip) = self.0.get_mut(&configured.name) else { continue };
            if vip.state != RouteState::Advertised {
                continue;
            }

            vip.state = RouteState::Starting;
            vip.since = now;
            vip.has_expired = true;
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
            let wait = if is_alone { DAMPEN } else { vip.catch_up };
            let has_outdated_checks = vip.has_expired || (inputs.has_former_results && !is_alone);
            let current_from = has_outdated_checks.then(|| vip.since + wait);

            // The failures of a director that was cut off are outdated. With them, `mh` would send open connections to other realservers.
            if inputs.cut_off {
                vip.cut_off_at = Some(now);
            } else if !inputs.has_failures || vip.cut_off_at.is_some_and(|at| at + wait <= now) {
                vip.cut_off_at = None;
            }
            let decision = match inputs.decision() {
                Decision::Advertise | Decision::AdvertiseAnyway if vip.cut_off_at.is_some() => Decision::Keep,
                decision => decision,
            };

            let was_advertised = vip.state == RouteState::Advertised;
            vip.update(now, decision, current_from);
            let advertised = vip.state == RouteState::Advertised;
            if advertised != was_advertised {
                vip.since = now;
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
            // `standby` withdraws the route. Otherwise, the missing count keeps the route as it is.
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
    /// Applies a decision about the VIP's route. A route that is starting is not advertised before `current_from`.
    fn update(&mut self, now: Instant, decision: Decision, current_from: Option<Instant>) {
        let due = match (self.state, decision) {
            (RouteState::Starting, Decision::Advertise) => current_from.unwrap_or(now),
            (RouteState::Advertised, Decision::Inferior) => self.dampened_until.unwrap_or(now + DAMPEN),
            (RouteState::Starting, Decision::AdvertiseAnyway) => current_from.unwrap_or(self.since + DAMPEN),
            _ => now,
        };
        if now < due {
            self.dampened_until = Some(due);
            return;
        }
        self.dampened_until = None;

        self.state = match (self.state, decision) {
            (RouteState::Advertised, Decision::Inferior | Decision::Withdraw) => {
                RouteState::Withdrawing(now + self.withdraw_delay)
            }
            (_, Decision::Advertise | Decision::AdvertiseAnyway) => RouteState::Advertised,
            (RouteState::Withdrawing(until), _) if until <= now => RouteState::Withdrawn,
            (RouteState::Starting, Decision::Withdraw) => RouteState::Withdrawn,
            (unchanged, _) => unchanged,
        };
    }
}
