//! The states of a realserver in the IPVS table.

/// A realserver's entry in the IPVS table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableEntry {
    /// The realserver gets new connections.
    Serving {
        /// The weight in the IPVS table, which is below the full weight during slow start.
        weight: u32,
    },
    /// The realserver has weight 0 and gets no new connections.
    Quiesced,
    /// The realserver is not in the IPVS table.
    Absent,
}
