//! What a follower and its driver tell each other about a switch to another file.

use super::revision::Checksum;

/// The files that a node has now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Files {
    pub active: Checksum,
    /// The content of `lvsd.toml`.
    pub on_disk: Checksum,
}

/// What a node has to do next, after the step's [`Preparation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Make this file the active file.
    Load(Checksum),
    /// Replace `lvsd.toml` with this file.
    Write(Checksum),
    /// Ask for the result of the first checks.
    Check,
}

/// What a node stores before a step, so that a restart can complete or undo the switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preparation {
    None,
    /// Store this former file, and then the follower with its deadline. The step fails if the disk does.
    StoreFallback(Checksum),
    /// Store the follower if the disk allows it. A full disk must not keep the former file from returning.
    TrySaving,
}

/// How a step has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepEnd {
    Complete,
    /// The first checks have no result yet.
    Running,
    /// The step has failed, so this node objects to a guarded version.
    Failed(String),
    /// The step could not begin, for example because no director with the file is heard. That is no reason for a revert.
    Postponed(String),
}

/// When the driver asks for the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    Now,
    /// Asking now would only repeat the step.
    AfterPause,
}
