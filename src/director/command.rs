//! The arguments and results of operators' commands that both the director and its cluster member handle.

/// Where an operator moves a VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveTarget {
    Node(String),
    /// Moves the VIP to the best node other than its current owner.
    Elsewhere,
    /// Undoes an earlier move, so that the cluster chooses the VIP's node.
    Anywhere,
}

/// The result of an override.
#[derive(Debug)]
pub struct Overridden {
    /// `false` if the override is [pending](super::RequestError::Pending): it is in force, but not on all directors.
    pub done: bool,
    /// One line for each realserver that the command has named.
    pub message: String,
    /// A sentence for each service that the command has left without a realserver.
    pub warnings: Vec<String>,
}

/// What a command would do, in sentences for the operator.
#[derive(Debug, Default)]
pub struct Prediction {
    pub effects: Vec<String>,
    pub warnings: Vec<String>,
    /// The node that a move would choose.
    pub destination: Option<String>,
}
