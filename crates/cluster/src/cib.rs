//! Validates versions of the cluster's replicated document (the CIB, in Pacemaker's terms) and predicts their effects.
//!
//! Nothing here has side effects or a thread of its own. Predictions start from `ClusterState`, a snapshot of this director's view.
//!
//! - `lint` finds errors and probable mistakes in a document, and `diff` lists the differences between two documents.
//! - `simulate` runs the DC's placement algorithm and returns a `PredictedPlacement` for each VIP.
//! - `reasons` turns a prediction into an `Explanation` for the operator.
//! - `replace` combines these steps to check a `Replacement` for the committed document.

mod cluster_state;
mod connectivity_checks;
pub mod diff;
pub mod explanation;
pub mod lint;
mod reasons;
mod replace;
#[cfg(any(test, feature = "test-util"))]
pub mod sample;
mod simulate;

pub use cluster_state::ClusterState;
pub use connectivity_checks::ConnectivityChecks;
pub use replace::{ReadError, ReplaceError, Replacement, Source, match_declaration, read};
pub use simulate::Candidate;
pub use simulate::MoveError;
pub use simulate::PredictedPlacement;
