//! Health checks of realservers, and the decision which realservers get connections. This crate is internal to lvsd and has no stable API.
//!
//! - [`Monitor`] has the settings of a check, and `Prober` runs the check once.
//! - [`Checker`] schedules checks and derives from their results whether a realserver is up. `CheckerHandle` runs it as a tokio task.
//! - [`ServingSet`] decides which realservers of a service get connections.
//!
//! The daemon runs all checks on its `checks` thread, which never waits for the director's event loop. The `neighbours` thread, started by
//! this crate, finds out whether the hosts of UDP checks answer ARP or neighbour discovery. Tokio's blocking pool spawns programs, reads CA
//! certificates and `/proc`, and does the slow cryptography of logins. Without the feature `io`, only the parts that do no I/O are built.
//!
//! When a realserver fails:
//!
//! 1. `rise_fall` counts consecutive failures. At `fall`, the checker sends the director a `HealthChange`.
//! 2. `serving_set` decides whether the realserver is removed, quiesced or kept, and the daemon updates the IPVS table.
//! 3. If another realserver has answered since (`checker::cross_checks`), `expiry` determines when the daemon ends the connections.
//!
//! The `path` module describes checks through the VIP. To add a type of check, add a variant to [`Check`] and a module in `probe`.

mod agent_report;
mod checker;
#[cfg(feature = "io")]
pub mod child;
#[cfg(feature = "io")]
mod dialer;
pub mod encoding;
mod expiry;
#[cfg(feature = "io")]
mod interface;
#[cfg(feature = "io")]
pub mod measure;
mod monitor;
#[cfg(feature = "io")]
mod neighbour;
mod outcome;
mod overrides;
pub mod passwords;
mod path;
mod payload;
#[cfg(feature = "io")]
pub mod pem;
#[cfg(feature = "io")]
mod probe;
#[cfg(feature = "io")]
mod random;
mod redaction;
mod request_summary;
mod rise_fall;
#[cfg(feature = "io")]
mod runner;
mod secret;
mod serving_set;
#[cfg(feature = "io")]
mod shortage;
mod slow_start;
mod table_entry;
#[cfg(feature = "io")]
pub mod tls;

pub use agent_report::{AgentReport, Reply, Share, State};
pub use checker::{
    CheckId, Checker, DueCheck, FailureKind, Findings, HealthChange, LastCheck, Neighbour, Recheck, Target,
    TargetHealth,
};
pub use expiry::Expiry;
#[cfg(feature = "io")]
pub use interface::interface_index;
pub use monitor::*;
pub use outcome::{Code, Contact, Outcome};
pub use overrides::Override;
pub use path::{NAT_SOURCES, Path, PathHealth, ProbeMark, Via};
pub use payload::Payload;
#[cfg(feature = "io")]
pub use probe::Prober;
pub use redaction::{REDACTED, percent_decoded, redact};
pub use request_summary::Audience;
pub use rise_fall::{Health, RiseFall, Streak};
#[cfg(feature = "io")]
pub use runner::{CheckContext, CheckerHandle, Counters, Histogram, Overview};
pub use secret::Secret;
pub use serving_set::{
    Decision, Member, MemberState, MinServing, OnFailure, Policy, Reason, ServingSet, Status, Substitute,
};
pub use table_entry::TableEntry;
