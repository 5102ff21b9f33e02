//! Entries of the kernel's conntrack table.

use lvsd::kernel::nat::conntrack::{flow_identifier, parse_flow};

/// Reads `entry` as a flow, and as the key that identifies a flow. The key of a key is the key itself, and a key is not
/// a complete flow. Returns whether `entry` is a flow.
pub fn check(entry: &[u8]) -> bool {
    let read = parse_flow(entry);
    if let Ok(named) = flow_identifier(entry) {
        assert_eq!(flow_identifier(&named).ok(), Some(named.clone()), "{entry:02x?}");
        assert!(read.is_err() || matches!(parse_flow(&named), Ok(None)), "{entry:02x?}");
    }
    matches!(read, Ok(Some(_)))
}
