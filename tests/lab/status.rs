//! What the status shows of a director and of its peers.

pub(crate) mod page;
pub(crate) mod routed_vips;
pub(crate) mod summaries;
