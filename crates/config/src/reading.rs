//! Turns text into values, without knowing what the tables of `lvsd.toml` mean.
//!
//! `source` parses the TOML and keeps the span of every value. A `Section` reads the keys of one table against its `Schema`, and converts
//! each value with a function from `value`. `secret`, `credentials` and `program` read the values that can name another file.
//!
//! A conversion fails with a `Fault`. The `Section` adds it to `Problems` with its span, and returns `Reported` instead of the value.
//!
//! `serde` is not used, because it stops at the first error.

pub(crate) mod credentials;
pub(crate) mod foreign;
pub(crate) mod name;
pub(crate) mod program;
pub(crate) mod secret;
pub(crate) mod section;
pub(crate) mod source;
pub(crate) mod value;
