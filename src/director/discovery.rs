//! Applies the realservers that were found in DNS or in files.

use std::collections::BTreeMap;

use crate::config::{Discovered, Server, Source};
use crate::realservers::discovery::{Discovery, Lookup};
use crate::support::events::Cause;
use crate::support::faults::{FaultKind, Faults};

/// The result of a DNS or file lookup that was not applied, so that the realservers of its source stay as they are.
#[derive(Debug, PartialEq)]
struct RejectedLookup {
    why: String,
    /// The realservers that the rejected lookup found, if `lvsd reload` would accept them.
    servers: Option<Vec<Server>>,
}

/// Follows the DNS names and files that list realservers, and decides which of their results apply.
pub(super) struct Lookups {
    discovery: Discovery,
    rejected: BTreeMap<Source, RejectedLookup>,
    /// The DNS names and realserver files whose latest lookup has a warning.
    warnings: BTreeMap<Source, String>,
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
                "only {left} of {all} {family} realservers are left; `lvsd reload` accepts this"
            ));
        }
    }
    Ok(())
}

impl Lookups {
    pub(super) fn new(faults: Faults) -> Self {
        Self { discovery: Discovery::default(), rejected: BTreeMap::new(), warnings: BTreeMap::new(), faults }
    }

    /// Watches the DNS names and realserver files of a new configuration, and forgets the rejected lookups that it has accepted.
    pub(super) fn follow(&mut self, active: &Discovered) {
        self.discovery.follow(active);
        self.warnings.retain(|source, _| active.contains_key(source));
        self.rejected.retain(|source, lookup| {
            active.get(source).is_some_and(|servers| lookup.servers.as_ref() != Some(servers))
        });
        self.report_faults();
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
        let warning = result.as_ref().ok().and_then(|found| found.warning.clone());
        self.set_warning(active, &source, warning);

        // A reload may have removed the DNS name or file that was looked up.
        let current = active.get(&source)?;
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

    fn set_warning(&mut self, active: &Discovered, source: &Source, warning: Option<String>) {
        let warning = warning.filter(|_| active.contains_key(source));
        if self.warnings.get(source) == warning.as_ref() {
            return;
        }
        match warning {
            Some(warning) => self.warnings.insert(source.clone(), warning),
            None => self.warnings.remove(source),
        };
        self.report_faults();
    }

    fn report_faults(&self) {
        let fault = |source: &Source, reason: &String| (source.to_string().into(), reason.clone());
        let warnings = self.warnings.iter().map(|(source, warning)| fault(source, warning));
        self.faults.replace(FaultKind::IncompleteLookup, warnings, Cause::Discovery);
        let rejections = self.rejected.iter().map(|(source, lookup)| fault(source, &lookup.why));
        self.faults.replace(FaultKind::RejectedLookup, rejections, Cause::Discovery);
    }

    /// Notes why the latest lookup of a DNS name or realserver file is not used, with the realservers if a reload accepts them.
    /// `None` ends an earlier rejection.
    pub(super) fn set_rejection(&mut self, source: Source, rejection: Option<(String, Option<Vec<Server>>)>) {
        let rejection = rejection.map(|(why, servers)| RejectedLookup { why, servers });
        if self.rejected.get(&source) == rejection.as_ref() {
            return;
        }
        match rejection {
            Some(rejection) => self.rejected.insert(source, rejection),
            None => self.rejected.remove(&source),
        };
        self.report_faults();
    }

    /// The discovered realservers that a reload uses: the active ones, or those of a rejected lookup that a reload accepts.
    pub(super) fn accepted(&self, active: &Discovered) -> Discovered {
        let mut accepted = active.clone();
        for (source, lookup) in &self.rejected {
            if let Some(servers) = &lookup.servers {
                accepted.insert(source.clone(), servers.clone());
            }
        }
        accepted
    }
}
