//! The kernel has what the configuration requires, and keeps what belongs to other programs.

pub(crate) mod drift;
pub(crate) mod host;
pub(crate) mod host_network;
pub(crate) mod release;
pub(crate) mod replaced_addresses;
pub(crate) mod routed;
pub(crate) mod routed_vip;
pub(crate) mod timeouts;
