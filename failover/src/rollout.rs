//! How nodes agree on one configuration file, and return to the former file if a change fails or is not confirmed.
//!
//! The CIB holds one [`Revision`], which names the file by its checksum. A director replaces a revision only by compare-and-swap, so each
//! revision has at most one committed successor: either the confirmation of a change, or its revert.
//!
//! 1. The applying director lets each node try the file, and then store it.
//! 2. That director commits [`Change::revision`].
//! 3. Each node's [`Follower`] learns the revision. The node stores the follower with its deadline, loads the file, and then replaces
//!    `lvsd.toml`. In this order, no daemon restarts with a file that its kernel has refused.
//! 4. Any director commits what [`Follower::proposal`] returns: the end of the first checks, or a revert. No step waits for the applying
//!    director.
//!
//! A node whose deadline passes returns to the former file at once, since the change may have cost it the majority. The node switches
//! forward again if it then learns of a confirmation.

mod change;
mod follower;
mod revision;
mod step;
#[cfg(test)]
mod tests;

pub use change::{Absence, Change, Directors, Obstacle};
pub use follower::{Confirmation, Follower, GUARD_TIMEOUT, Progress, Stage};
pub use revision::{Author, Checksum, Origin, Revision, Target};
pub use step::{Files, Next, Preparation, Step, StepEnd};
