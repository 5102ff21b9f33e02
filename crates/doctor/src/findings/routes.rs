//! The routes and rules of VIPs that do not have the intended effect.

use std::collections::BTreeSet;

use balancer::reconcile::route_effects::{RouteEffect, RouteWarning};
use config::Config;
use status::{Code, Finding};
use support::object::Object;

use super::edit;

/// A file with thousands of routes can have the same mistake in each.
const MAX_FINDINGS: usize = 20;

pub fn findings(config: &Config, warnings: &BTreeSet<RouteWarning>) -> impl Iterator<Item = Finding> {
    warnings.iter().take(MAX_FINDINGS).map(|RouteWarning { vip, effect }| {
        let code = match effect {
            RouteEffect::Hidden { .. } | RouteEffect::WithoutRule(_) => Code::RouteUnused,
            RouteEffect::Detour { .. } => Code::LocalAnswersRouted,
        };
        code.finding(Object::Vip(vip.to_string()), effect.to_string(), edit(config))
    })
}
