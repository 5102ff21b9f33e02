//! Limits on the expanded size of a configuration. Pools, VIPs with many addresses and discovery multiply what a short file describes.

mod regexes;

use rustc_hash::FxHashMap;
use toml::de::DeValue;

use crate::reading::section::{Section, Value};
use crate::report::Reported;
use crate::tables::service::pool::Sources;
use crate::tables::service::ports;

/// The maximum number of entries in the IPVS table. A realserver takes one entry for each address of each of its services.
pub const MAX_ENTRIES: usize = 1_000_000;

/// Enforces the size limits on the raw TOML, before any IPVS entry is built. The readers of the tables report invalid values later.
pub(crate) fn check(root: &Section<'_>, sources: &Sources<'_>) -> Result<(), Reported> {
    let tables = |key| elements(root.get(key)).iter();
    let realservers =
        |table| list(table, "realservers").iter().map(|it| sources.count(it.get_ref())).sum::<usize>();
    let pools: Vec<_> = tables("pool").map(|pool| (pool, realservers(pool))).collect();
    // Iterate in reverse, so that the first of several tables with equal names wins, as in the readers.
    let pool_sizes: FxHashMap<_, _> =
        pools.iter().rev().filter_map(|(pool, size)| Some((text(pool, "name")?, *size))).collect();
    let vip_sizes: FxHashMap<_, _> = tables("vip")
        .rev()
        .filter_map(|vip| Some((text(vip, "name")?, list(vip, "addresses").len())))
        .collect();
    let entries = |service| {
        let shared = text(service, "pool").and_then(|name| pool_sizes.get(name)).unwrap_or(&0);
        let addresses = text(service, "vip").and_then(|name| vip_sizes.get(name)).unwrap_or(&1);
        let each = (realservers(service) + shared)
            .max(1)
            .saturating_mul(ports::services_per_address(service.get_ref()));
        (service, each.max(list(service, "port").len()).saturating_mul(*addresses.max(&1)))
    };
    check_monitors(root, sources, &pools)?;
    // Pools are expanded even if no service uses them.
    for (kind, sizes) in [("services", tables("service").map(entries).collect()), ("pools", pools)] {
        let total = sizes.iter().fold(0, |sum: usize, (_, size)| sum.saturating_add(*size));
        if total > MAX_ENTRIES
            && let Some((largest, size)) = sizes.iter().rev().max_by_key(|(_, size)| *size)
        {
            let what =
                format!("the {kind} have {total} entries, {size} of them here; the limit is {MAX_ENTRIES}");
            let help = "a realserver is an entry for each address of each of its services: use fewer, or combine services with `fwmark`";
            return Err(root.problems.add(largest.span().into(), what, help));
        }
    }
    regexes::check(root)
}

/// Limits the number of additional checks that lists of monitors create, beyond the first monitor of each realserver.
fn check_monitors(
    root: &Section<'_>,
    sources: &Sources<'_>,
    pools: &[(&Value<'_>, usize)],
) -> Result<(), Reported> {
    let further = |table: &Value<'_>| list(table, "monitor").len().saturating_sub(1);
    let of_realservers = |table: &Value<'_>, inherited: usize| {
        let servers = list(table, "realservers").iter();
        servers.map(|it| sources.count(it.get_ref()) * further(it).max(inherited)).sum::<usize>()
    };
    let pools: FxHashMap<_, _> = pools
        .iter()
        .rev()
        .filter_map(|(pool, size)| Some((text(pool, "name")?, (*size, of_realservers(pool, 0)))))
        .collect();
    let mut total = 0;
    for service in elements(root.get("service")) {
        let (size, own) = text(service, "pool").and_then(|name| pools.get(name)).unwrap_or(&(0, 0));
        total += of_realservers(service, further(service)) + size * further(service) + own;
        if total > MAX_ENTRIES {
            let what = format!(
                "up to here, the realservers have {total} monitors besides their first; the limit is {MAX_ENTRIES}"
            );
            return Err(root.problems.add(service.span().into(), what, "use fewer monitors"));
        }
    }
    Ok(())
}

fn elements<'a>(value: Option<&'a Value<'a>>) -> &'a [Value<'a>] {
    match value.map(Value::get_ref) {
        Some(DeValue::Array(array)) => array,
        _ => &[],
    }
}

fn list<'a>(table: &'a Value<'a>, key: &str) -> &'a [Value<'a>] {
    elements(table.get_ref().as_table().and_then(|table| table.get(key)))
}

fn text<'a>(table: &'a Value<'a>, key: &str) -> Option<&'a str> {
    table.get_ref().as_table()?.get(key)?.get_ref().as_str()
}
