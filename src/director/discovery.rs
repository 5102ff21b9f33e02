//! Applies the realservers that were found in DNS or in files.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::{Discovered, Server, Source};
use crate::realservers::discovery::{Discovery, Lookup};
use crate::support::events::Cause;
use crate::support::faults::{FaultKind, Faults};

/// Follows the DNS names and files that list realservers, and decides which of their results apply.
pub(super) struct Lookups {
    discovery: Discovery,
    /// The sources whose latest lookup was not applied. Each has the realservers that were found, if `lvsd reload` would accept them.
    rejected: BTreeMap<Source, Option<Vec<Server>>>,
    /// The sources whose latest lookup has a warning.
    incomplete: BTreeSet<Source>,
    faults: Faults,
}

/// Refuses a lookup result that leaves fewer than half as many IPv4 or IPv6 realservers as before.
fn check_loss(current: &[Server], found: &[Server]) -> Result<(), String> {
    let count = |servers: &[Server], is_ipv4| {
        servers.iter().filter(|server| server.address.is_ipv4() == is_ipv4).count()
    };
    for (is_ipv4, family) in [(true, "IPv4"), (false, "IPv6")] {
        let left = count(found, is_ipv4);
        let all = count(current, is_ipv4);
        if 2 * left < all {
            return Err(format!(
                "only {left} of {all} {family} realservers are left; if that is right, run `lvsd reload`"
            ));
        }
    }
    Ok(())
}

impl Lookups {
    pub(super) fn new(faults: Faults) -> Self {
        Self {
            discovery: Discovery::default(),
            rejected: BTreeMap::new(),
            incomplete: BTreeSet::new(),
            faults,
        }
    }

    /// Watches the DNS names and realserver files of a new configuration, and forgets the rejected lookups that it has accepted.
    pub(super) fn follow(&mut self, active: &Discovered) {
        self.discovery.follow(active);
        for source in self.incomplete.clone() {
            if !active.contains_key(&source) {
                self.set_warning(source, None);
            }
        }
        for (source, found) in self.rejected.clone() {
            if !active.contains_key(&source) || active.get(&source) == found.as_ref() {
                self.set_rejection(source, None);
            }
        }
    }

    pub(super) async fn next(&mut self) -> Lookup {
        self.discovery.next().await
    }

    /// Returns the new realservers of a DNS name or file, unless there are many fewer than before.
    pub(super) fn on_lookup(
        &mut self,
        active: &Discovered,
        (source, result): Lookup,
    ) -> Option<(Source, Vec<Server>)> {
        // A reload may have removed the DNS name or file that was looked up.
        let current = active.get(&source)?;
        let warning = result.as_ref().ok().and_then(|found| found.warning.clone());
        self.set_warning(source.clone(), warning);

        let rejection = match result.map(|found| found.servers) {
            Ok(servers) if servers == *current => None,
            Ok(servers) => match check_loss(current, &servers) {
                Err(why) => Some((why, Some(servers))),
                Ok(()) => return Some((source, servers)),
            },
            Err(why) => Some((why.to_string(), None)),
        };
        self.set_rejection(source, rejection);
        None
    }

    fn set_warning(&mut self, source: Source, warning: Option<String>) {
        let object = source.to_string();
        if warning.is_some() {
            self.incomplete.insert(source);
        } else {
            self.incomplete.remove(&source);
        }
        self.faults.set(FaultKind::IncompleteLookup, object, warning, Cause::Discovery);
    }

    /// Notes why the latest lookup of a DNS name or realserver file is not used, with the realservers if a reload accepts them.
    /// `None` ends an earlier rejection.
    pub(super) fn set_rejection(&mut self, source: Source, rejection: Option<(String, Option<Vec<Server>>)>) {
        let (why, found) = rejection.unzip();
        self.faults.set(FaultKind::RejectedLookup, source.to_string(), why, Cause::Discovery);
        match found {
            Some(found) => self.rejected.insert(source, found),
            None => self.rejected.remove(&source),
        };
    }

    /// The discovered realservers that a reload uses: the active ones, or those of a rejected lookup that a reload accepts.
    pub(super) fn accepted(&self, active: &Discovered) -> Discovered {
        let mut accepted = active.clone();
        for (source, found) in &self.rejected {
            if let Some(servers) = found {
                accepted.insert(source.clone(), servers.clone());
            }
        }
        accepted
    }
}
