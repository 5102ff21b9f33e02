//! What all components use: events, the log, the watchdog, threads for slow disks, and formatting.

pub(crate) mod background;
pub mod events;
pub mod format;
pub mod heap;
pub mod log;
pub mod watchdog;
