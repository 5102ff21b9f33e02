//! Why a call that uses node keys has failed.

use std::io;

use config::text::operand;
use rustls::AlertDescription;

use crate::peers::PeerError;

/// Why a node has not answered. The text is written to follow the node's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    #[error("this node is still starting its connections to the others; try again")]
    Starting,
    #[error("apply is not turned on for this node; run `lvsd allow-apply` here")]
    OffHere,
    #[error("this node does not trust its public key yet; run `lvsd allow-apply` on all nodes")]
    NotPinned,
    #[error(
        "its TCP port {port} cannot be reached: {cause}; check that lvsd runs there, and that firewalls allow this port"
    )]
    Unreachable { port: u16, cause: String },
    #[error("it closed the connection; it may run an earlier release, or have other authkeys")]
    Closed,
    #[error("apply is not turned on; run `lvsd allow-apply` there")]
    OffThere,
    #[error(
        "its public key differs from the one that this node trusts; if it was replaced, run \
         `lvsd allow-apply` on all nodes"
    )]
    OtherKey,
    /// With the name of the node.
    #[error(
        "it has lost the node key that [cluster] nodes lists for it; run `lvsd cluster replace {}` on a director that has its own key. \
         If there is none, stop all nodes but one director, and run `lvsd cluster recover` there",
        operand(.0)
    )]
    LostKey(String),
    #[error("it does not trust the public key of this node; run `lvsd allow-apply` there")]
    KeyRefused,
    #[error("the request is longer than {0} bytes")]
    TooLong(usize),
    #[error("it did not answer: {0}")]
    NoAnswer(String),
}

impl CallError {
    /// Classifies a failure before the first message of the called node.
    pub(super) fn of_opening(error: PeerError, port: u16) -> Self {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        match &error {
            PeerError::Io(cause) if matches!(cause.kind(), BrokenPipe | ConnectionReset | UnexpectedEof) => {
                Self::Closed
            }
            PeerError::Io(_) => Self::Unreachable { port, cause: error.to_string() },
            _ => error.into(),
        }
    }
}

impl From<PeerError> for CallError {
    fn from(error: PeerError) -> Self {
        let PeerError::Io(cause) = &error else { return Self::NoAnswer(error.to_string()) };
        match cause.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(_)) => Self::OtherKey,
            Some(rustls::Error::AlertReceived(AlertDescription::AccessDenied)) => Self::KeyRefused,
            _ if cause.kind() == io::ErrorKind::UnexpectedEof => {
                Self::NoAnswer("the connection was closed".into())
            }
            _ => Self::NoAnswer(error.to_string()),
        }
    }
}
