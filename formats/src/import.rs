//! Converts the configurations of other programs to `lvsd.toml`.
//!
//! The reader of each format adds what lvsd supports to a draft, which becomes the file. The rest becomes notes with the place and an
//! alternative.

mod cib;
mod draft;
mod heartbeat;
mod hosts;
mod ipvsadm;
mod keepalived;
mod ldirectord;
mod mail;
mod mon;
mod monitor;
mod source;

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::PathBuf;

use clap::ValueEnum;

use draft::{Draft, Node};
use hosts::Hosts;
use source::Source;

pub use source::{Error, Note};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// `ldirectord.cf`.
    Ldirectord,
    /// `keepalived.conf`.
    Keepalived,
    /// `ha.cf`, `haresources` and `authkeys`, and `ldirectord.cf`.
    Heartbeat,
    /// `cib.xml` of Heartbeat 2 or Pacemaker.
    Cib,
    /// `mon.cf`, and the output of `ipvsadm -Sn`.
    Mon,
    /// The output of `ipvsadm -Sn`, or a script that calls ipvsadm.
    Ipvsadm,
}

/// What the files do not contain.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The names of the directors and the addresses of their links.
    pub nodes: Vec<(String, Vec<IpAddr>)>,
    /// The same for witnesses.
    pub witnesses: Vec<(String, Vec<IpAddr>)>,
    pub ping_hosts: Vec<IpAddr>,
    /// Addresses of host names that this machine cannot resolve.
    pub hosts: HashMap<String, IpAddr>,
    /// Whether only these host names are known.
    pub offline: bool,
}

/// A configuration for lvsd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Converted {
    /// The content of `lvsd.toml`.
    pub text: String,
    /// What is not in it, in the order of the files.
    pub notes: Vec<Note>,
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
    let node = |is_witness| move |(name, links)| Node { name, links, is_witness };
    let mut draft = Draft {
        nodes: nodes.into_iter().map(node(false)).chain(witnesses.into_iter().map(node(true))).collect(),
        ping_hosts,
        ..Draft::default()
    };
    let hosts = Hosts::new(hosts, offline);
    match format {
        Format::Ipvsadm => ipvsadm::read(sources, &hosts, &mut draft),
        Format::Ldirectord => ldirectord::read(sources, &hosts, &mut draft),
        Format::Keepalived => keepalived::read(sources, &hosts, &mut draft)?,
        Format::Heartbeat => heartbeat::read(sources, &hosts, &mut draft)?,
        Format::Cib => cib::read(sources, &mut draft)?,
        Format::Mon => mon::read(sources, &hosts, &mut draft),
    }
    if let Some(first) = sources.first() {
        if draft.services.is_empty() && draft.vips.is_empty() {
            return Err(match draft.notes.into_iter().next() {
                Some(Note { at, setting, advice }) => Error {
                    at,
                    what: format!("nothing can be imported. {setting}: {advice}"),
                    help: "correct the file, or add --host NAME=ADDRESS for names without address",
                },
                None => Error {
                    at: first.at(0),
                    what: "there is neither a service nor an address to import".to_owned(),
                    help: "name a file of this format; `lvsd import --help` lists the formats",
                },
            });
        }
        draft.finish(first);
    }
    let names: Vec<String> = sources.iter().map(|source| source.at(0).to_string()).collect();
    let title = format!("Imported from {} by lvsd {}.", names.join(", "), env!("CARGO_PKG_VERSION"));
    let mut notes = std::mem::take(&mut draft.notes);
    notes.sort();
    notes.dedup();
    Ok(Converted { text: draft.render(&title), notes })
}
