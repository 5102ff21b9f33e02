//! The first sentences of the title for VIPs without services, whose clients a program on the owner serves.

use std::collections::BTreeSet;

use crate::delivery::{Deliveries, Delivery};
use crate::wording::{clause, names};
use crate::{Status, Vip};

/// Says where the VIPs are, and whether their programs run there. `owners` are the sentences that say which VIPs have a director.
pub(super) fn sentences(status: &Status, deliveries: &Deliveries<'_>, owners: Vec<String>) -> Vec<String> {
    let is_served = |name: &str| deliveries.of_vip(name) == Delivery::Served;
    let (served, unserved): (Vec<_>, Vec<_>) = status.vips.iter().partition(|vip| is_served(&vip.name));
    let are_all_served = unserved.is_empty() && status.routed_vips.iter().all(|vip| is_served(&vip.name));
    let failures = failures(status, &served);
    if !are_all_served {
        let reasons = unserved.first().and_then(|vip| unmet_requirement(status, vip));
        return owners.into_iter().chain(reasons).chain(failures).collect();
    }
    if !failures.is_empty() {
        return failures;
    }
    common_owner(status).map_or(owners, |sentence| vec![sentence])
}

/// Describes the first VIP whose owner fails a monitor, and names the others.
fn failures(status: &Status, vips: &[&Vip]) -> Vec<String> {
    let mut failing =
        vips.iter().filter_map(|vip| Some((vip, vip.owner.as_deref()?, vip.failing_monitor()?)));
    let Some((vip, owner, monitor)) = failing.next() else { return Vec::new() };
    let failure = monitor.failure_everywhere(status).unwrap_or_else(|| monitor.failure("there"));
    let first = format!("The VIP {} is on {}, but {failure}.", names(&[&vip.name]), names(&[owner]));

    let others: Vec<_> = failing.map(|(vip, ..)| vip.name.as_str()).collect();
    let others =
        clause(&others, ["also fails a monitor on its owner.", "also fail monitors on their owners."]);
    [first].into_iter().chain(others).collect()
}

/// Explains a VIP that has no owner because a required monitor passes nowhere.
fn unmet_requirement(status: &Status, vip: &Vip) -> Option<String> {
    let mut required = vip.monitors.iter().filter(|monitor| monitor.required);
    let failure = required.find_map(|monitor| monitor.failure_everywhere(status))?;
    Some(format!("No director may own {}, because {failure}.", names(&[&vip.name])))
}

/// Names the owner, if all VIPs have the same one.
fn common_owner(status: &Status) -> Option<String> {
    let owners: BTreeSet<_> = status.vips.iter().map(|vip| vip.owner.as_deref()).collect();
    if owners.len() > 1 || !status.routed_vips.is_empty() {
        return None;
    }
    let owner = names(&[(*owners.first()?)?]);
    Some(match status.vips.as_slice() {
        [vip] => {
            let program = vip.passing_monitor().map(|monitor| format!(", and {}", monitor.success("there")));
            format!("The VIP {} is on {owner}{}.", names(&[&vip.name]), program.unwrap_or_default())
        }
        [_, _] => format!("Both VIPs are on {owner}."),
        vips => format!("All {} VIPs are on {owner}.", vips.len()),
    })
}
