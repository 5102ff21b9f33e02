//! The language of ipvsadm 1.31: its command line, its listings, its save format.
//!
//! Names of hosts and ports come through [`Names`], the kernel's answers come as arguments. Where ipvsadm
//! would lose data or hide a failure, this differs; `docs/ipvsadm.md` has the list.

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
