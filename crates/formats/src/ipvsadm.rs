//! The language of ipvsadm 1.31: its command line, its listings and its save format.
//!
//! `parse` turns a command line into a `Command`, and `restore` parses the input of `-R`. Both use the option table in `options` and the
//! validation in `builder`. `UsageError` has ipvsadm's error messages and exit statuses. `TableText`, `ConnectionText` and `SaveText`
//! format the output of `-L`, `-L -c` and `-S`; `order` reproduces ipvsadm's sort order.
//!
//! This module does not talk to the kernel: the caller executes commands and passes in the listings. Host and port names are resolved
//! through [`Names`]. Behaviour differs from ipvsadm where ipvsadm would lose data or hide a failure; `docs/migration/ipvsadm.md` has the list.

mod address;
mod builder;
mod command;
mod connections;
mod errors;
mod help;
mod names;
mod options;
mod order;
mod parse;
mod save;
mod table;

#[cfg(test)]
mod tests;

pub use command::{Columns, Command, List, Subject};
pub use connections::{ConnectionText, connections_header};
pub use errors::{UsageError, refusal_message};
pub use help::{VERSION, help};
pub use names::{Names, Numeric, SystemNames};
pub use parse::{BadLine, parse, restore};
pub use save::SaveText;
pub use table::{DaemonsText, TableText, TimeoutsText};
