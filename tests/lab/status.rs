//! What the status shows of a director and of its peers.

mod actions;
mod connections;
mod overload;
pub(crate) mod page;
pub(crate) mod routed_vips;
pub(crate) mod summaries;
pub(crate) mod unserved_clients;

use harness::director::Director;
use lvsd::status::Status;

pub(crate) fn status(director: &Director) -> Status {
    serde_json::from_str(&director.request("GET", "/v1/status").unwrap().1).unwrap()
}
