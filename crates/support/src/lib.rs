//! Infrastructure that all components of the daemon share.
//!
//! ```text
//!  any thread --> Events --> log --> journal, or standard error
//!      |            +------> status, alerts
//!      +--------> Watchdog --> systemd
//!      +--------> background --> disk, name service
//! ```
//!
//! - `events` records what changed and why. `Events` logs each event and keeps the latest events in memory.
//! - `faults` has the lasting faults, from which events, problems and incidents follow.
//! - `object` names what an event or a finding is about.
//! - `log` sends `tracing` output to the systemd journal, or to standard error through the `log` thread.
//! - `watchdog` detects hung components. They report progress to `Watchdog`, and the `watchdog` thread feeds systemd's watchdog.
//! - `threads` starts named threads and their runtimes.
//! - `background` runs work that can block on a disk or a name service in dedicated threads.
//! - `time_limit` has a timeout that grows with slow work, and `pacer` a pause that does.
//! - `files` replaces files atomically, and `paths` names temporary files, backups and copies in memory.
//! - `heap` has the allocator, and returns free memory to the kernel.
//! - `format` formats times and rates, and makes untrusted text safe to display.
//! - `schema` describes times in JSON schemas.

pub mod background;
pub mod events;
pub mod faults;
pub mod files;
pub mod format;
pub mod heap;
pub mod log;
pub mod object;
pub mod pacer;
pub mod paths;
pub mod schema;
pub mod threads;
pub mod time_limit;
pub mod watchdog;
