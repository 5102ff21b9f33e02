//! The cases in which the manual allows harm to a client, and how many clients each case has excused.
//!
//! An exemption that covers clients but finds none of them harmed only hides regressions: delete it.

use std::collections::BTreeMap;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exemption {
    // docs/rules/health.md, "Connections of a dead realserver".
    DeadRealserver,
    DisabledRealserver,
    UnreachableRealserver,
    FailedHealthPort,
    RetiredFallback,
    // docs/rules/kernel.md, "Draining".
    DeletedWithoutDrain,
    DeletedWhileDown,
    BootDuringDrain,
    // docs/rules/failover.md, "Connections after a move".
    MasqueradingWithoutCluster,
    PowerLossOfAll,
    /// docs/reference/status.md, "Different realservers".
    OtherAssignment,
    // These concern new clients.
    RequestDuringFailover,
    RequestWithoutRealserver,
    RequestAtOutdatedDirector,
}

#[derive(Default)]
pub(crate) struct Exemptions(BTreeMap<Exemption, Clients>);

#[derive(Default)]
struct Clients {
    covered: usize,
    /// Failed requests, and sessions that have ended or still get no answer when the cluster has settled.
    harmed: usize,
}

impl Exemptions {
    pub(super) fn count(&mut self, exemption: Exemption, is_harmed: bool) {
        let clients = self.0.entry(exemption).or_default();
        clients.covered += 1;
        clients.harmed += usize::from(is_harmed);
    }
}

impl fmt::Display for Exemptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (exemption, Clients { covered, harmed }) in &self.0 {
            writeln!(f, "exemption {exemption:?}: {harmed} of {covered} clients were harmed")?;
        }
        Ok(())
    }
}
