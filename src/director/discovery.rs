//! Applies the realservers that were found in DNS or in files.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

use super::{Director, Refusal};
use crate::config::{Config, Discovered, Server, Source};
use crate::discovery::{Lookup, look_up_all};
use crate::events::{Cause, Kind};

/// How long a reload waits for the realservers of new sources. The director does nothing else in the meantime.
const TIMEOUT: Duration = Duration::from_secs(3);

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
    pub(super) async fn on_lookup(&mut self, (source, result): Lookup) {
        let Some(current) = self.config.discovered.get(&source) else {
            // A reload has removed it.
            return;
        };
        let rejection = match result {
            Ok(servers) if servers == *current => None,
            Ok(servers) => match check_loss(current, &servers) {
                Err(why) => Some((why, Some(servers))),
                Ok(()) => match self.apply_discovered(source.clone(), servers).await {
                    Ok(_) => None,
                    Err(refusal) => Some((refusal.headline(), None)),
                },
            },
            Err(why) => Some((why, None)),
        };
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

    async fn apply_discovered(&mut self, source: Source, servers: Vec<Server>) -> Result<String, Refusal> {
        let mut discovered = self.config.discovered.clone();
        discovered.insert(source, servers);
        let config = self.config.with_discovered(&discovered).map_err(Refusal::File)?;
        self.reload_config(config, false, Cause::Discovery).await
    }

    /// Adds realservers to a new configuration. Looks up only the sources that the active configuration does not have.
    pub(super) fn discover(&self, config: Config) -> Result<Config, Refusal> {
        if config.discovered.is_empty() || self.config.is_witness {
            return Ok(config);
        }
        let mut known: Discovered = self.config.discovered.clone();
        let rejected = self.rejected_lookups.iter();
        known.extend(rejected.filter_map(|(source, lookup)| Some((source.clone(), lookup.servers.clone()?))));
        let new = config.discovered.keys().filter(|source| !known.contains_key(source));
        for (source, result) in look_up_all(new, TIMEOUT) {
            match result {
                Ok(servers) => drop(known.insert(source, servers)),
                Err(why) => return Err(Refusal::Undiscovered { from: source, why }),
            }
        }
        config.with_discovered(&known).map_err(Refusal::File)
    }
}
