//! Commands that work without the daemon, or replace other programs.

pub(crate) mod ipvsadm;
pub(crate) mod migration;
pub(crate) mod plan;
pub(crate) mod realserver_setup;
mod terminal;
