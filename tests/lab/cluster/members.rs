//! The members of a cluster change while it serves.

mod absence;
mod advice;
mod backups;
mod by_hand;
mod conversion;
mod founding;
mod joining;
mod life_cycle;
mod operator_errors;
mod pair;
mod replacement;
mod streams;
