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
    let mut pools = Vec::new();
    for pool in elements(root.get("pool")) {
        pools.push(TableSize { table: pool, entries: count_realservers(pool, sources) });
    }
    check_monitors(root, sources, &pools)?;
    check_entries(root, "services", &service_sizes(root, sources, &pools))?;
    // Pools are expanded even if no service uses them.
    check_entries(root, "pools", &pools)?;
    regexes::check(root)
}

/// A `[[pool]]` or a `[[service]]`, with the number of entries that it expands to.
struct TableSize<'a> {
    table: &'a Value<'a>,
    entries: usize,
}

fn service_sizes<'a>(
    root: &Section<'a>,
    sources: &Sources<'_>,
    pools: &[TableSize<'_>],
) -> Vec<TableSize<'a>> {
    // The first of several tables with equal names wins, as in the readers.
    let mut pool_sizes = FxHashMap::default();
    for pool in pools {
        if let Some(name) = text(pool.table, "name") {
            pool_sizes.entry(name).or_insert(pool.entries);
        }
    }
    let mut vip_sizes = FxHashMap::default();
    for vip in elements(root.get("vip")) {
        if let Some(name) = text(vip, "name") {
            vip_sizes.entry(name).or_insert_with(|| list(vip, "addresses").len());
        }
    }

    let mut sizes = Vec::new();
    for service in elements(root.get("service")) {
        let pool_size = text(service, "pool").and_then(|name| pool_sizes.get(name)).copied().unwrap_or(0);
        let addresses = text(service, "vip").and_then(|name| vip_sizes.get(name)).copied().unwrap_or(1);
        let realservers = count_realservers(service, sources) + pool_size;
        let ipvs_services = ports::services_per_address(service.get_ref());
        let destinations = realservers.max(1).saturating_mul(ipvs_services);
        let entries_per_address = destinations.max(list(service, "port").len());
        let entries = entries_per_address.saturating_mul(addresses.max(1));
        sizes.push(TableSize { table: service, entries });
    }
    sizes
}

fn count_realservers(table: &Value<'_>, sources: &Sources<'_>) -> usize {
    list(table, "realservers").iter().map(|element| sources.count(element.get_ref())).sum()
}

/// Reports too many entries at the first of the largest tables.
fn check_entries(root: &Section<'_>, kind: &str, sizes: &[TableSize<'_>]) -> Result<(), Reported> {
    let total = sizes.iter().map(|size| size.entries).fold(0, usize::saturating_add);
    if total > MAX_ENTRIES
        && let Some(TableSize { table, entries }) = sizes.iter().rev().max_by_key(|size| size.entries)
    {
        let what =
            format!("the {kind} have {total} entries, {entries} of them here; the limit is {MAX_ENTRIES}");
        let help = "each realserver counts once for each address of each of its services; use fewer, or combine \
                    services with `fwmark`";
        return Err(root.problems.add(table.span().into(), what, help));
    }
    Ok(())
}

/// Limits the number of additional checks that lists of monitors create, beyond the first monitor of each realserver.
fn check_monitors(
    root: &Section<'_>,
    sources: &Sources<'_>,
    pools: &[TableSize<'_>],
) -> Result<(), Reported> {
    struct PoolLoad {
        realservers: usize,
        extra_checks: usize,
    }

    let mut loads = FxHashMap::default();
    for pool in pools {
        let Some(name) = text(pool.table, "name") else { continue };
        let extra_checks = extra_checks(pool.table, 0, sources);
        loads.entry(name).or_insert(PoolLoad { realservers: pool.entries, extra_checks });
    }

    let mut total = 0;
    for service in elements(root.get("service")) {
        let inherited_monitors = extra_monitors(service);
        total += extra_checks(service, inherited_monitors, sources);
        if let Some(pool) = text(service, "pool").and_then(|name| loads.get(name)) {
            total += pool.realservers * inherited_monitors + pool.extra_checks;
        }
        if total > MAX_ENTRIES {
            let what = format!(
                "the realservers up to here have {total} additional monitors; the limit is {MAX_ENTRIES}"
            );
            return Err(root.problems.add(service.span().into(), what, "use fewer monitors"));
        }
    }
    Ok(())
}

/// The number of monitors of a service or realserver beyond the first.
fn extra_monitors(table: &Value<'_>) -> usize {
    list(table, "monitor").len().saturating_sub(1)
}

/// An upper bound for the checks that [`extra_monitors`] cause among the `realservers` of a table.
fn extra_checks(table: &Value<'_>, inherited_monitors: usize, sources: &Sources<'_>) -> usize {
    let mut checks = 0;
    for element in list(table, "realservers") {
        let monitors = extra_monitors(element).max(inherited_monitors);
        checks += sources.count(element.get_ref()) * monitors;
    }
    checks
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
