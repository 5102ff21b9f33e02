//! Which realservers exist, and which of them serve.

pub(crate) mod dead_realservers;
pub(crate) mod discovery;
pub(crate) mod drain;
pub(crate) mod full_tables;
pub(crate) mod monitors;
pub(crate) mod shortages;
mod wait;
mod waiting_clients;
