//! The members of a cluster change while it serves.

mod absence;
mod by_hand;
mod founding;
mod joining;
mod life_cycle;
mod operator_errors;
mod pair;
mod streams;
