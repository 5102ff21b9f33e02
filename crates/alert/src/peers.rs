//! What the alerts need from the other directors of a cluster.

use std::pin::Pin;
use std::time::Duration;

use model::{Call, Pseudonyms};
use tokio::sync::mpsc;

/// The answer to a call, or `None` if the other director has not answered in time.
pub type Answer<'a> = Pin<Box<dyn Future<Output = Option<Vec<u8>>> + Send + 'a>>;

/// Carries the calls by which directors deliver each other's alerts.
pub trait Peers: Send + Sync {
    /// The names of the other directors, in the order in which this director asks them.
    fn names(&self) -> Vec<String>;

    /// The keys with which this director hashes the secrets that it names in a call. `None` without a cluster.
    fn pseudonyms(&self) -> Option<Pseudonyms>;

    /// Sends a request to the director with this name.
    fn call<'a>(&'a self, name: &'a str, request: &'a [u8], timeout: Duration) -> Answer<'a>;

    /// Returns a channel that receives all future requests of other directors.
    fn incoming(&self) -> mpsc::Receiver<Call>;
}
