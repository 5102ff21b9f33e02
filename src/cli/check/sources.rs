//! Validates the discovery sources for `lvsd check`: host names, SRV records and realserver files.

use std::io::ErrorKind;

use crate::config::{Config, Diagnostic, Place, Source};
use crate::realservers::discovery::{Error, Found, Lookup, list};

/// Problems of discovery sources. An invalid source is an error; a missing source is a warning, since it may exist on the director.
pub(super) fn check(config: &Config, lookups: &[Lookup]) -> impl Iterator<Item = Diagnostic> {
    // Files are read even if the daemon has saved the realservers of an earlier version.
    lookups.iter().filter_map(check_name).chain(config.discovered.keys().filter_map(check_file))
}

fn check_name((source, result): &Lookup) -> Option<Diagnostic> {
    let place = Place::Named(source.to_string());
    Some(match result {
        _ if matches!(source, Source::File(_)) => return None,
        Ok(Found { warning, .. }) => Diagnostic::warning(place, warning.as_ref()?, ""),
        Err(error @ Error::TooMany) => {
            Diagnostic::error(place, error.to_string(), "divide the records among several names")
        }
        Err(why) => Diagnostic::warning(place, why.to_string(), ""),
    })
}

fn check_file(source: &Source) -> Option<Diagnostic> {
    const LINES: &str =
        "write 192.0.2.10, 192.0.2.10:80 or [2001:db8::10]:80 in each line; comments begin with #";
    const PATH: &str = "correct `file` in `realservers`, or create a file that lvsd can read";
    let Source::File(path) = source else { return None };
    let error = list::read(path).err()?;
    let (place, what) = (Place::Named(source.to_string()), error.to_string());
    Some(match error {
        list::Error::Empty => Diagnostic::warning(place, what, LINES),
        list::Error::Io(cause)
            if matches!(cause.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) =>
        {
            Diagnostic::warning(place, what, PATH)
        }
        list::Error::Io(_) | list::Error::Pipe => Diagnostic::error(place, what, PATH),
        list::Error::TooLarge => Diagnostic::error(place, what, LINES),
        list::Error::Line(number, line) => {
            let place = Place::Named(format!("{source}:{number}"));
            Diagnostic::error(place, format!("{line:?} is not an address"), LINES)
        }
    })
}
