//! Decides which realservers serve, and brings the kernel into the state that follows from that decision and the configuration.
//!
//! ```text
//!  DNS, files --> discovery --+
//!  probes ------> checks -----+--> health --Decisions--> Reconciler --KernelChange--> kernel
//!  operators ---> overrides --+                           |     ^                       |
//!                                                state file     +------KernelState------+
//!  `------------ realservers ------------'               `------ reconcile ------'
//! ```
//!
//! The director owns the types of both modules, and passes the decisions from the first to the second. Neither module knows the cluster:
//! what other directors report arrives as values of the crate `model`.

pub mod realservers;
pub mod reconcile;
