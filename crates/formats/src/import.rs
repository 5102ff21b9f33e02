//! Converts the configurations of keepalived, ldirectord, Heartbeat, Pacemaker, mon and ipvsadm to `lvsd.toml`.
//!
//! `convert` runs on the calling thread and returns `Converted`: the new file, and a `Diagnostic` for each setting that was changed or left out.
//!
//! 1. `source` reads and decodes each file, and the reader of its `Format` parses the text into a tree of `Directive`s.
//! 2. The reader adds services and addresses to a `Draft`, which merges the files of several directors. Each directive records which of its
//!    words the reader has consumed.
//! 3. `unread` turns everything that was not consumed into notes, with the location and an alternative, so nothing is dropped silently.
//! 4. `draft::render` writes the TOML and parses it with the `config` crate. Each error becomes a note about the source location from which
//!    the offending table came.
//!
//! `cib.xml` has no directives: the `xml` module reads it and reports its losses. Host names, interfaces and programs are looked up through
//! `machine`, so the result can depend on the machine that runs the import.

mod cib;
mod directive;
mod draft;
mod heartbeat;
mod ipvsadm;
mod keepalived;
mod ldirectord;
mod machine;
mod mail;
mod mon;
mod monitor;
mod pattern;
mod programs;
mod range;
mod size;
mod source;
mod unread;
mod words;

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::PathBuf;

use clap::ValueEnum;
use config::Diagnostic;

use draft::{Draft, Node};
use machine::Machine;
use source::Source;
use unread::MAX_UNKNOWN;

pub use source::Error;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// `ldirectord.cf`.
    Ldirectord,
    /// `keepalived.conf`.
    Keepalived,
    /// `ha.cf`, `haresources` and `authkeys`, and `ldirectord.cf`.
    Heartbeat,
    /// `cib.xml` of Heartbeat 2 or Pacemaker, and `ldirectord.cf`.
    Cib,
    /// `mon.cf`, and the output of `ipvsadm -Sn`.
    Mon,
    /// The output of `ipvsadm -Sn`, or a script that calls ipvsadm.
    Ipvsadm,
}

/// Information from the command line that the imported files do not contain.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The names of the directors and the addresses of their links.
    pub nodes: Vec<(String, Vec<IpAddr>)>,
    /// The names of the witnesses and the addresses of their links.
    pub witnesses: Vec<(String, Vec<IpAddr>)>,
    pub ping_hosts: Vec<IpAddr>,
    /// Addresses of host names that this machine cannot resolve.
    pub hosts: HashMap<String, IpAddr>,
    /// Whether to resolve names only through `hosts`, without asking the resolver or inspecting local interfaces.
    pub offline: bool,
}

/// The result of an import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Converted {
    /// The content of `lvsd.toml`.
    pub text: String,
    /// Notes on settings that were changed or left out, sorted by file and line.
    pub notes: Vec<Diagnostic>,
}

/// Reads files of a format and converts them.
pub fn convert(format: Format, files: &[PathBuf], options: Options) -> Result<Converted, Error> {
    let sources = files.iter().map(|file| Source::read(file)).collect::<Result<Vec<_>, _>>()?;
    convert_sources(format, &sources, options)
}

/// Converts a text that was not read from a file.
pub fn convert_text(format: Format, name: &str, text: &str, options: Options) -> Result<Converted, Error> {
    convert_sources(format, &[Source::new(name, text)], options)
}

fn convert_sources(format: Format, sources: &[Source], options: Options) -> Result<Converted, Error> {
    let Options { nodes, witnesses, ping_hosts, hosts, offline } = options;
    let node =
        |is_witness| move |(name, links): (String, _)| Node { name: name.to_lowercase(), links, is_witness };
    let mut draft = Draft {
        nodes: nodes.into_iter().map(node(false)).chain(witnesses.into_iter().map(node(true))).collect(),
        ping_hosts,
        ..Draft::default()
    };
    let machine = Machine::new(hosts, offline);
    match format {
        Format::Ipvsadm => ipvsadm::read(sources, &machine, &mut draft)?,
        Format::Ldirectord => ldirectord::read(sources, &machine, &mut draft)?,
        Format::Keepalived => keepalived::read(sources, &machine, &mut draft)?,
        Format::Heartbeat => heartbeat::read(sources, &machine, &mut draft)?,
        Format::Cib => cib::read(sources, &machine, &mut draft)?,
        Format::Mon => mon::read(sources, &machine, &mut draft)?,
    }
    // Check the size of the merged table. The readers count each file separately, since directors mostly have the same services.
    size::check(draft.services.iter().map(|service| (&service.at, service.realservers.len())))?;
    let first = sources.first().map_or_else(|| Source::new("", "").at(0), |source| source.at(0));
    if draft.unknown > MAX_UNKNOWN {
        let what = format!("there are more unknown directives than the limit of {MAX_UNKNOWN}");
        return Err(Error::new(
            &first,
            what,
            "is it the right format? The import of a part of the file names them",
        ));
    }
    if draft.is_empty() {
        let help = match format {
            _ if draft.notes.count() == 0 => {
                "name a file of this format; `lvsd import --help` lists the formats"
            }
            Format::Ipvsadm => ipvsadm::RUN_IT,
            _ => "the lines above tell why; correct a copy of the file, and import that",
        };
        let error = Error::new(&first, "there is neither a service nor an address to import", help);
        return Err(Error { notes: draft.notes.sorted(), ..error });
    }
    draft.finish(&first);
    let names: Vec<String> = sources.iter().map(|source| source.at(0).to_string()).collect();
    let title = format!("Imported from {} by lvsd {}.", names.join(", "), env!("CARGO_PKG_VERSION"));
    let (text, notes) = draft.render(&title, &first);
    Ok(Converted { text, notes: notes.sorted() })
}
