//! Which realservers exist, and which of them serve.
//!
//! - `discovery` finds realservers in DNS and in files. `Discovery` has a thread for each source.
//! - `checks` runs all health checks in the `checks` thread, which never waits for the director. `Checks` is the director's handle to it.
//! - `overrides` holds the operators' commands (`Overrides`): drain, disable, enable and weight.
//! - `health` combines check results and overrides into `Decisions`. Its `HealthTracker` runs in the director's thread and does no I/O.
//! - `persistence` finds the clients that still come to a realserver with weight 0.
//! - `minimum` refuses an override that would leave too few realservers.
//! - `names` has the names of realservers that the status and the commands share.
//! - `peers` compares the results with those of the other directors, before connections end or a VIP moves.
//! - `vip_monitors` passes the results of the monitors of VIPs to the cluster thread, and lets them expire.
//!
//! When a check has failed `fall` times, the `checks` thread tells the director. `HealthTracker` records the change, and the service's
//! `ServingSet` decides whether the realserver is removed, quiesced or held in service. The `reconcile` module derives the IPVS table from
//! these decisions. Within a second, `Checks` saves the health for the next daemon.
//!
//! A realserver that fails only its checks through the VIP fails open: it stays in service unless another realserver has passed such a
//! check since, because the fault may lie with this director.

pub mod capacity;
pub mod checks;
pub mod discovery;
pub mod health;
pub mod minimum;
pub mod names;
pub mod overrides;
pub mod peers;
pub mod persistence;
pub(crate) mod vip_monitors;
