//! The members of a cluster change while it serves.

mod joining;
