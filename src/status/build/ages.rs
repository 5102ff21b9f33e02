//! Dates the states whose start no component records: those of standalone VIPs, and of unchecked or deleted services and realservers.
//!
//! Such a state is built with the time at which the file was loaded. The previous status shows whether it is older or younger.

use std::cell::LazyCell;

use jiff::Timestamp;
use rustc_hash::FxHashMap;

use crate::status::Status;

pub(super) fn carry_over(status: &mut Status, previous: &Status) {
    let loaded_at = status.config.loaded_at;
    let was_reloaded = loaded_at != previous.config.loaded_at;
    let changed_at = if was_reloaded { loaded_at } else { status.generated_at };
    let start = |is_unchanged: bool, since: Timestamp| if is_unchanged { since } else { changed_at };

    let vips = by_name(&previous.vips, |vip| &vip.name);
    for vip in status.vips.iter_mut().filter(|vip| vip.since == loaded_at) {
        if let Some(before) = vips.get(vip.name.as_str()) {
            vip.since = start(before.mine == vip.mine, before.since);
        }
    }

    let services = by_name(&previous.services, |service| &service.name);
    for service in &mut status.services {
        let Some(before) = services.get(service.name.as_str()) else { continue };
        if service.since == loaded_at {
            service.since = start(before.state == service.state, before.since);
        }
        let realservers = LazyCell::new(|| by_name(&before.realservers, |realserver| &realserver.name));
        for realserver in service.realservers.iter_mut().filter(|realserver| realserver.since == loaded_at) {
            realserver.since = match realservers.get(realserver.name.as_str()) {
                Some(before) => start(before.state == realserver.state, before.since),
                None => changed_at,
            };
        }
    }
}

fn by_name<T>(objects: &[T], name: impl Fn(&T) -> &str) -> FxHashMap<&str, &T> {
    objects.iter().map(|object| (name(object), object)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::RealserverState;
    use crate::status::sample::{Scenario, before};

    fn loaded(seconds_ago: i64) -> Status {
        let at = before(seconds_ago);
        Scenario::Healthy.with(|it| {
            it.config.loaded_at = at;
            it.vips[1].since = at;
            it.services[0].since = at;
            it.services[0].realservers[0].since = at;
        })
    }

    #[test]
    fn only_a_change_of_state_starts_an_age() {
        let starts =
            |it: &Status| [it.vips[1].since, it.services[0].since, it.services[0].realservers[0].since];
        let mut reloaded = loaded(20);
        carry_over(&mut reloaded, &loaded(900));
        assert_eq!(starts(&reloaded), [before(900); 3]);

        let mut changed = loaded(20);
        changed.vips[1].mine = false;
        changed.services[0].realservers[0].state = RealserverState::Draining;
        carry_over(&mut changed, &reloaded);
        assert_eq!(starts(&changed), [changed.generated_at, before(900), changed.generated_at]);
    }
}
