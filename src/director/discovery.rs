//! Applies the realservers that were found in DNS or in files.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::Director;
use super::loading::Job;
use crate::config::{Discovered, Server, Source};
use crate::discovery::Lookup;
use crate::events::{Cause, Kind};

/// A result that was not applied, so that the realservers of its source stay as they are.
#[derive(Debug)]
pub(super) struct RejectedLookup {
    pub(super) why: String,
    pub(super) since: Timestamp,
    /// The realservers, if a reload accepts them.
    servers: Option<Vec<Server>>,
}

impl RejectedLookup {
    /// Whether a reload has accepted it.
    pub(super) fn is_applied(&self, servers: &[Server]) -> bool {
        self.servers.as_deref() == Some(servers)
    }
}

pub(super) type RejectedLookups = BTreeMap<Source, RejectedLookup>;

/// Refuses a result that lacks most of the realservers of a family.
fn check_loss(current: &[Server], found: &[Server]) -> Result<(), String> {
    let count =
        |servers: &[Server], is_ipv4| servers.iter().filter(|it| it.address.is_ipv4() == is_ipv4).count();
    for (is_ipv4, family) in [(true, "IPv4"), (false, "IPv6")] {
        let (left, all) = (count(found, is_ipv4), count(current, is_ipv4));
        if 2 * left < all {
            return Err(format!(
                "only {left} of {all} {family} realservers are left; `lvsd reload` accepts this"
            ));
        }
    }
    Ok(())
}

impl Director {
    /// Uses the realservers of a source if there are not many fewer than before.
    pub(super) fn on_lookup(&mut self, (source, result): Lookup) {
        let Some(current) = self.config.discovered.get(&source) else {
            // A reload has removed it.
            return;
        };
        let rejection = match result {
            Ok(servers) if servers == *current => None,
            Ok(servers) => match check_loss(current, &servers) {
                Err(why) => Some((why, Some(servers))),
                Ok(()) => return self.load(Job::Discovery { source, servers }),
            },
            Err(why) => Some((why, None)),
        };
        self.set_rejection(source, rejection);
    }

    /// Notes why the latest result of a source is not used, with the realservers if a reload accepts them.
    pub(super) fn set_rejection(&mut self, source: Source, rejection: Option<(String, Option<Vec<Server>>)>) {
        let Some((why, servers)) = rejection else {
            self.rejected_lookups.remove(&source);
            return;
        };
        let before = self.rejected_lookups.get(&source);
        if before.is_none_or(|before| before.why != why) {
            self.events.record(Kind::LookupFailed, source.to_string(), why.clone(), Cause::Discovery);
        }
        let since = before.map_or_else(Timestamp::now, |before| before.since);
        self.rejected_lookups.insert(source, RejectedLookup { why, since, servers });
    }

    /// The realservers that a reload takes for the sources of the active configuration.
    pub(super) fn accepted_lookups(&self) -> Discovered {
        let rejected = self.rejected_lookups.iter();
        let accepted =
            rejected.filter_map(|(source, lookup)| Some((source.clone(), lookup.servers.clone()?)));
        self.config.discovered.clone().into_iter().chain(accepted).collect()
    }
}
