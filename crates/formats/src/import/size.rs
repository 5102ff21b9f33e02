//! Refuses IPVS tables that are too large for lvsd. Ranges and groups multiply entries, so readers count before they expand.

use config::MAX_ENTRIES;

use super::source::{Error, Location};

/// Sums the IPVS entries of each source location, and fails at the location where the total exceeds the limit.
pub(super) fn check<'a>(parts: impl IntoIterator<Item = (&'a Location, usize)>) -> Result<(), Error> {
    let mut total: usize = 0;
    for (at, entries) in parts {
        total = total.saturating_add(entries);
        if total > MAX_ENTRIES {
            let what = format!("the services have {total} entries up to here; the limit is {MAX_ENTRIES}");
            let help = "a realserver is an entry for each address of each of its services: use smaller ranges and groups, or firewall marks";
            return Err(Error::new(at, what, help));
        }
    }
    Ok(())
}
