//! The values that the components of the daemon pass to each other. With them in this crate, the components need not import each other.
//!
//! ```text
//!  balancer --- ServiceState, Persistence, Action ---> status
//!  balancer --- vip_monitors ------------------------> cluster
//!  balancer <-- PeerReport, with SharedDrain --------> cluster
//!               and health_report
//!  cluster  --- Call --------------------------------> alert
//! ```
//!
//! A type belongs here only if two crates need it and neither imports the other. Much of its JSON is stored or sent to other releases.

mod action;
mod call;
pub mod health_report;
mod peer_report;
mod persistence;
mod service_state;
mod shared_drain;
pub mod vip_monitors;

pub use action::Action;
pub use call::{Call, Pseudonyms};
pub use peer_report::PeerReport;
pub use persistence::Persistence;
pub use service_state::{ServiceReason, ServiceState};
pub use shared_drain::SharedDrain;
