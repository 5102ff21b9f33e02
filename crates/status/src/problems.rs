//! Collects the problems that an operator has to resolve, and remembers when they began.
//!
//! The modules of this folder find the problems that follow from the rest of a status. The daemon adds those that only its components know.

mod cluster;
mod owners;
mod pair;
mod redundancy;
mod services;
mod vip_monitors;
mod voters;

use std::cmp::Reverse;
use std::net::IpAddr;

use config::text::shell_word;
use jiff::Timestamp;
use rustc_hash::FxHashMap;
use support::object::Object;

use crate::{Code, Finding, Health, Topic, Vip};

pub use redundancy::timeouts as redundancy_timeouts;

pub const SHOW_LOG: &str = "journalctl -u lvsd";

/// The kind of a problem whose start time no component records. Kind and object identify the problem even if its text changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    Hung,
    Duplicate,
    Keys,
    LostState,
    Storage,
    SlowDisk,
    UnsharedOverrides,
    Sync,
    Enforcement,
    OtherFile,
    OtherRealservers,
    OtherDocument,
    OtherDeadtime,
    NotReady,
    Voters,
    Retiring,
    Divided,
    Contested,
    SilentGateway,
    LostBroadcasts,
    AwaitsPartner,
    Redundancy,
    /// A fault that keeps a node from owning VIPs, identified by its reason and not by the affected VIPs.
    Fault(String),
    /// A monitor of a VIP, by its position, and a node on which it fails.
    Monitor(usize, String),
    EarlierRelease,
    Primaries,
    Unmanaged,
    Reserved,
    Interface,
    /// A director that reaches no host on the interface of a VIP.
    Isolated(String),
    Pending,
    MissingAddresses,
    /// A director that cannot add the addresses of a VIP, or has failed to.
    Avoided(String),
    /// A director that cannot get the provider's assignment.
    AssignmentFailed(String),
    /// An address that packets cannot reach as lvsd needs, and the name of the reason.
    RoutingProblem(IpAddr, &'static str),
    BrokenPath,
    Handshakes,
    SourcePorts,
    Ftp,
    Unserved,
    NotAdvertised,
    OnLink(IpAddr),
    MissingLink(IpAddr),
    /// A full table of the kernel, by its name.
    Overflow(String),
    Shortage,
}

impl Kind {
    const fn topic(&self) -> Topic {
        match self {
            Self::Sync => Topic::Sync,
            Self::OtherFile | Self::OtherRealservers | Self::OtherDeadtime => Topic::FileDiffers,
            Self::NotReady | Self::Fault(_) | Self::Avoided(_) => Topic::Takeover,
            Self::Voters => Topic::Voters,
            Self::Divided | Self::SilentGateway | Self::LostBroadcasts | Self::AwaitsPartner => Topic::Pair,
            Self::Contested => Topic::Conflict,
            Self::LostState => Topic::Quorum,
            Self::Unmanaged | Self::Reserved => Topic::Unmanaged,
            Self::Interface | Self::MissingAddresses => Topic::Unowned,
            Self::RoutingProblem(..) | Self::BrokenPath => Topic::Path,
            Self::Unserved => Topic::Service,
            _ => Topic::Other,
        }
    }
}

/// When the current problems were first detected, by kind and object.
#[derive(Debug, Default)]
pub struct ProblemStarts {
    times: FxHashMap<(Kind, Object), Timestamp>,
}

/// Collects the problems of one status. `before` has the start times from the previous status.
pub struct ProblemList<'a> {
    problems: Vec<Finding>,
    starts: ProblemStarts,
    before: &'a ProblemStarts,
    now: Timestamp,
}

impl<'a> ProblemList<'a> {
    #[must_use]
    pub fn new(before: &'a ProblemStarts, now: Timestamp) -> Self {
        Self { problems: Vec::new(), starts: ProblemStarts::default(), before, now }
    }

    /// The time of the status.
    #[must_use]
    pub const fn now(&self) -> Timestamp {
        self.now
    }

    /// Returns the problems, most severe first, and their start times for the next status.
    #[must_use]
    pub fn finish(mut self) -> (Vec<Finding>, ProblemStarts) {
        self.problems.sort_by_key(|problem| Reverse(problem.severity));
        (self.problems, self.starts)
    }

    /// Adds a problem, and the command that shows its cause or resolves it.
    pub fn add(
        &mut self,
        topic: Topic,
        severity: Health,
        object: Object,
        what: String,
        command: impl Into<String>,
        since: Timestamp,
    ) {
        self.problems.push(Finding {
            severity,
            since,
            topic,
            ..Code::StatusProblem.finding(object, what, command)
        });
    }

    /// Adds a problem, using the time of its first detection as its start time.
    pub fn add_detected(
        &mut self,
        kind: Kind,
        severity: Health,
        object: Object,
        what: String,
        command: impl Into<String>,
    ) {
        let topic = kind.topic();
        let since = self.record_start(kind, &object);
        self.add(topic, severity, object, what, command, since);
    }

    /// Returns when a problem was first detected, and remembers that time for the next status.
    pub fn record_start(&mut self, kind: Kind, object: &Object) -> Timestamp {
        let key = (kind, object.clone());
        let since = self.before.times.get(&key).copied().unwrap_or(self.now);
        self.starts.times.insert(key, since);
        since
    }

    /// Adds a problem with the severity `Degraded`, using the time of its first detection as its start time.
    pub fn degraded(
        &mut self,
        kind: Kind,
        object: Object,
        what: impl Into<String>,
        command: impl Into<String>,
    ) {
        self.add_detected(kind, Health::Degraded, object, what.into(), command);
    }

    /// Adds a finding that has its own code as a problem with the severity `Degraded`.
    pub fn degraded_finding(&mut self, kind: Kind, finding: Finding) {
        let since = self.record_start(kind, &finding.object);
        self.problems.push(finding.into_problem(Health::Degraded, since));
    }

    pub fn conflicts(&mut self, vip: &Vip) {
        for conflict in &vip.conflicts {
            let what =
                format!("{} uses {} too; remove the address from that host", conflict.mac, conflict.address);
            let command = format!("arping -c 3 -I {} {}", shell_word(&vip.interface), conflict.address);
            let finding = Code::AddressConflict.finding(Object::Vip(vip.name.clone()), what, command);
            self.problems.push(finding.into_problem(Health::Degraded, conflict.at));
        }
    }
}
