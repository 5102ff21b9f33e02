//! Health checks of realservers.
//!
//! - [`Monitor`] has the settings of a check, and `Prober` runs it once.
//! - [`Checker`] schedules checks and derives from their results whether a realserver is up. `CheckerHandle` runs it.
//! - [`ServingSet`] decides which realservers of a service get connections.
//!
//! Without the feature `io`, only the parts that do no I/O are built.
//!
//! To add a type of check, add a variant to [`Check`] and a module in `probe`.

mod advice;
mod checker;
#[cfg(feature = "io")]
pub mod child;
#[cfg(feature = "io")]
mod dialer;
mod expiry;
#[cfg(feature = "io")]
pub mod measure;
mod monitor;
#[cfg(feature = "io")]
mod neighbour;
mod outcome;
pub mod passwords;
mod path;
mod payload;
#[cfg(feature = "io")]
mod probe;
#[cfg(feature = "io")]
mod random;
mod redaction;
mod rise_fall;
#[cfg(feature = "io")]
mod runner;
mod secret;
mod serving_set;
mod slow_start;
#[cfg(feature = "io")]
pub mod tls;

pub use advice::{Advice, Reply, Share, State};
pub use checker::{
    CheckId, Checker, Death, DueCheck, Findings, HealthChange, LastCheck, Target, TargetHealth,
};
pub use expiry::Expiry;
pub use monitor::*;
pub use outcome::{Code, Outcome};
pub use path::{NAT_SOURCES, Path, PathHealth, Slot, Via};
pub use payload::Payload;
#[cfg(feature = "io")]
pub use probe::Prober;
pub use redaction::{REDACTED, percent_decoded, redact};
pub use rise_fall::{Health, RiseFall, Streak};
#[cfg(feature = "io")]
pub use runner::{CheckerHandle, Counters, HeldConnection, Histogram, Overview};
pub use secret::Secret;
pub use serving_set::{
    Decision, Member, MemberState, MinServing, OnFailure, Override, Policy, Reason, ServingSet, Status,
    Substitute, TableEntry,
};
