//! The part of the configuration's history that can be public: no values, users or comments.

use jiff::Timestamp;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicVersion {
    /// The number of the version, or the start of its checksum, as in `lvsd history`.
    pub name: String,
    pub at: Timestamp,
    /// The changed keys, such as `service http: changed scheduler`, followed by the number of further ones. Empty for the first version,
    /// if only comments have changed, after an edit that was never loaded, and if an earlier release has recorded the version.
    pub keys: Vec<String>,
}
