//! The daemon as a whole: start, reload, restart, and a host whose services fail.

pub(crate) mod apply;
pub(crate) mod daemon;
pub(crate) mod idle;
pub(crate) mod no_ipvs;
pub(crate) mod reload;
pub(crate) mod restarts;
pub(crate) mod slow_work;
mod startup_errors;
pub(crate) mod surroundings;
pub(crate) mod systemd;
