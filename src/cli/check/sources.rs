//! Validates the discovery sources for `lvsd check`: host names, SRV records and realserver files.

use std::io::ErrorKind;
use std::path::Path;

use crate::config::{Config, Source};
use crate::realservers::discovery::{Error, Found, Lookup, list};

/// Problems of discovery sources. An invalid source is an error; a missing source is a warning, since it may exist on the director.
#[derive(Default)]
pub(super) struct Remarks {
    pub(super) warnings: Vec<String>,
    pub(super) errors: Vec<String>,
}

impl Remarks {
    pub(super) fn about(config: &Config, lookups: &[Lookup]) -> Self {
        let mut remarks = Self::default();
        for lookup in lookups {
            remarks.add_name(lookup);
        }
        // Files are read even if the daemon has saved the realservers of an earlier version.
        for source in config.discovered.keys() {
            if let Source::File(path) = source {
                remarks.add_file(path);
            }
        }
        remarks
    }

    fn add_name(&mut self, lookup: &Lookup) {
        match lookup {
            (Source::File(_), _) | (_, Ok(Found { warning: None, .. })) => {}
            (name, Ok(Found { warning: Some(why), .. })) => self.warnings.push(format!("{name}: {why}")),
            (name, Err(error @ Error::TooMany)) => {
                self.errors
                    .push(format!("{name}: {error}\n    help: divide the records among several names"));
            }
            (name, Err(why)) => self.warnings.push(format!("{name}: {why}")),
        }
    }

    fn add_file(&mut self, path: &Path) {
        const LINES: &str =
            "write 192.0.2.10, 192.0.2.10:80 or [2001:db8::10]:80 in each line; comments begin with #";
        const PATH: &str = "correct `file` in `realservers`, or create a file that lvsd can read";
        let Err(error) = list::read(path) else { return };
        let file = path.display();
        match &error {
            list::Error::Empty => self.warnings.push(format!("{file}: {error}; {LINES}")),
            list::Error::Io(cause)
                if matches!(cause.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) =>
            {
                self.warnings.push(format!("{file}: {error}; {PATH}"));
            }
            list::Error::Io(_) | list::Error::Pipe => {
                self.errors.push(format!("{file}: {error}\n    help: {PATH}"))
            }
            list::Error::TooLarge => self.errors.push(format!("{file}: {error}\n    help: {LINES}")),
            list::Error::Line(number, line) => {
                self.errors.push(format!("{file}:{number}: {line:?} is not an address\n    help: {LINES}"));
            }
        }
    }
}
