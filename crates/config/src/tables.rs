//! The tables of `lvsd.toml`. Each has a module with its type, its keys and their reader.
//!
//! `alert`, `cluster`, `host`, `service`, `status_page`, `sync` and `vip` are the tables at the top level; `[[pool]]` is in `service`, and
//! `[downtime]` in `alert`. `node`, `monitor`, `director_monitor` and `nat` are nested tables that several of those need.
//!
//! A reader first reads all its keys into `Result`s, and applies `?` only afterwards. One invalid key thus hides no error in another.

pub(crate) mod alert;
pub(crate) mod cluster;
pub(crate) mod director_monitor;
pub(crate) mod host;
pub(crate) mod monitor;
pub(crate) mod nat;
pub(crate) mod node;
pub(crate) mod service;
pub(crate) mod status_page;
pub(crate) mod sync;
pub(crate) mod vip;

use crate::reading::section::Schema;

pub(crate) const FILE: Schema = Schema {
    title: "the file",
    help: "",
    keys: &["cluster", "vip", "pool", "service", "alert", "downtime", "host", "sync", "status"],
};
