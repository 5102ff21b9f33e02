//! Applies the realservers that were found in DNS or in files.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::Director;
use super::loading::Job;
use crate::config::{Discovered, Server, Source};
use crate::realservers::discovery::Lookup;
use crate::support::events::{Cause, Kind};

/// A result that was not applied, so that the realservers of its source stay as they are.
#[derive(Debug)]
pub(super) struct RejectedLookup {
    why: String,
    since: Timestamp,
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

/// The sources whose latest result has a warning, with its start.
pub(super) type LookupWarnings = BTreeMap<Source, (Timestamp, String)>;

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
        self.set_lookup_warning(&source, result.as_ref().ok().and_then(|found| found.warning.clone()));
        let Some(current) = self.config.discovered.get(&source) else {
            // A reload has removed it.
            return;
        };
        let rejection = match result.map(|found| found.servers) {
            Ok(servers) if servers == *current => None,
            Ok(servers) => match check_loss(current, &servers) {
                Err(why) => Some((why, Some(servers))),
                Ok(()) => return self.load(Job::Discovery { source, servers }),
            },
            Err(why) => Some((why.to_string(), None)),
        };
        self.set_rejection(source, rejection);
    }

    fn set_lookup_warning(&mut self, source: &Source, warning: Option<String>) {
        let (since, before) = self.lookup_warnings.remove(source).unzip();
        let Some(warning) = warning.filter(|_| self.config.discovered.contains_key(source)) else { return };
        if before.as_ref() != Some(&warning) {
            self.events.record(Kind::LookupFailed, source.to_string(), warning.clone(), Cause::Discovery);
        }
        self.lookup_warnings.insert(source.clone(), (since.unwrap_or_else(Timestamp::now), warning));
    }

    /// The rejections and warnings of all sources, for the status.
    pub(super) fn lookup_problems(&self) -> Vec<(&Source, Timestamp, String)> {
        let rejections = self
            .rejected_lookups
            .iter()
            .map(|(source, it)| (source, it.since, format!("{}; its realservers stay as they are", it.why)));
        let warnings =
            self.lookup_warnings.iter().map(|(source, (since, what))| (source, *since, what.clone()));
        rejections.chain(warnings).collect()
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
