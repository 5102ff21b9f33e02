//! Files with a realserver in each line.

use std::fs::File;
use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::Path;

use config::{ListLine, Server, text};
use nix::libc::O_NONBLOCK;

/// The maximum size of a realserver list, enough for a hundred thousand IPv6 addresses with ports.
const MAX_BYTES: u64 = 8 * 1024 * 1024;

/// How much of an invalid line in a realserver list is quoted in the error message.
const MAX_SHOWN: usize = 80;

/// Why a file that lists realservers cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the file is larger than 8 MiB")]
    TooLarge,
    #[error("the file is a pipe, which cannot be read repeatedly")]
    Pipe,
    #[error("the file lists no realservers")]
    Empty,
    #[error("line {0} is not an address: {1:?}")]
    Line(usize, String),
}

pub fn read(path: &Path) -> Result<Vec<Server>, Error> {
    // Without `O_NONBLOCK`, opening a FIFO waits for a writer.
    let file = File::options().read(true).custom_flags(O_NONBLOCK).open(path)?;
    if file.metadata()?.file_type().is_fifo() {
        return Err(Error::Pipe);
    }
    let mut bytes = Vec::new();
    let length = file.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if length as u64 > MAX_BYTES {
        return Err(Error::TooLarge);
    }
    parse(&text::decode(&bytes))
}

/// Parses a realserver in each line: `192.0.2.10`, `192.0.2.10:80` or `[2001:db8::10]:80`. Comments begin with `#`.
pub(super) fn parse(text: &str) -> Result<Vec<Server>, Error> {
    let mut servers = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.split('#').next().unwrap_or_default().trim();
        if line.is_empty() {
            continue;
        }
        let server = if let Ok(address) = line.parse::<IpAddr>() {
            Server::new(address, None)
        } else if let Ok(address) = line.parse::<SocketAddr>() {
            Server::new(address.ip(), Some(address.port()))
        } else {
            let excerpt = text::readable(line).chars().take(MAX_SHOWN).collect();
            return Err(Error::Line(number, excerpt));
        };
        servers.push(Server { line: ListLine(number), ..server });
    }
    if servers.is_empty() { Err(Error::Empty) } else { Ok(servers) }
}
