//! The administrative states of a realserver.

/// The administrative state that an operator, or a realserver itself, has asked for. It takes precedence over the health checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Override {
    /// The realserver is quiesced: it keeps its connections, but gets no new ones.
    Drain,
    /// The realserver is quiesced, and shown as disabled.
    Maintenance,
    /// The realserver is removed from the IPVS table.
    Disable,
}
