//! Checks documents, and predicts their effects. Nothing here has side effects.

mod cluster_state;
pub mod diff;
pub mod explanation;
pub mod lint;
mod reasons;
mod replace;
#[cfg(test)]
pub(crate) mod sample;
mod simulate;

pub use cluster_state::ClusterState;
pub use replace::{ReadError, ReplaceError, Replacement, Source, Xml, match_declaration, read};
pub use simulate::{Candidate, MoveError, PredictedPlacement};
