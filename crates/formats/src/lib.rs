//! The formats of other programs, and writers of `lvsd.toml`. This crate is internal to lvsd and has no stable API.
//!
//! - `import` converts the files of keepalived, ldirectord, Heartbeat, Pacemaker, mon and ipvsadm to `lvsd.toml`, with a warning for each
//!   setting that is changed or left out.
//! - `ipvsadm` parses ipvsadm's command line into a `Command`, and reproduces its listings and its save format.
//! - `xml` reads and writes the cluster document (`Cib`) as the `cib.xml` of Heartbeat 2 or Pacemaker.
//! - `print` writes a `Config` with all defaults filled in, for `lvsd check --print`.
//! - `document` is the TOML writer behind `import` and `print`.
//!
//! Only the command line uses this crate; the daemon does not depend on it. The crate starts no threads and changes nothing in the kernel,
//! but imports and name lookups can block on files and on the resolver.

mod document;
pub mod import;
pub mod ipvsadm;
pub mod print;
pub mod xml;
