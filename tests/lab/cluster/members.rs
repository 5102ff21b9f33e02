//! The members of a cluster change while it serves.

mod absence;
mod advice;
mod backups;
mod by_hand;
mod conversion;
mod founding;
mod invalid_file;
mod joining;
mod life_cycle;
mod links;
mod lost_state;
mod operator_errors;
mod pair;
mod rebuilding;
mod replacement;
mod streams;
mod without_cluster;
