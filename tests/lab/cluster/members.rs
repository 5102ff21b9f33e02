//! The members of a cluster change while it serves.

mod by_hand;
mod joining;
mod streams;
